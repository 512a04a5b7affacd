"""The step between the authorization of a write and the policies' checks."""

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable, Iterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.fairness.scheduler import Call
from kvstore.member.rpc.ownership.addresses import AddressIndex, service_of
from kvstore.member.rpc.ownership.claims import Claim, Claims
from kvstore.member.rpc.ownership.definitions import (
    check_readable,
    check_unprotected,
)
from kvstore.member.rpc.ownership.limits import instance_rejection
from kvstore.member.rpc.read_set import ReadSet
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.schemas.workers import Workers
from kvstore.store.auth.authorize import write_coverage
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.footprint import Detail
from kvstore.store.mvcc.keyrange import prefix_area, prefix_end, upper_bound
from kvstore.types.definitions import DEFINITIONS, written_definition
from kvstore.types.health_rule import SHORT_HOSTS
from kvstore.types.prefixes import CONSUMERS, ROUTES, SERVICES
from kvstore.util.cycles import copy_of
from kvstore.util.quoting import escape_bytes
lazy from kvstore.routes.ownership.instances import canonical_address, is_alias
lazy from kvstore.routes.ownership.writer import Writer

GUARDED: Final = (SERVICES, ROUTES, CONSUMERS, DEFINITIONS)
"""Writes outside these prefixes need no check."""
PARSE_SECONDS_MAX: Final = 10.0

type Operation = t.PutRequest | t.DeleteRangeRequest


class _Write(NamedTuple):
    """The arguments of ``admit``, with the operations to which a rule applies."""

    operations: list[Operation]
    caller: CallContext
    reply: Reply[Any]
    then: Callable[[CallContext, Reply[Any], Identity], None]
    identity: Identity
    deadline: float


