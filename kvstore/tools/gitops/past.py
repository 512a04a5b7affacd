"""Reads the keys under a prefix, now or in the past, from retained history if necessary."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime

from kvstore.changes.reads import read_range
from kvstore.client import Client, Store
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.client.prefix_history import read_pages, state_request
from kvstore.documents.planning.listing import Listing
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import PrefixStateRequest


def read_listing(store: Store, prefix: bytes, at: int | datetime = 0) -> Listing:
    """Read a prefix at a revision or time, or now. Secret values are not masked.

    Raises:
        KvError: That revision is compacted, and the retained history does not cover it.
    """
    request = (
        state_request(prefix, at, reveal=True) if at else PrefixStateRequest(prefix, reveal=True)
    )
    try:
        return Listing.of(run(read_pages(store.transport.invoke, request)))
    except KvError as error:
        if not is_unknown_call(error):
            raise
    return run(read_range(store.transport.invoke, prefix, _revision(store, at)))


@contextmanager
def requiring_prefix_history() -> Iterator[None]:
    """Explain the error of a server that lacks the history of prefixes, or the revision."""
    try:
        yield
    except KvError as error:
        if ErrorKind.FUTURE_REVISION.matches(error):
            error.hint = "'kvstore history --prefix PREFIX' lists the revisions that exist"
        if not is_unknown_call(error):
            raise
        raise KvError(
            Code.UNIMPLEMENTED,
            "this server has no history for a prefix",
            hint="use 'kvstore export --rev' and 'kvstore apply --prune'",
        ) from error


def _revision(store: Store, at: int | datetime) -> int:
    if isinstance(at, int):
        return at
    match = Client.of(store.transport).revisions(time=at).asked
    assert match is not None, "the request has a time"
    return match.revision
