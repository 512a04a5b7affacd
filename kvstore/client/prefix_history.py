"""The history of a prefix: its changes, its past states, and reverting to one."""

from __future__ import annotations

import logging
import secrets
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import msgspec

import kvstore.types as t
from kvstore.client.batch import write_batch
from kvstore.client.browse import KeyVersion, key_version_of, milliseconds, time_of
from kvstore.client.models import Item
from kvstore.client.transport.base import Failover
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.documents.keys import neighbor_warnings
from kvstore.errors import Code, KvError
from kvstore.types import calls

log = logging.getLogger("kvstore.client")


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
    transport: Failover[Any], prefix: Data, limit: int = 0, *, reveal: bool = False
) -> list[PrefixChange]:
    """Implement ``Store.prefix_history``."""
    request = t.PrefixHistoryRequest(as_bytes("prefix", prefix), limit=limit, reveal=reveal)
    changes: list[PrefixChange] = []
    while True:
        page = await transport.invoke(calls.PREFIX_HISTORY, request)
        for change in page.changes:
            assert change.written is not None, "a change has a new version"
            previous = key_version_of(change.key, change.previous) if change.previous else None
            written = key_version_of(change.key, change.written)
            changes.append(PrefixChange(change.key, written, previous))
        if not page.next_key or 0 < limit <= len(changes):
            return sorted(changes, key=lambda each: (each.written.revision, each.key_bytes))
        request.revision, request.from_key = page.next_revision, page.next_key
        request.limit = limit and limit - len(changes)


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
    transport: Failover[Any], request: t.PrefixStateRequest
) -> t.PrefixStateResponse:
    """Return the first page of a past state, with the keys of all pages."""
    page = whole = await transport.invoke(calls.PREFIX_STATE, request)
    while page.next_key:
        request = msgspec.structs.replace(
            request, revision=whole.revision, time=0, from_key=page.next_key
        )
        page = await transport.invoke(calls.PREFIX_STATE, request)
        whole.keys += page.keys
    return whole


async def read_state(
    transport: Failover[Any], prefix: Data, at: int | datetime, *, reveal: bool = False
) -> PrefixState:
    """Implement ``Store.state_at``, without logging the warnings."""
    state = await read_pages(transport, state_request(prefix, at, reveal=reveal))
    versions = [key_version_of(each.key, each.past) for each in state.keys if each.past]
    items = [version.item for version in versions if version.item]
    masked = [version.item.key_bytes for version in versions if version.item and version.masked]
    return PrefixState(state.revision, time_of(state.time), items, masked, state.warnings)


def logged(state: PrefixState) -> PrefixState:
    """Log the warnings of a state, and return it."""
    for warning in state.warnings:
        log.warning("%s", warning)
    return state


async def plan_revert(
    transport: Failover[Any], prefix: Data, to: int | datetime
) -> t.PrefixStateResponse:
    """Return the keys that differ from a past state, with their secret values.

    Raises:
        KvError: The state is not retained, or has no keys.
    """
    request = state_request(prefix, to, reveal=True)
    state = await read_pages(
        transport, msgspec.structs.replace(request, changes=True, for_revert=True)
    )
    if state.keys and not any(each.past for each in state.keys):
        request.limit = 1
        if not (await transport.invoke(calls.PREFIX_STATE, request)).keys:
            raise KvError(Code.FAILED_PRECONDITION, t.EMPTY_PAST)
    changed = (each.key for each in state.keys if not each.follows_lease)
    state.warnings += neighbor_warnings(request.prefix, changed)
    return state


async def _keys_to_revert(
    transport: Failover[Any], prefix: Data, to: int | datetime
) -> list[t.PastKey]:
    state = await plan_revert(transport, prefix, to)
    for warning in state.warnings:
        log.warning("%s", warning)
    keys = [each for each in state.keys if not each.follows_lease]
    request = t.RolloutStatusRequest(as_bytes("prefix", prefix))
    status = await transport.invoke(calls.ROLLOUT_STATUS, request)
    if t.outlives_revert(status.rollouts, request.prefix, keys):
        raise KvError(Code.FAILED_PRECONDITION, t.REVERT_DURING_ROLLOUT)
    return keys


async def revert(transport: Failover[Any], prefix: Data, to: int | datetime) -> int:
    """Implement ``Store.revert``."""
    txn = t.reverting_txn(await _keys_to_revert(transport, prefix, to))
    response = await write_batch(transport, txn)
    if not response.succeeded:
        raise KvError(Code.ABORTED, t.REVERT_CONFLICT)
    assert response.header is not None, "response has no header"
    return response.header.revision


async def start_revert(
    transport: Failover[Any],
    prefix: Data,
    to: int | datetime,
    steps: Sequence[str],
    bake: float,
    *,
    no_health: bool,
    ignore: Sequence[str],
    require_traffic: bool,
) -> str | None:
    """Implement ``Store.start_revert``."""
    keys = await _keys_to_revert(transport, prefix, to)
    if not keys:
        return None
    name, rollout_id = as_bytes("prefix", prefix), secrets.token_hex(8)
    rollout = t.reverting_rollout(name, keys, rollout_id, list(steps), round(bake * 1000))
    rollout.no_health = no_health
    rollout.ignore, rollout.require_traffic = list(ignore), require_traffic
    preview = await transport.invoke(
        calls.ROLLOUT_START, t.RolloutStartRequest(rollout, dry_run=True)
    )
    await transport.invoke(calls.ROLLOUT_START, t.RolloutStartRequest(rollout))
    # The preview's warnings are used, because a start that was retried returns none.
    for warning in preview.warnings:
        log.warning("%s", warning)
    return rollout_id