class OwnershipGuard:
    """Rejects the routes, consumers, instances and definitions that reach beyond their writer."""

    def __init__(self, access: SystemAccess, workers: Workers, tasks: Tasks) -> None:
        self._access = access
        self._backend = access.backend
        self._workers = workers
        self._tasks = tasks
        self._addresses = AddressIndex()
        self._claims = Claims()
        self._updating = asyncio.Lock()
        self._backend.on_readmitted = self.admit

    def admit(
        self,
        request: object,
        caller: CallContext,
        reply: Reply[Any],
        then: Callable[[CallContext, Reply[Any], Identity], None],
        identity: Identity,
    ) -> None:
        """Continue with an authorized request, or reply with the reason for its rejection."""
        if operations := self._to_check(_operations(request), identity):
            deadline = self._backend.deadline(caller)
            self._attempt(_Write(operations, caller, reply, then, identity, deadline), [])
        else:
            then(caller, reply, identity)

    def _attempt(self, write: _Write, turns: list[tuple[Hashable, Hashable]]) -> None:
        """Check a write once the earlier claims on its addresses have their outcome."""
        addresses = [
            (canonical_address(each.key, each.value), service_of(each.key))
            for each in write.operations
            if isinstance(each, t.PutRequest) and each.key.startswith(SERVICES)
        ]
        claim = self._claims.add([*addresses, *turns], write.deadline)
        if isinstance(write.reply, Call):
            write.reply.pause()
        self._tasks.start(self._check_in_turn(write, claim), partial(self._proceed, write, claim))

    async def _check_in_turn(self, write: _Write, claim: Claim) -> CallContext:
        """Return the caller with the documents that the check has read."""
        caller = write.caller
        async with _time_limit(write.deadline):
            await claim.wait_turn()
            await self._access.catch_up(caller)
            reads = caller.reads or ReadSet.begin(self._backend.machine)
            await self._check(write.operations, write.identity, reads)
        return replace(caller, reads=reads) if reads and any(reads.footprint) else caller

    def _proceed(self, write: _Write, claim: Claim, checked: CallContext | KvError) -> None:
        done = partial(self._conclude, write, claim)
        if isinstance(checked, KvError):
            done(checked)
        elif isinstance(write.reply, Call):
            write.reply.resume(partial(write.then, checked, done, write.identity), write.deadline)
        else:
            write.then(checked, done, write.identity)

    def _conclude(self, write: _Write, claim: Claim, outcome: object) -> None:
        claim.release()
        is_stale = isinstance(outcome, KvError) and ErrorKind.STALE_CHECK.matches(outcome)
        # A caller that has its own reads must repeat its other checks too.
        if is_stale and write.caller.reads is None:
            # The writes that have lost take turns, instead of colliding again.
            self._attempt(write, [(ROUTES, object())])
        else:
            write.reply(outcome)

    async def check(
        self, operations: Sequence[Operation], caller: CallContext, identity: Identity
    ) -> None:
        """Check writes that are only planned. It skips the keys that the user may not write.

        Raises:
            KvError: A write would be rejected, or the check failed.
        """
        if operations := self._to_check(operations, identity):
            async with _time_limit(self._backend.deadline(caller)):
                await self._access.catch_up(caller)
                await self._check(operations, identity, caller.reads)

    def _to_check(self, operations: Sequence[Operation], identity: Identity) -> list[Operation]:
        """Select the operations to which a rule applies. This parses no document."""
        operations = [each for each in operations if may_be_guarded(each)]
        auth = self._backend.machine.auth
        if not operations or not auth.enabled or auth.is_root(identity.user):
            return []
        write = auth.access(identity.user).write
        puts = [each for each in _registrations(operations) if write.covers_key(each.key)]
        if instance_rejection(self._backend.machine, identity.user, puts) is None:
            return [each for each in operations if self._has_rule(each, write)]
        # Root may just have raised the limit, so decide after catching up.
        others = (each for each in operations if not _registrations([each]))
        return [*puts, *(each for each in others if self._has_rule(each, write))]

    def _has_rule(self, operation: Operation, write: Coverage) -> bool:
        key = operation.key
        if isinstance(operation, t.DeleteRangeRequest):
            has_rule = any(_deleted(operation, write)) or bool(_part(operation, DEFINITIONS))
            return has_rule and write.covers(key, operation.range_end)
        if key.startswith(DEFINITIONS):
            return write.covers_key(key)
        if not key.startswith(SERVICES):
            prefix = ROUTES if key.startswith(ROUTES) else CONSUMERS
            return write.covers_key(key) and not _covers_prefix(write, prefix)
        machine = self._backend.machine
        if operation.ignore_value or not (machine.auth.teams() or writes_routes(write)):
            return False
        if _covers_prefix(write, ROUTES) or not write.covers_key(key):
            return False
        # An instance that renews or drains keeps its address.
        stored = machine.store.get(key)
        if stored is None:
            return True
        old, new = stored.value, operation.value
        return old != new and canonical_address(key, old) != canonical_address(key, new)

    async def _check(
        self, operations: list[Operation], identity: Identity, reads: ReadSet | None
    ) -> None:
        puts = _registrations(operations)
        if error := instance_rejection(self._backend.machine, identity.user, puts):
            raise error
        for each in operations:
            await self._check_definitions(each, identity, reads)
        async with self._updating:
            await self._access.sliced(partial(self._addresses.update, self._access.store))
        auth = self._backend.machine.auth
        write = write_coverage(auth, identity)
        writer = Writer(write.covers, auth.teams())
        documents: list[Operation] = []
        for each in operations:
            if isinstance(each, t.DeleteRangeRequest):
                if any(_deleted(each, write)):
                    documents.append(each)
            elif each.key.startswith(SERVICES):
                self._check_instance(each, writer, write)
                service = service_of(each.key)
                if writer.new_service_problem(service) and not self._has_registered(service):
                    documents.append(each)
            elif not each.key.startswith(DEFINITIONS):
                documents.append(each)
        if documents:
            await self._check_documents(documents, writer, write, identity, reads)

    async def _check_definitions(
        self, operation: Operation, identity: Identity, reads: ReadSet | None
    ) -> None:
        machine, new = self._backend.machine, None
        access = machine.auth.access(identity.user)
        if isinstance(operation, t.DeleteRangeRequest):
            keys = _part(operation, DEFINITIONS)
        elif operation.key.startswith(DEFINITIONS) and (new := written_definition(operation)):
            check_readable(operation.key, new, access)
            self._check_name(operation.key, access.write)
            keys = operation.key, b""
        else:
            return
        # Even without a rollout policy, this read lets a new one invalidate the write.
        stored = await self._values(reads, *keys) if keys else {}
        for key, value in stored.items() if machine.policies.requires_rollouts else ():
            check_unprotected(key, value, new, machine.policies, access)

    def _check_name(self, key: bytes, write: Coverage) -> None:
        """Reject the first definition of a service that could not register."""
        if self._access.store.get(key) is not None or _covers_prefix(write, ROUTES):
            return
        service = key.removeprefix(DEFINITIONS).decode(errors="replace")
        problem = Writer(write.covers, self._backend.machine.auth.teams()).new_service_problem(
            service
        )
        if problem and not self._has_registered(service):
            raise ErrorKind.INVALID_DEFINITION.detailed(f"{escape_bytes(key)}: {problem}")

    def _has_registered(self, service: str) -> bool:
        """Return whether a service has instances, or has had one since the last compaction."""
        prefix = SERVICES + service.encode() + b"/"
        return bool(self._access.store.known_keys(prefix, True, prefix_end(prefix), 1))

    def _check_instance(self, put: t.PutRequest, writer: Writer, write: Coverage) -> None:
        address = canonical_address(put.key, put.value)
        holders = self._addresses.holders(address)
        if is_alias(writer, service_of(put.key), holders, writes_routes=writes_routes(write)):
            # No permission is missing: the address is free again once that instance is gone.
            raise KvError(
                Code.FAILED_PRECONDITION,
                f"{escape_bytes(put.key)}: an instance of another team's service has the address "
                f"{address}; register your own address, or retry once that instance has expired",
            )

    async def _check_documents(
        self,
        operations: list[Operation],
        writer: Writer,
        write: Coverage,
        identity: Identity,
        reads: ReadSet | None,
    ) -> None:
        changes: list[tuple[bytes, bytes | None]] = []
        stored: dict[bytes, bytes] = {}
        for each in operations:
            if isinstance(each, t.DeleteRangeRequest):
                for low, high in _deleted(each, write):
                    values = await self._values(reads, low, high)
                    stored |= values
                    changes += dict.fromkeys(values).items()
            else:
                stored |= await self._values(reads, each.key)
                # A new lease would delete the document, so it counts as a change.
                value = stored.get(each.key) if each.ignore_value else each.value
                changes.append((each.key, value))
        services: set[str] = set()
        kept, update = self._backend.kept_routes, None
        if not all(key.startswith(CONSUMERS) for key, _ in changes):
            if reads is not None:
                reads.footprint.add(Detail.VALUES, ROUTES, prefix_end(ROUTES))
            update = await kept.read(self._access.read, self._access.store.revision)
            services = self._known_services()

        def rejection(limit: TimeLimit) -> KvError | None:
            # On the thread, because the import would stall the event loop.
            from kvstore.member.rpc.ownership.documents import document_rejection  # noqa: PLC0415

            routes = kept.index(update, limit.tick) if update else None
            return document_rejection(writer, changes, stored, routes, services, limit.tick)

        (error,) = await self._workers.advance(identity.user, [rejection], PARSE_SECONDS_MAX)
        if error is not None:
            raise copy_of(error)

    def _known_services(self) -> set[str]:
        """Return the services that have instances, and those that gateways remember."""
        services, record = set(self._addresses.services()), self._access.store.get(SHORT_HOSTS)
        hosts = record.value.decode(errors="replace").split() if record else []
        return services | (set(hosts) - {each.lower() for each in services})

    async def _values(
        self, reads: ReadSet | None, key: bytes, range_end: bytes = b""
    ) -> dict[bytes, bytes]:
        if reads is not None and not key.startswith(SERVICES):
            reads.footprint.add(Detail.VALUES, key, range_end)
        stored = await self._access.read(t.RangeRequest(key, range_end))
        return {each.key: each.value for each in stored.kvs}


