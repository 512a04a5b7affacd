"""The history of a prefix: its changes, its past states, and changes to stored values."""

import logging
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime
from typing import Any, Final

import msgspec

import kvstore.types as t
from kvstore.client.browse import KeyVersion, key_version_of, milliseconds, time_of
from kvstore.client.models import Item
from kvstore.client.transport.base import Failover
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.retry import is_unknown_call
from kvstore.errors import Code, KvError
from kvstore.types import calls
from kvstore.types.prefixes import check_all_keys

log = logging.getLogger("kvstore.client")

_CONFIRM_MS: Final = 60_000


class PrefixChange(msgspec.Struct, frozen=True, gc=False):
    """One write or deletion in the history of a prefix.

    Attributes:
        key_bytes: The key, as bytes.
        written: The version that was written.
        previous: The version that it replaced, or None if there was none or it is not retained.
    """

    key_bytes: bytes
    written: KeyVersion
    previous: KeyVersion | None

    @property
    def key(self) -> str:
        """The key, decoded as UTF-8."""
        return self.key_bytes.decode()


class PrefixState(msgspec.Struct, frozen=True):
    """The keys that a prefix had at a past revision.

    Attributes:
        revision: The revision that was read.
        time: When that revision was written, or None if it is unknown.
        items: The items, sorted by key.
        masked: The keys whose values are secret and were replaced with a mask.
        warnings: Why deleted keys may be missing. They are also logged.
    """

    revision: int
    time: datetime | None
    items: list[Item]
    masked: list[bytes]
    warnings: list[str]


async def read_prefix_history(
    transport: Failover[Any],
    prefix: Data,
    limit: int = 0,
    *,
    reveal: bool = False,
    author: str | None = None,
) -> list[PrefixChange]:
    """Implement ``Store.prefix_history``."""
    request = t.PrefixHistoryRequest(as_bytes("prefix", prefix), limit=limit, reveal=reveal)
    if author is not None:
        request.limit = 0
    changes: list[PrefixChange] = []
    while True:
        page = await transport.invoke(calls.PREFIX_HISTORY, request)
        for change in page.changes:
            assert change.written is not None, "a change has a new version"
            if author not in (None, change.written.user) or 0 < limit <= len(changes):
                continue
            previous = key_version_of(change.key, change.previous) if change.previous else None
            written = key_version_of(change.key, change.written)
            changes.append(PrefixChange(change.key, written, previous))
        if not page.next_key or 0 < limit <= len(changes):
            return sorted(changes, key=lambda each: (each.written.revision, each.key_bytes))
        request.revision, request.from_key = page.next_revision, page.next_key
        request.limit = request.limit and limit - len(changes)


def state_request(prefix: Data, at: int | datetime, *, reveal: bool) -> t.PrefixStateRequest:
    """Return the request for a prefix at a revision or time.

    Raises:
        ValueError: The revision is not positive, or the time is not timezone-aware.
    """
    name = as_bytes("prefix", prefix)
    if isinstance(at, datetime):
        return t.PrefixStateRequest(name, time=milliseconds(at), reveal=reveal)
    if at < 1:
        raise ValueError(f"revision must be positive, got {at}")
    return t.PrefixStateRequest(name, at, reveal=reveal)


async def read_pages(
    send: Callable[..., Awaitable[t.PrefixStateResponse]],
    request: t.PrefixStateRequest,
    check: Callable[[Sequence[t.PastKey]], None] = lambda _: None,
) -> t.PrefixStateResponse:
    """Return the first page of a state, with the keys of all pages. ``check`` may limit them."""
    page = whole = await send(calls.PREFIX_STATE, request)
    check(whole.keys)
    while page.next_key:
        request = msgspec.structs.replace(
            request, revision=whole.revision, time=0, from_key=page.next_key
        )
        page = await send(calls.PREFIX_STATE, request)
        whole.keys += page.keys
        check(whole.keys)
    return whole


async def read_state(
    transport: Failover[Any], prefix: Data, at: int | datetime, *, reveal: bool = False
) -> PrefixState:
    """Implement ``Store.state_at``, without logging the warnings."""
    state = await read_pages(transport.invoke, state_request(prefix, at, reveal=reveal))
    versions = [key_version_of(each.key, each.past) for each in state.keys if each.past]
    items = [version.item for version in versions if version.item]
    masked = [version.item.key_bytes for version in versions if version.item and version.masked]
    return PrefixState(state.revision, time_of(state.time), items, masked, state.warnings)


def logged(state: PrefixState) -> PrefixState:
    """Log the warnings of a state, and return it."""
    for warning in state.warnings:
        log.warning("%s", warning)
    return state


def revert_source(to: int | datetime) -> t.RevertSource:
    """Return the source for a revision or a time. Raises as ``state_request`` does."""
    past = state_request(b"", to, reveal=False)
    return t.RevertSource(revision=past.revision, time=past.time)


def revert_request(
    prefix: Data, to: int | datetime, *, all_keys: bool, force: bool
) -> t.ChangeRequest:
    """Return the request of ``Store.revert``."""
    name = as_bytes("prefix", prefix)
    check_all_keys(name, all_keys=all_keys, spelling="all_keys=True")
    return t.ChangeRequest(name, revert=revert_source(to), all_keys=all_keys, force=force)


def rollout_settings(
    steps: Sequence[str], bake: float, ignore: Sequence[str] = (), **checks: bool
) -> t.Rollout:
    """Return a rollout without changes."""
    settings = t.Rollout(steps=list(steps), bake_ms=round(bake * 1000), timeout_ms=_CONFIRM_MS)
    return msgspec.structs.replace(settings, ignore=list(ignore), **checks)


def undo_request(prefix: Data, *, dry_run: bool, force: bool) -> t.ChangeRequest:
    """Return the request of ``Store.undo``."""
    name, source = as_bytes("prefix", prefix), t.RevertSource(last=True)
    return t.ChangeRequest(name, revert=source, dry_run=dry_run, force=force, undecided=True)


def promote_request(
    source: Data, target: Data, allow_missing: Sequence[Data], revision: int, **flags: bool
) -> t.ChangeRequest:
    """Return the request of ``Store.promote``."""
    if isinstance(allow_missing, str | bytes):
        raise TypeError("allow_missing must be a list of names")
    names = [as_bytes("allow_missing", each) for each in allow_missing]
    promote = t.PromoteSource(as_bytes("source", source), revision, names)
    request = t.ChangeRequest(as_bytes("target", target), promote=promote, undecided=True)
    return msgspec.structs.replace(request, **flags)


async def send_change(transport: Failover[Any], request: t.ChangeRequest) -> t.ChangeResponse:
    """Send a revert, an undo or a promotion, and log its notices."""
    try:
        response = await transport.invoke(calls.CHANGE, request)
    except KvError as error:
        if not is_unknown_call(error):
            raise
        hint = "use the command 'kvstore revert', 'kvstore undo' or 'kvstore promote'"
        raise KvError(Code.UNIMPLEMENTED, "this server lacks the call", hint=hint) from None
    for notice in response.notices:
        log.log(logging.WARNING if notice.is_warning else logging.INFO, "%s", notice.text)
    return response
