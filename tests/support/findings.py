"""The findings of a member's checks, as text."""

from kvstore import types as t


def texts(response: t.CheckResponse) -> list[str]:
    return [each.text for each in response.findings if each.text]
