"""A member as the host of the engine, for one request."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import astuple, replace

from kvstore import types as t
from kvstore.changes.consequences import KeyChanges
from kvstore.changes.sources.revert import revert_read
from kvstore.documents.editing.body import too_large as document_too_large
from kvstore.documents.output import DOCUMENT_BYTES_MAX, FORMATS
from kvstore.documents.planning.baseline import Stamp, is_origin
from kvstore.documents.planning.changes import OPERATION_BYTES
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.batches import check_count, operations_max
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.documents.recording import narrow, narrow_to_names, record
from kvstore.member.rpc.documents.worker import on_loop
from kvstore.member.rpc.ownership.guard import Operation, may_be_guarded, writes_routes
from kvstore.member.rpc.prefix_reads import range_of
from kvstore.member.rpc.read_set import ReadSet
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.readers.instances import InstanceReaders
from kvstore.member.rpc.readers.report_index import ReportIndex
from kvstore.member.rpc.records.rollouts import REPORTS, ROLLOUTS, overlaps
from kvstore.member.rpc.request_size import ENVELOPE_BYTES, too_large, txn_bytes
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import call_async
from kvstore.store.auth.authorize import read_coverage, write_coverage
from kvstore.store.auth.identity import Identity
from kvstore.store.mvcc.footprint import Detail, Footprint
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types import calls
from kvstore.types.definitions import DEFINITIONS
from kvstore.types.prefixes import GATEWAY, GATEWAYS, ISSUERS, SERVICES
from kvstore.types.rows import Rpc
from kvstore.util.cycles import copy_of

REJECTIONS_SECONDS_MAX: Final = 2.0
"""How long a change waits for the list of instances that reject their values, which only warns."""

QUICK_ITEMS_MAX: Final = 16
QUICK_BYTES_MAX: Final = 16 * 1024
"""The limits of the responses with which a revert is still planned on the event loop."""

_QUICK_CALLS: Final = ("batch", "check", "policy_list", "policy_validate")
_PARSED: Final = [GATEWAY, SERVICES]
"""The prefixes whose values the checks parse."""


class MemberParts(NamedTuple):
    """The parts of a member that its hosts share."""

    access: SystemAccess
    merged: Documents
    reports: ReportIndex
    instances: InstanceReaders
    readers: CheckedReaders


class MemberHost:
    """Implements ``changes.host.Host``. It is created on the loop, and used inside ``drive``.

    Args:
        rpc: The service through which it makes calls.
        is_revert: Whether the request reads past keys, which a document's limits do not bound.
        take_turn: Waits for this member's other changes that have had a conflict there.

    Attributes:
        is_quick: Whether the engine's next step takes only microseconds. That holds for a revert
            of a few small values that nothing parses, until a call returns a long list.
    """

    may_split = False

    def __init__(
        self,
        parts: MemberParts,
        rpc: Any,
        caller: CallContext,
        identity: Identity,
        *,
        is_revert: bool = False,
        take_turn: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._parts = parts
        self._backend = backend = parts.access.backend
        self._rpc = rpc
        self._caller = caller
        self._identity = identity
        self._is_revert = is_revert
        self._readable = read_coverage(backend.machine.auth, identity)
        self._writable = write_coverage(backend.machine.auth, identity)
        self._deadline = backend.deadline(caller)
        self._prefetched: list[tuple[t.Record, Any]] = []
        self._take_turn = take_turn
        self._has_written = False
        self.arrival_revision: int = parts.access.store.revision
        self.busy_key = b""
        self.is_quick = False
        self.has_message = bool(caller.message)
        self.is_emergency = caller.emergency
        self.kept_routes = backend.kept_routes

    def begin(self) -> None:
        """Begin an attempt, whose write is guarded by all that it reads from now on."""
        self._caller = replace(self._caller, reads=ReadSet.begin(self._backend.machine))
        self._has_written = False

    async def restart(self) -> None:
        """Begin another attempt after a conflict."""
        await on_loop(self._restart)

    async def _restart(self) -> None:
        reads = self._caller.reads
        if reads and (key := reads.busy_key(self._parts.access.store)) and self.may_read(key):
            self.busy_key = key
        take_turn, self._take_turn = self._take_turn, None
        if take_turn is not None:
            await take_turn()
        self._prefetched.clear()
        self.is_quick = False
        self.begin()

    async def is_settled(self) -> bool:
        """Return whether this attempt has sent its write, or what it has read is unchanged."""
        reads, access = self._caller.reads, self._parts.access
        if reads is None or self._has_written or reads.is_latest(access.store):
            return True
        return await on_loop(partial(reads.is_unchanged, access))

    def depend_only_on(self, keys: Iterable[bytes]) -> None:
        """Let the other keys that were read so far change their values, but not their types."""
        if self._caller.reads is not None:
            narrow(self._caller.reads, keys)

    def depend_on_names(self, prefix: bytes, keys: Collection[bytes]) -> bool:
        """Let unrelated names under a prefix change, and return whether the others are guarded."""
        if self._caller.reads is not None:
            narrow_to_names(self._caller.reads, prefix, keys)
        return self._caller.reads is not None

    def _record(self, request: t.Record) -> None:
        if self._caller.reads is not None:
            record(self._caller.reads, request)

    async def prefetch(self, prefix: bytes, revert: t.RevertSource | None) -> None:
        """Make a plan's first reads on the loop, which saves a trip to the thread for each.

        The member has just caught up, so they need no quorum. The engine repeats one that fails.
        """
        state = t.PrefixStateRequest(prefix, reveal=True)
        if revert is not None:
            state = revert_read(prefix, revert)
        status, policies = t.RolloutStatusRequest(prefix), t.PolicyListRequest(prefix)
        with suppress(KvError):
            activity = await self._call("rollout_status", status)
            self._prefetched.append((status, activity))
            page = await self._call("prefix_state", replace(state, serializable=True))
            self._prefetched.append((state, page))
            listed = t.PolicyListResponse()
            if self._backend.machine.policies:
                listed = await self._call("policy_list", replace(policies, serializable=True))
            self._prefetched.append((policies, listed))
            self.is_quick = (
                revert is not None
                and not (overlaps(prefix, _PARSED) or activity.rollouts or activity.instances)
                and _is_short(listed)
                and _is_short(page)
                and not page.next_key
                and len(msgspec.msgpack.encode(page)) <= QUICK_BYTES_MAX
            )

    async def send[RequestT: t.Record, ResponseT: t.Record](
        self,
        row: Rpc[RequestT, ResponseT],
        request: RequestT,
        /,
        *,
        idempotent: bool = False,
    ) -> ResponseT:
        """Call one of the member's handlers. The engine's only idempotent writes are probes."""
        response: ResponseT
        if not (idempotent or row.is_read):
            self._has_written = True
            response = await on_loop(partial(self._write, row.method, request))
            return response
        self._record(request)
        if self._prefetched and self._prefetched[0][0] == request:
            _, response = self._prefetched.pop(0)
        else:
            # Any other call may take a while.
            self._prefetched.clear()
            response = await on_loop(partial(self._forward, row.method, request))
        return response

    async def _write(self, method: str, request: t.Record) -> Any:
        write, reads = partial(self._forward, method, request), self._caller.reads
        if isinstance(request, t.RolloutStartRequest | t.PolicyChangeRequest):
            # A rollout is checked again when it commits, and a new plan follows a new policy.
            self._caller, reads = replace(self._caller, reads=None), None
        if reads is None:
            return await write()
        return await reads.commit(self._parts.access, write, self.has_time)

    async def _forward(self, method: str, request: t.Record) -> Any:
        """Make a call for the engine. No step is quick after an error, or another read of keys."""
        was_quick, self.is_quick = self.is_quick, False
        response = await self._call(method, request)
        self.is_quick = was_quick and method in _QUICK_CALLS and _is_short(response)
        return response

    async def _call(self, method: str, request: t.Record) -> Any:
        call = partial(call_async, getattr(self._rpc, method), request, self._caller)
        if isinstance(request, t.RolloutStatusRequest):
            return await self._status(request.prefix, call)
        return await call()

    async def _status(self, prefix: bytes, call: Callable[[], Awaitable[Any]]) -> Any:
        """List the instances only if a plan needs them, since a large fleet takes seconds."""
        access = self._parts.access
        may_have_any = access.store.known_keys(ROLLOUTS, True, prefix_end(ROLLOUTS), 1)
        if may_have_any and await access.rollouts(ROLLOUTS, [prefix]):
            return await call()
        if access.store.count_keys(REPORTS, prefix_end(REPORTS)):
            # A repair must not wait for the warning that instances reject the stored values.
            with suppress(TimeoutError):
                async with asyncio.timeout(REJECTIONS_SECONDS_MAX):
                    if await self._parts.reports.has_rejections():
                        return await call()
        return t.RolloutStatusResponse()

    async def forbidden(self, keys: Sequence[bytes]) -> set[bytes]:
        """Return the keys that the caller may not write."""
        return {key for key in keys if not self._writable.covers_key(key)}

    def may_read(self, key: bytes) -> bool:
        """Return whether the caller may read a key."""
        return self._readable.covers_key(key)

    async def check_ownership(self, writes: KeyChanges) -> None:
        """Raise the error with which this member would reject the writes of a team."""
        operations: list[Operation] = [*writes.puts, *writes.deletes]
        if any(map(may_be_guarded, operations)):
            check = self._rpc.handlers.kv.ownership.check
            await on_loop(partial(check, operations, self._caller, self._identity))

    async def hidden_issuers(self) -> dict[bytes, bytes] | None:
        """Return all issuers if the caller may write a route, which can ask an auth service."""
        return await self.read_unauthorized(ISSUERS) if writes_routes(self._writable) else None

    async def releases(self) -> tuple[bool, dict[bytes, bytes]]:
        """Return whether a member may run the previous release, and the gateways' status keys."""
        return await on_loop(self._releases)

    async def _releases(self) -> tuple[bool, dict[bytes, bytes]]:
        # Gateways write their status every second, so no change may depend on its revision.
        stored = await self._parts.access.read(t.RangeRequest(GATEWAYS, prefix_end(GATEWAYS)))
        has_old_member = self._backend.view.may_have_previous_release
        return has_old_member, {each.key: each.value for each in stored.kvs}

    async def size_error(self, batch: t.BatchRequest) -> KvError | None:
        """Return the error for a batch that is too large."""
        config = self._backend.config
        # An upper bound is several times quicker than the exact size, and nearly always enough.
        writes = (op.request_put or op.request_delete_range for op in batch.success)
        bound = sum(len(it.key) + len(getattr(it, "value", b"")) for it in writes if it)
        bound += sum(len(each.key) + len(each.range_end) for each in batch.compare)
        count = len(batch.success) + len(batch.compare)
        if (
            count <= t.BATCH_CHANGES_MAX
            and bound + count * OPERATION_BYTES < config.max_request_bytes
        ):
            return None
        try:
            operations_max(batch, config.max_txn_ops)
        except KvError as error:
            return copy_of(error)
        size = txn_bytes(batch)
        is_over = size + ENVELOPE_BYTES > config.max_request_bytes
        return too_large(size, config.max_request_bytes) if is_over else None

    async def readers(self, prefix: bytes) -> Sequence[t.ConfigReader]:
        """List what the keys under a prefix are checked for, whatever the caller's permissions."""
        self._record(t.RangeRequest(*range_of(DEFINITIONS)))
        readers = await on_loop(partial(self._parts.readers.under, prefix))
        self.is_quick &= len(readers) <= QUICK_ITEMS_MAX
        return readers

    async def first_keys(
        self, layer: bytes, count: int, part: tuple[bytes, bytes] | None = None
    ) -> t.RangeResponse:
        """Read the first keys of a layer, whatever the caller's permissions."""
        request = t.RangeRequest(*(part or (layer, prefix_end(layer))), count)
        if part is None and self._caller.reads is not None:
            # The check of a deletion guards one key that remains, or else the whole layer.
            self._caller.reads.add_by_name(Footprint([(Detail.TYPES, *range_of(layer))]))
        else:
            self._record(request)
        page = await on_loop(partial(self._parts.access.read, request))
        self.is_quick &= _is_short(page)
        return page

    async def file_layers(self, prefix: bytes) -> tuple[bytes, ...]:
        """Return the layers that services read as files, if they overlap a prefix."""
        lists = await on_loop(partial(self._parts.readers.file_layers, prefix))
        self.is_quick &= len(lists) <= QUICK_ITEMS_MAX
        return tuple(sorted({layer for layers in lists for layer in layers}))

    async def instance_layers(self, prefix: bytes) -> Sequence[Sequence[bytes]]:
        """Return the layer lists of the running instances, whatever the caller's permissions."""
        readers = await on_loop(partial(self._parts.instances.under, prefix, []))
        return sorted({tuple(each.prefixes) for each in readers})

    async def has_merged_tag(self, prefix: bytes, tags: Sequence[str]) -> bool:
        """Check whether a prefix's merged document has one of these tags, in any format."""
        read = t.ConfigViewRequest(t.Reporter([prefix]))
        view = await self.send(calls.CONFIG_VIEW, read)
        return await on_loop(partial(self._has_digest, view, tags))

    async def _has_digest(self, view: t.ConfigViewResponse, tags: Sequence[str]) -> bool:
        for name in FORMATS:
            document = await self._parts.merged.build(
                view, name, self._caller.address, as_json=False
            )
            if document.problem is None and document.digest in tags:
                return True
        return False

    async def read_unauthorized(self, prefix: bytes) -> dict[bytes, bytes]:
        """Return a prefix's keys, whatever the caller's permissions."""
        request = t.RangeRequest(prefix, prefix_end(prefix))
        self._record(request)
        stored = await on_loop(partial(self._parts.access.read, request))
        return {each.key: each.value for each in stored.kvs}

    def adopt_stamp(self, stamp: Stamp, prefix: bytes) -> bool:
        """Record a stamp's ID as the commit, if it applies here and the caller names none."""
        is_own = is_origin(stamp, prefix, self._backend.cluster_id)
        if is_own and not self._caller.commit:
            self._caller = replace(self._caller, commit=stamp.id)
        return is_own and self._caller.commit == stamp.id

    def check_read(self, keys: Sequence[t.PastKey]) -> None:
        """Raise a ``KvError`` if a plan reads more than one revision can change."""
        size = sum(len(each.key) + len(each.past.value) for each in keys if each.past)
        config = self._backend.config
        if self._is_revert:
            check_count([each.key for each in keys], config.max_txn_ops)
            if size > config.response_bytes_max:
                raise ErrorKind.RESPONSE_TOO_LARGE.error()
        elif len(keys) > t.BATCH_CHANGES_MAX or size > DOCUMENT_BYTES_MAX:
            limit = f"{t.BATCH_CHANGES_MAX:,} keys and {DOCUMENT_BYTES_MAX >> 20} MiB in the store"
            raise document_too_large(limit)

    def has_time(self) -> bool:
        """Return whether the caller still waits."""
        return self._backend.loop.time() < self._deadline

    def progress(self, done: int, total: int) -> None:
        """Do nothing, since a member writes one transaction."""


def _is_short(response: t.Record) -> bool:
    lists = [each for each in astuple(response) if isinstance(each, list)]
    return sum(map(len, lists)) <= QUICK_ITEMS_MAX