@asynccontextmanager
async def _time_limit(deadline: float) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout_at(deadline):
            yield
    except TimeoutError, TimeLimitExceeded:
        error = ErrorKind.TIMEOUT.error()
        error.hint = "the write was not applied: it was still being compared with other teams'"
        raise error from None


def _operations(request: object) -> list[Operation]:
    """Return the writes of every branch that can run."""
    if isinstance(request, t.PutRequest | t.DeleteRangeRequest):
        return [request]
    operations: list[Operation] = []
    pending = [request] if isinstance(request, t.TxnRequest) else []
    while pending:
        txn = pending.pop()
        # Without compares, the failure branch cannot run. Dry runs probe permissions with it.
        for each in (*txn.success, *txn.failure) if txn.compare else txn.success:
            if each.request_put is not None:
                operations.append(each.request_put)
            if each.request_delete_range is not None:
                operations.append(each.request_delete_range)
            if each.request_txn is not None:
                pending.append(each.request_txn)
    return operations


def _registrations(operations: Sequence[Operation]) -> list[t.PutRequest]:
    return [it for it in operations if isinstance(it, t.PutRequest) and it.key.startswith(SERVICES)]


def may_be_guarded(operation: Operation) -> bool:
    """Return False for a write that needs no check, whoever makes it."""
    is_range = isinstance(operation, t.DeleteRangeRequest) and bool(operation.range_end)
    return is_range or operation.key.startswith(GUARDED)


def _deleted(delete: t.DeleteRangeRequest, write: Coverage) -> Iterator[tuple[bytes, bytes]]:
    """Yield a deletion's ranges of routes and of consumers, unless the user may write all."""
    for prefix in (ROUTES, CONSUMERS):
        if (part := _part(delete, prefix)) and not _covers_prefix(write, prefix):
            yield part


def _part(delete: t.DeleteRangeRequest, prefix: bytes) -> tuple[bytes, bytes] | None:
    """Return the range that a deletion has under a prefix, if any."""
    end, limit = upper_bound(delete.key, delete.range_end), prefix_end(prefix)
    low, high = max(delete.key, prefix), min(end or limit, limit)
    return (low, high) if low < high else None


def _covers_prefix(write: Coverage, prefix: bytes) -> bool:
    return write.covers(prefix, prefix_end(prefix))


def writes_routes(write: Coverage) -> bool:
    """Return whether some permissions allow writing at least one route."""
    return bool(write.within(prefix_area(ROUTES)))
