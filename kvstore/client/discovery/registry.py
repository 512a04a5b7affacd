"""The service registry: one leased key ``services/<service>/<instance>`` per instance."""

import contextlib
import logging
import math
import re
from collections.abc import Callable, Iterator
from typing import Annotated, Any, Final, Self, TypedDict, Unpack

import msgspec

from kvstore.client import op
from kvstore.client.discovery.drain import (
    MIN_DRAIN_SECONDS_MAX,
    deregister,
    last_version,
    wait_drained,
)
from kvstore.client.discovery.own_check import OwnCheck
from kvstore.client.discovery.probe import send_async, send_blocking
from kvstore.client.discovery.shared_drain import is_manual_drain, read_proven
from kvstore.client.kv import KeyOperations
from kvstore.client.lease import RESERVE
from kvstore.client.models import Item, Pages, item_of, range_of
from kvstore.client.recipes.ephemeral_key import BaseEphemeralKey
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.heartbeat import Renewable
from kvstore.client.transport.json_codec import as_bytes
from kvstore.client.transport.retry import is_transient, is_unknown_call
from kvstore.client.transport.sync_bridge import AsyncScope, BlockingScope, run
from kvstore.client.watch.wait import first_event
from kvstore.client.watch.watcher import ResumingWatch
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import (
    HealthReportRequest,
    LookupRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    WatchCreateRequest,
    calls,
)
from kvstore.types.health_check import as_stored, from_stored
from kvstore.types.load_options import ignored_options
from kvstore.types.prefixes import SERVICES_TEXT
from kvstore.types.reports import Renewal, RenewalResult
from kvstore.types.service_drain import draining, mark_draining
from kvstore.types.service_health import KEPT, PASSING, registered_status, select_passing
from kvstore.types.service_instance import MARK, normalized, parse_instance
from kvstore.types.service_instance import TCP as TCP
from kvstore.util.quoting import command

log = logging.getLogger("kvstore.client")

LEAVE_SECONDS: Final = 30.0
REQUEST_SECONDS_MIN: Final = 0.1
"""The minimum timeout of a request, even after the deadline."""
PAUSE_SECONDS: Final = 0.2
ATTEMPTS_MAX: Final = 10
FAILURE_SECONDS: Final = 2.0
"""How long the report of a crash may delay the program's exit."""
REPORT_WAIT: Final = 0.5
OVERLOADED_REPORT_WAIT: Final = 0.7
"""The fraction of the TTL after which a registration stops waiting for a report to renew it."""
REPORT_CHECK: Final = 0.05
"""The fraction of the TTL between its checks of whether that report has failed."""
QUIET_WATCH_SECONDS: Final = 24 * 3600.0
"""The idle timeout of a watch whose failure the reports would make up for."""

_ADDRESS: Final = re.compile(r"""[^\s"']+""")


class Details(TypedDict, total=False):
    """The optional fields of an ``Instance``."""

    weight: int
    zone: str
    version: str
    tags: list[str]
    protocol: str
    health: str
    health_host: str
    health_port: int
    health_interval: float | str
    health_timeout: float | str
    metadata: dict[str, str]
    draining: bool


