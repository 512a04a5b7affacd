"""The entity tag of a prefix's stored keys, and the conditions that requests make with it."""

import hashlib
from collections.abc import Sequence
from typing import Final

from kvstore import types as t
from kvstore.changes.host import Host
from kvstore.client import prefix_end
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.listing import Listing
from kvstore.errors import ErrorKind
from kvstore.util.quoting import escape_bytes

STATE_TAG_START: Final = "s-"
"""Distinguishes the tag of stored keys from the hash of a merged document."""


def state_tag(listing: Listing, written: Sequence[PlannedChange] = (), revision: int = 0) -> str:
    """Return the entity tag of some keys, after any changes. It reveals nothing about secrets."""
    revisions = {key: item.revision for key, item in listing.items.items()}
    revisions |= {change.key: 0 if change.value is None else revision for change in written}
    versions = [b"%d %d %b" % (at, len(key), key) for key, at in sorted(revisions.items()) if at]
    return STATE_TAG_START + hashlib.blake2b(b"".join(versions), digest_size=16).hexdigest()


async def check_tags(host: Host, request: t.ChangeRequest, prefix: bytes, listing: Listing) -> None:
    """Raise a ``KvError`` unless the request's ``if_match`` and ``if_none_match`` hold."""
    if request.if_match and not await _has_tag(host, prefix, listing, request.if_match):
        error = ErrorKind.PRECONDITION_FAILED.detailed(
            "the document has changed, or does not exist"
        )
        if _has_hash(request.if_match):
            # A hash does not show which layers it covers.
            error.hint = (
                f"Nothing was written. Read only {escape_bytes(prefix)} with the parameter "
                "'stored', make your change again, and retry with that 'ETag'. Even if the "
                "document is unchanged, the 'ETag' of a read with several prefixes never matches."
            )
        raise error
    if request.if_none_match and await _has_tag(host, prefix, listing, request.if_none_match):
        raise ErrorKind.PRECONDITION_FAILED.detailed("the document exists")


def has_read(request: t.ChangeRequest) -> bool:
    """Check whether a request has a condition that only a reader of the current keys can meet."""
    return any(tag != "*" for tag in request.if_match)


async def _has_tag(host: Host, prefix: bytes, listing: Listing, tags: Sequence[str]) -> bool:
    if "*" in tags:
        return bool(listing.items)
    if state_tag(listing) in tags:
        return True
    # The merged document is at least as new as the listing, and the write fails if they differ.
    return _has_hash(tags) and await host.has_merged_tag(prefix, tags)


def _has_hash(tags: Sequence[str]) -> bool:
    return not all(tag == "*" or tag.startswith(STATE_TAG_START) for tag in tags)


def none_created(prefix: bytes, listing: Listing) -> t.Compare:
    """Return the condition that a prefix has gained no key since it was listed."""
    return t.Compare(
        t.CompareResult.LESS,
        t.CompareTarget.CREATE,
        prefix,
        create_revision=listing.revision + 1,
        range_end=prefix_end(prefix),
    )
