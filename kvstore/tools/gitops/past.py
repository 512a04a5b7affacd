"""Reads the keys under a prefix, now or in the past, from retained history if necessary."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import NamedTuple

from kvstore.client import Client, Item, Store
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.client.prefix_history import read_state
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import SYSTEM_PREFIX


class Listing(NamedTuple):
    """The unreserved keys under a prefix at one revision, and why some may be missing."""

    revision: int
    items: Mapping[bytes, Item]
    warnings: Sequence[str] = ()


def read_listing(store: Store, prefix: bytes, at: int | datetime = 0) -> Listing:
    """Read a prefix at a revision or time, or now. Secret values are not masked.

    Raises:
        KvError: That revision is compacted, and the retained history does not cover it.
    """
    try:
        # This also works with etcd and older members.
        items = store.items(prefix, revision=_revision(store, at))
        by_key = _by_key(items)
        return Listing(items.revision, by_key)
    except KvError as compacted:
        if not (at and ErrorKind.COMPACTED.matches(compacted)):
            raise
        try:
            state = run(read_state(store.transport, prefix, at, reveal=True))
        except KvError as error:
            if is_unknown_call(error):
                raise compacted from None
            raise
    return Listing(state.revision, _by_key(state.items), state.warnings)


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
            "this server has no history for a prefix: it is etcd or an old kvstore",
            hint="upgrade it, or use 'kvstore export --rev' and 'kvstore apply --prune'",
        ) from error


def _revision(store: Store, at: int | datetime) -> int:
    if isinstance(at, int):
        return at
    match = Client.of(store.transport).revisions(time=at).asked
    assert match is not None, "the request has a time"
    return match.revision


def _by_key(items: Iterable[Item]) -> dict[bytes, Item]:
    return {each.key_bytes: each for each in items if not each.key_bytes.startswith(SYSTEM_PREFIX)}