class Instance(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A registered instance of a service.

    Attributes:
        name: The instance name, unique within the service.
        address: The address at which the instance is reached.
        weight: The share of traffic, relative to the other instances.
        zone: The zone the instance runs in.
        version: The software version, which routes can select on.
        tags: Free-form labels.
        protocol: The protocol the instance speaks.
        health: The health check path, or ``tcp`` to check only that the port accepts connections.
        health_host: The ``Host`` header of the check, if not the checked address.
        health_port: The port to check, if not the instance's own.
        health_interval: The time between checks, in seconds or as a duration such as ``10s``.
        health_timeout: The timeout of a check, in the same form.
        metadata: Arbitrary string fields.
        draining: Whether the instance has stopped accepting new requests.
        status: In a lookup, ``passing``, ``starting``, ``failing``, ``unchecked``, ``draining``,
            ``invalid`` or ``kept``. Comparisons ignore it, because it is not registered.
    """

    name: str = ""
    address: str
    weight: Annotated[int, msgspec.Meta(ge=0)] = 1
    zone: str = ""
    version: str = ""
    tags: list[str] = []
    protocol: str = ""
    health: str = ""
    health_host: str = ""
    health_port: int | None = None
    health_interval: float | str | None = None
    health_timeout: float | str | None = None
    metadata: dict[str, str] = {}
    draining: bool = False
    # Other registries store a status of their own, which must not be parsed as this one.
    status: str = msgspec.field(default=PASSING, name="lookup_status")

    def __eq__(self, other: object) -> bool:
        astuple = msgspec.structs.astuple
        return isinstance(other, Instance) and astuple(self)[:-1] == astuple(other)[:-1]

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = None  # type: ignore[assignment]  # it has lists

    @classmethod
    def of(cls, item: Item, status: str = "") -> Self:
        """Parse an item under ``services/``, in any format that gateways accept.

        Any other value is treated as an address, as in the REST API, so that one malformed entry
        does not hide the other instances.
        """
        name = item.key_bytes.split(b"/", 2)[-1].decode(errors="replace")
        status = status or registered_status(item.key_bytes, item.value)
        try:
            record = msgspec.json.decode(normalized(item.key_bytes, item.value), type=cls)
            record = msgspec.structs.replace(record, name=name, status=status)
            return from_stored(record) if record.metadata else record
        except ValueError, RecursionError:
            return cls(name=name, address=item.value.decode(errors="replace"), status=status)


class Lookup(Pages):
    """A paginated read of instances, which also collects their ``statuses`` by key."""

    def __init__(
        self,
        transport: Failover[Any],
        start: bytes,
        end: bytes,
        *,
        revision: int = 0,
        seconds: float | None = None,
    ) -> None:
        super().__init__(transport, start, end, revision=revision)
        self._seconds = seconds
        self._kept: list[Item] = []
        self.statuses: dict[bytes, str] = {}

    async def with_kept(self) -> list[Item]:
        """Return all registered and kept instances, in key order."""
        items = await self.all()
        if not self._kept:
            return items
        self.statuses.update((each.key_bytes, KEPT) for each in self._kept)
        return sorted([*items, *self._kept], key=lambda each: each.key_bytes)

    async def select(self, *, passing: bool) -> list[Item]:
        """Return a service's registered instances, or those that may receive traffic."""
        if not passing:
            return await self.all()
        items = await self.with_kept()
        return select_passing(items, [self.statuses[each.key_bytes] for each in items])

    async def _read(self, request: RangeRequest) -> RangeResponse:
        lookup = LookupRequest(request.key, request.range_end, request.limit, request.revision)
        try:
            response = await self._transport.invoke(calls.LOOKUP, lookup, seconds=self._seconds)
        except KvError as error:
            # etcd does not know Lookup.
            if not is_unknown_call(error):
                raise
            page = await super()._read(request)
            statuses = [registered_status(each.key, each.value) for each in page.kvs]
        else:
            page = RangeResponse(response.header, response.kvs, response.more)
            statuses = response.statuses
            self._kept += map(item_of, response.kept)
        self.statuses.update(zip([each.key for each in page.kvs], statuses, strict=True))
        return page


async def instances(
    transport: Failover[Any], service: str, *, passing: bool = False
) -> list[Instance]:
    """Return the instances of a service, sorted by name."""
    lookup = Lookup(transport, *range_of(f"{SERVICES_TEXT}{_validate_name('service', service)}/"))
    items = await lookup.select(passing=passing)
    return [Instance.of(item, lookup.statuses[item.key_bytes]) for item in items]


class BaseRegistration(BaseEphemeralKey):
    """The base class of service registrations. A drain outlasts the loss of the lease."""

    _FILTERS = ()
    _drained: bytes | None = None
    """The key's last known value, if someone else has drained the instance."""
    _predecessor: Item | None = None
    """The key just before the block, as ``read_proven`` returned it."""
    _may_join = False
    """Whether the first write must keep the manual drain of other workers."""
    _check: OwnCheck | None = None
    _lease_seen = 0
    """The lease with which this registration last wrote the key, or 0 once it has ended."""
    _renewable: Renewable | None = None
    """This registration's entry in the heartbeat, inside the block."""
    _report_due_at = -math.inf
    """Until when the renewal is left to a report."""
    _revision_seen = 0
    """The revision of the last version of the key that was read."""
    _is_held_by_another = False
    """Whether that version has the lease of another process."""
    _revision_reported: int | None = None
    """The key's revision in the response to a report, until ``_wait_for_change`` takes it."""

    def __init__(
        self,
        transport: Failover[Any],
        service: str,
        address: str,
        *,
        instance: str | None = None,
        ttl: int,
        on_lost: Callable[[], object] | None = None,
        **details: Unpack[Details],
    ) -> None:
        if not _ADDRESS.fullmatch(address) or not address.isprintable():
            raise ValueError(
                f"invalid instance address {address!r}; "
                "expected an address such as 10.0.0.7:8080, without spaces or quotes"
            )
        host_port = address.rpartition("//")[2].partition("/")[0]
        name = _validate_name("instance", host_port if instance is None else instance)
        key = f"{SERVICES_TEXT}{_validate_name('service', service)}/{name}"
        encoded = msgspec.json.encode(as_stored(Instance(address=address, **details)))
        # Validate the field types, because clients in other languages must parse the value.
        msgspec.json.decode(encoded, type=Instance)
        try:
            self._instance = parse_instance(service, name, encoded.decode())
        except ValueError as error:
            raise ValueError(f"invalid registration: {error}") from None
        super().__init__(transport, key, encoded if details else address.encode(), ttl, on_lost)

    def _restored(self, stored: Item | None) -> bytes:
        own = Instance.of(Item(self.key.encode(), self.value, 0, 0, 0))
        if stored is not None:
            self._revision_seen = stored.revision
            self._is_held_by_another = stored.lease not in (self.id, self._lease_seen)
            instance = Instance.of(stored)
            # Another process with the same key may have drained only itself. A deregistration also
            # uses another lease, in order to end the drain.
            is_own = not self._is_held_by_another or MARK in instance.metadata
            is_drained = is_own and instance.draining and instance.address == own.address
            self._drained = stored.value if is_drained else None
        return self.value if own.draining else self._drained or self.value

    async def _begin(self) -> None:
        began = self._transport.clock()
        await super()._begin()
        self._report_due_at = began + REPORT_WAIT * self.ttl
        self._heartbeat, self._reported = self._transport.heartbeat, self._transport.signal()
        self._renewable = Renewable(self._renewal, self._on_renewal, self._reported.set)
        self._heartbeat.registrations.append(self._renewable)
        for problem in ignored_options(self._instance.metadata):
            log.warning("%s: %s", self.key, problem)
        if self._instance.health:
            send = send_async if isinstance(self, AsyncScope) else send_blocking
            self._check = OwnCheck(
                self._transport, self.key, self._instance, send, self._held_lease, self._is_carried
            )

    async def _end(self, error: BaseException | None) -> None:
        if self._check is not None:
            self._check.stop()
        renewable, self._renewable = self._renewable, None
        if renewable is not None:
            self._heartbeat.registrations.remove(renewable)
        try:
            # ``SystemExit``, ``KeyboardInterrupt`` and a cancellation are planned stops.
            if isinstance(error, Exception):
                await self._report_failure(error)
        finally:
            await self._deregister(error, renewable)

    async def _deregister(self, error: BaseException | None, renewable: Renewable | None) -> None:
        try:
            await super()._end(error)
        finally:
            if renewable is not None:
                renewable.on_dropped()

    async def _report_failure(self, error: Exception) -> None:
        """Tell a crash from a planned stop. Omit the message, which may be secret."""
        if not self._lease_seen or self._forks != self._transport.forks:
            return
        reason = f"its program raised {type(error).__name__}"
        report = HealthReportRequest(self.key.encode(), self.id, failing=True, failure=reason)
        # An error here must not replace the program's own. etcd does not know the call.
        with contextlib.suppress(KvError):
            await self._transport.invoke(calls.HEALTH_REPORT, report, seconds=FAILURE_SECONDS)

    def _held_lease(self) -> int:
        return 0 if self.lost else self.id

    def _is_carried(self) -> bool:
        return self._renewable is not None and self._heartbeat.carries(self._renewable)

    def _renewal(self) -> Renewal | None:
        """Return the renewal for a report. A lease that counts as lost may still exist."""
        lease = self._lease_seen
        if lease != self.id:
            return None
        return Renewal(
            self.key.encode(), lease, self._check.due_result(lease) if self._check else ""
        )

    def _on_renewal(self, sent: float, renewal: Renewal, result: RenewalResult) -> None:
        """Use a report's response in place of a keep-alive, a health report and the watch."""
        if renewal.lease != self.id:
            return
        if not result.ttl:
            self._report_due_at = -math.inf
            return
        is_slow = result.overloaded or self._transport.slowness > 1
        wait = OVERLOADED_REPORT_WAIT if is_slow else REPORT_WAIT
        self._report_due_at = sent + wait * result.ttl
        # A slow report must not undo a later keep-alive.
        if sent + result.ttl * (1 - RESERVE) > self._expires_at:
            self._renewed(sent, result.ttl)
        if renewal.health and self._check is not None:
            self._check.on_renewal(is_renewed=result.has_health)
        self._revision_reported = result.mod_revision
        self._reported.set()
        if self._watcher is not None:
            self._watcher.close()

    def _next_renewal(self) -> float:
        due, now = super()._next_renewal(), self._transport.clock()
        if self._is_carried() and max(due, now) < self._report_due_at:
            return min(max(due, now) + REPORT_CHECK * self.ttl, self._report_due_at)
        return due

    async def _wait_for_change(self, revision: int, rest: Rest) -> None:
        if not self._is_carried():
            await super()._wait_for_change(revision, rest)
            return
        with self._watch_quietly(revision) as watcher:
            while self._is_carried() and not watcher.closed:
                await self._reported.wait(self.ttl)
                reported, self._revision_reported = self._revision_reported, None
                # Without a response for a whole TTL, the key is read too.
                if not reported or reported != self._revision_seen:
                    return

    @contextlib.contextmanager
    def _watch_quietly(self, revision: int) -> Iterator[ResumingWatch]:
        """Watch a key that may be shared. A change closes the watcher and sets ``_reported``.

        Another worker can take over the key and delete it between two reports. The watch has a
        stream of its own, because the liveness checks of the shared one would add idle messages.
        """
        watcher = ResumingWatch(
            self._transport,
            WatchCreateRequest(self.key.encode(), start_revision=revision + 1),
            cluster_id=0,
            idle_seconds=QUIET_WATCH_SECONDS,
            is_shared=False,
        )

        async def follow(rest: Rest) -> None:
            # A watch that fails is replaced after the next report.
            with contextlib.suppress(KvError):
                await first_event(watcher)
                if await rest(0):
                    self._reported.set()

        with contextlib.ExitStack() as stack:
            stack.callback(watcher.close)
            if self._heartbeat.may_be_worker or self._is_held_by_another:
                stack.callback(self._transport.start(follow))
            yield watcher

    async def _missed_version(self) -> Item | None:
        # Even with a watch, a drain or a deregistration and the deletion can both precede the read.
        return await last_version(self._transport, self.key.encode(), self._revision_seen)

    async def _establish(self) -> None:
        if self.id and self.id == self._lease_seen and await self._resume_lease():
            # The key may be from a backup, or may have missed a write.
            await self._write_again()
        else:
            if not self.id:
                # This can take longer than a short TTL, so it precedes the grant.
                await self._read_predecessor()
            await super()._establish()
            self._lease_seen = self.id

    async def _read_predecessor(self) -> None:
        is_draining = Instance.of(Item(self.key.encode(), self.value, 0, 0, 0)).draining
        self._may_join = self._transport.heartbeat.may_be_worker and not is_draining
        if not self._may_join:
            return
        try:
            self._predecessor = await read_proven(self._transport, self.key, self._instance.address)
        except KvError as error:
            if error.code != Code.PERMISSION_DENIED:
                raise
            # A program may have permission to register without permission to read.
            self._may_join = False

    async def _write_first(self) -> int:
        if not self._may_join:
            return await self._write()
        keys, key, stored = KeyOperations(self._transport), self.key, self._predecessor
        is_drained, conflicts = False, 0
        while True:
            # A version that has appeared since the proof is also from a running process.
            if stored is not None:
                is_drained = is_manual_drain(stored, self._instance.address)
            value = mark_draining(self.value) if is_drained else self.value
            put = RequestOp(request_put=PutRequest(key.encode(), value, self.id))
            same = op.has_value(key, stored.value) if stored else op.missing(key)
            # Workers that start together conflict if their values differ, as with a process ID in
            # the metadata. Only one of them wins each round, and the others must still start.
            conditions = [same] if conflicts < ATTEMPTS_MAX else []
            result = await keys.txn(conditions, [put], [op.get(key)], idempotent=True)
            if result:
                self._drained = value if is_drained else None
                self._revision_seen = result.revision
                if is_drained:
                    log.warning(
                        "%s stays drained, because another process still renews it; "
                        "to end the drain, run 'kvstore service drain --undo %s'",
                        key,
                        command(*key.split("/")[1:]),
                    )
                return result.revision
            stored = result.items[0]
            conflicts += 1

    def _first_pause(self) -> float:
        # The next worker may ask for proof of the drain immediately.
        return 0 if self._drained else super()._first_pause()

    async def _resume_lease(self) -> bool:
        """Renew a lease that counts as lost, and return whether it still exists.

        Overload and elections postpone expiry. Replacing the lease would take several writes, which
        wait behind all renewals while the old lease runs out.
        """
        sent = self._transport.clock()
        try:
            self._renewed(sent, await self._renew(self.ttl * (1 - RESERVE)))
        except KvError as error:
            if is_transient(error):
                raise
            return False
        return True

    async def _write_again(self) -> int:
        if self._check is not None:
            # The result goes first, so that a failing instance does not pass for a moment.
            await self._check.publish(self.id)
        keys, key = KeyOperations(self._transport), self.key
        for _ in range(ATTEMPTS_MAX):
            try:
                stored = (await keys.txn([], [op.get(key)], idempotent=True)).items[0]
            except KvError as error:
                if error.code != Code.PERMISSION_DENIED:
                    raise
                return await self._write()
            known = stored or await last_version(self._transport, key.encode())
            own = self.value
            put = RequestOp(request_put=PutRequest(key.encode(), self._restored(known), self.id))
            same = op.at_revision(key, stored.revision if stored else 0)
            result = await keys.txn([same], [put], idempotent=True)
            if result and own == self.value:
                return result.revision
        raise KvError(Code.ABORTED, "too many concurrent updates to the instance", retryable=True)

    async def _revoke(self) -> None:
        if not self._lease_seen or self._forks != self._transport.forks:
            await super()._revoke()
            return
        transport, key, value = self._transport, self.key.encode(), self._drained or self.value
        is_lost = transport.clock() >= self._expires_at or self.id != self._lease_seen
        seconds, self._lease_seen = min(self.ttl, transport.timeout_seconds), 0
        await deregister(transport, key, value, self.id, seconds, is_lost=is_lost)

    async def _leave(self, seconds: float, min_seconds: float) -> list[str]:
        if not 0 <= min_seconds <= MIN_DRAIN_SECONDS_MAX:
            raise ValueError(
                f"min_drain must be 0 to {MIN_DRAIN_SECONDS_MAX} seconds, got {min_seconds!r}"
            )
        if self._stop is None:
            raise RuntimeError(f"{self.key!r} is not registered; call leave() inside its block")
        until = self._transport.clock() + seconds
        self.value = draining(self.value)
        revision = await self._write_until(until)
        return await wait_drained(self._transport, self.key, revision, until, min_seconds)

    async def _write_until(self, until: float) -> int:
        """Write the value, waiting for re-registration if the lease was lost."""
        while True:
            remaining = until - self._transport.clock()
            try:
                return await self._write(max(remaining, REQUEST_SECONDS_MIN))
            except KvError as error:
                if remaining <= 0 or error != ErrorKind.LEASE_NOT_FOUND.error():
                    raise
            await self._transport.pause(PAUSE_SECONDS)


class Registration(BaseRegistration, BlockingScope):
    """A service instance, registered on entering the ``with`` block and deregistered on exit.

    It is registered again if its lease expires or its key is deleted. With ``health``, it checks
    the instance in the background, and publishes the result. Entering the block ends a manual
    drain, unless another process still renews the same address. An exception that ends the block is
    reported as a crash, unless ``leave`` came first. Create one with ``Store.register``.
    """

    def leave(self, timeout: float = LEAVE_SECONDS, *, min_drain: float = 0.0) -> list[str]:
        """Drain this instance: stop new requests, and wait for those in flight to finish.

        Call this inside the block, before the server shuts down. The instance stays registered as
        draining until the block exits. If a gateway serves DNS, this also waits until cached
        records have expired, about seven seconds.

        Args:
            timeout: The maximum time to wait for gateways and DNS caches, in seconds.
            min_drain: The minimum time to wait, so that other proxies notice the drain.

        Returns:
            The gateways that had not finished when the timeout expired, and ``"DNS caches"`` if
            records may still be cached; normally empty.
        """
        return run(self._leave(timeout, min_drain))


class AsyncRegistration(BaseRegistration, AsyncScope):
    """The asyncio ``Registration``, used with ``async with``."""

    async def leave(
        self,
        timeout: float = LEAVE_SECONDS,  # noqa: ASYNC109  # matches the other recipes
        *,
        min_drain: float = 0.0,
    ) -> list[str]:
        """Drain this instance. See ``Registration.leave``."""
        return await self._leave(timeout, min_drain)


def _validate_name(label: str, name: str) -> str:
    as_bytes(label, name)
    if not name or "/" in name:
        raise ValueError(f"{label} must be a non-empty string without '/', got {name!r}")
    return name
