"""The check and the advice for confidential values that no secret policy covers."""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping

from kvstore import types as t
from kvstore.changes.errors import conflict, how_to_unmask
from kvstore.changes.policies import Policies
from kvstore.documents.type_markers import is_marker
from kvstore.errors import ErrorKind
from kvstore.util.quoting import NAMES_MAX, escape_bytes, some_of


def unmasked_warnings(keys: Iterable[bytes], evidence: str, policies: Policies) -> Iterator[str]:
    """Name the keys that are not secret. ``evidence`` is a phrase like "has a private file"."""
    exposed = [key for key in keys if not policies.is_secret(key)]
    for key in exposed[:NAMES_MAX]:
        yield (
            f"{escape_bytes(key)} {evidence}, but no secret policy, so exports include it and "
            f"'kvstore run' can write it to a file that all users can read; {masking_advice(key)}"
        )
    if others := list(map(escape_bytes, exposed[NAMES_MAX:])):
        yield f"the same applies to {some_of(others)}"


def masking_advice(key: bytes) -> str:
    """Give the command that makes a key secret."""
    command = f"kvstore policy set {shlex.quote(escape_bytes(key))} --secret"
    return f"to mask it, run as root or its admin: {command}"


def describe_neighbors(
    key: bytes, covered: Iterable[bytes], is_secret: Callable[[bytes], bool]
) -> str:
    """Name the other keys that a secret policy on a key would make secret; empty if none."""
    others = [each for each in covered if not (each == key or is_marker(each) or is_secret(each))]
    if not others:
        return ""
    return (
        f"a secret policy on {escape_bytes(key)} also covers "
        f"{some_of(list(map(escape_bytes, others)))}, which it masks and protects from prunes, "
        "placeholders and prefix reverts"
    )


def needs_consent(request: t.ChangeRequest) -> bool:
    """Check whether unmasking a secret rejects a request. A revert only repeats stored values."""
    return not request.unmask and request.revert is None


def check_masked(request: t.ChangeRequest, response: t.ChangeResponse) -> None:
    """Turn the notices about secrets that get an unmasked key into a rejection, or into notes."""
    exposed = [each for each in response.notices if each.kind == t.NoticeKind.UNMASKS_SECRET]
    if exposed and needs_consent(request):
        response.notices = [each for each in response.notices if each not in exposed]
        problems = ". ".join(each.text for each in exposed)
        detail = f"{problems}. Nothing was written; to store it unmasked, {how_to_unmask(request)}"
        raise conflict(ErrorKind.UNMASKS_SECRET, detail)
    for each in exposed if request.unmask else ():
        each.level = "note"


def describe_unmasked(secrets: Mapping[bytes, bytes], relation: str) -> list[str]:
    """Describe the first keys that stand for a secret, with the fix. ``relation`` is a verb."""
    lines = [
        f"{escape_bytes(key)} {relation} the secret {escape_bytes(secret)}, but is not secret "
        f"itself, so history, diffs and exports show its value; {masking_advice(key)}"
        for key, secret in list(secrets.items())[:NAMES_MAX]
    ]
    if others := list(map(escape_bytes, secrets))[NAMES_MAX:]:
        lines.append(f"the same applies to {some_of(others)}")
    return lines
