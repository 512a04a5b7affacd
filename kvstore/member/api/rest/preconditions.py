"""Conditional requests with If-Match and If-None-Match (RFC 9110 §13).

A key's entity tag is its quoted mod revision, such as ``"42"``. Revisions are never reused, so the
tag is strong. A proxy that compresses a response weakens it to ``W/"42"``, which still names one
revision. If-Match therefore accepts that form too, unlike RFC 9110 §13.1.1.
"""

import re
from typing import Final, NamedTuple

from kvstore.errors import Code
from kvstore.member.api.response import HttpResponse, HttpStatusError
from kvstore.member.api.rest.errors import rest_error
from kvstore.member.api.rest.fields import INT64_MAX
from kvstore.member.api.rest.request import RestRequest, bad_request
from kvstore.member.api.rest.serialize import as_of

_TAG: Final = re.compile(r'[ \t]*(?:(?:W/)?"([\x21\x23-\x7e\x80-\U0010ffff]*)"[ \t]*)?(?:,|$)')
_REVISION: Final = re.compile(r"[1-9][0-9]{0,18}")

TAGS_MAX: Final = 32
"""Maximum number of tags per header. Each becomes a compare in a transaction."""


class Tags(NamedTuple):
    """The entity tags in a conditional header."""

    anything: bool
    """Whether the header is ``*``."""
    revisions: frozenset[int] = frozenset()

    def matches(self, mod_revision: int) -> bool:
        """Return whether a revision (0 for a missing key) matches."""
        return mod_revision > 0 and (self.anything or mod_revision in self.revisions)


def parse_tags(text: str | None, header: str) -> Tags | None:
    """Parse a conditional header, or return None if it is absent.

    Raises:
        KvError: The value is neither ``*`` nor a list of entity tags.
    """
    if text is None:
        return None
    tags = opaque_tags(text, header)
    if tags is None:
        return Tags(anything=True)
    # A tag that is not a revision did not come from us. It is valid but never matches.
    revisions = (int(tag) for tag in tags if _REVISION.fullmatch(tag) and int(tag) <= INT64_MAX)
    return Tags(anything=False, revisions=frozenset(revisions))


def opaque_tags(text: str | None, header: str) -> list[str] | None:
    """Return the text of a header's tags, or None for ``*``, which matches any.

    Raises:
        KvError: The value is neither ``*`` nor a list of entity tags.
    """
    if text is None:
        return []
    if text.strip() == "*":
        return None
    tags, at = [], 0
    while at < len(text):
        match = _TAG.match(text, at)
        if match is None:
            raise bad_request(f'{header} must be * or a list of entity tags such as "42"')
        at = match.end()
        if match[1] is not None:
            tags.append(match[1])
    if not 0 < len(tags) <= TAGS_MAX:
        raise bad_request(f"{header} must name between 1 and {TAGS_MAX} entity tags, or be *")
    return tags


def conditions_of(request: RestRequest) -> tuple[Tags | None, Tags | None]:
    """Return the parsed If-Match and If-None-Match headers, with None for an absent one.

    Raises:
        KvError: A header is malformed.
    """
    if "If-Match" not in request.headers and "If-None-Match" not in request.headers:
        return None, None
    if_match = parse_tags(request.header("If-Match"), "If-Match")
    return if_match, parse_tags(request.header("If-None-Match"), "If-None-Match")


def reject_conditions(request: RestRequest, subject: str) -> None:
    """Raise a ``KvError`` if a write that cannot be conditional has a condition."""
    if "If-Match" in request.headers or "If-None-Match" in request.headers:
        header = "If-Match" if "If-Match" in request.headers else "If-None-Match"
        raise bad_request(f"{subject} cannot be conditional; remove the {header} header")


def precondition_error(revision: int, now: str, head: bytes = b"", hint: str = "") -> HttpResponse:
    """Build the 412 response to a failed precondition.

    Args:
        revision: The revision at which the condition was evaluated.
        now: A description of the current state.
        head: Extra header lines.
        hint: Advice that replaces the default, which is to read again and retry.
    """
    message = f"precondition failed: {now}"
    return rest_error(
        HttpStatusError(412, Code.FAILED_PRECONDITION, message, as_of(revision) + head, hint=hint)
    )
