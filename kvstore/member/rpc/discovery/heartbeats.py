"""The first half of a write with a TTL: reading the key and renewing its lease."""

from collections.abc import Callable
from typing import Final, NamedTuple

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.lease_manager import LeaseManager
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.interceptor import GetHandler
from kvstore.shared.ttl import is_lease_of
from kvstore.store.auth.authorize import ANONYMOUS, Identity, authorize_get
from kvstore.types import (
    KeyValue,
    LeaseId,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    PutRequest,
    RangeResponse,
)
from kvstore.types.service_drain import OUTAGE_SECONDS_MAX

SWEEP_SECONDS: Final = 0.125
"""A request is delayed if two consecutive sweeps find it waiting."""
EARLY_RENEWAL_SHARE: Final = 0.1
EARLY_RENEWAL_SECONDS_MAX: Final = 3.0
"""After an early renewal, a request may wait for this share of its TTL before it is delayed.

A delay costs the leader two more renewals, which would triple its work just when it is busy.
"""

_DENIED: Final = ErrorKind.PERMISSION_DENIED.error()

type KeepAlive = Callable[[LeaseKeepAliveRequest, CallContext, Reply[LeaseKeepAliveResponse]], None]


class Repetition(NamedTuple):
    """The record that a heartbeat repeats, and its arrival in Unix milliseconds if it may wait."""

    stored: KeyValue
    arrived_at: int | None = None


class Heartbeats:
    """The requests in flight that write a key with a TTL. They share one timer.

    Their reads and writes wait for this member to apply every earlier command. The leader postpones
    expiry only for its own delays, and this member may be slower. So the lease of a delayed request
    is renewed while it waits.

    Args:
        get: The single-key read, with its interceptors.
        renewal_get: The same without fair scheduling, from which renewals are exempt.
        keep_alive: The lease renewal, with its interceptors.
        leases: The lease manager, or None if an interceptor must see every renewal.
    """

    def __init__(
        self,
        backend: Backend,
        get: GetHandler,
        renewal_get: GetHandler,
        keep_alive: KeepAlive,
        leases: LeaseManager | None,
    ) -> None:
        self.leases = leases
        self.backend = backend
        self.get = get
        self.renewal_get = renewal_get
        self.keep_alive = keep_alive
        self._due: dict[Heartbeat, float | None] = {}
        """The time of each request's next renewal, or None until a sweep has seen it."""
        self._is_sweeping = False
        self._gathered: set[bytes] = set()
        """The keys whose heartbeats wait for a batch."""

    def gather(
        self,
        key: bytes,
        value: bytes,
        caller: CallContext,
        start: Callable[[Repetition | None], None],
    ) -> None:
        """Start a registration now, or with the next batch if it only repeats the stored one.

        ``start`` receives None unless it is such a repetition.
        """
        self.release(key)
        batches = self.backend.renewal_batches
        is_periodic = batches.is_periodic("heartbeat", caller)
        stored = self.backend.machine.store.get(key)
        if stored is None or stored.value != value:
            start(None)
            return
        if not is_periodic:
            start(Repetition(stored))
            return
        repetition = Repetition(stored, int(1000 * self.backend.authorizer.wall_clock()))

        def start_gathered(_: None) -> None:
            self._gathered.discard(key)
            start(repetition)

        self._gathered.add(key)
        batches.add(start_gathered)

    def release(self, key: bytes) -> None:
        """Start a key's waiting heartbeat, which would otherwise undo a later write."""
        if key in self._gathered:
            self.backend.renewal_batches.flush()

    def is_overtaken(self, repetition: Repetition, seconds: int, caller: CallContext) -> bool:
        """Return whether a client has written or deleted the key since a heartbeat arrived.

        The heartbeat then counts as the earlier request, and must write nothing. Call this after
        its read. A newer revision alone proves nothing, because this member may have been behind.

        Raises:
            KvError: The caller may not write the key.
        """
        (stored, arrived_at), machine = repetition, self.backend.machine
        latest = machine.store.version_at(stored.key, machine.store.revision)
        if arrived_at is None or latest is None or latest.mod_revision == stored.mod_revision:
            return False
        self.backend.authorizer.authorize(PutRequest(stored.key), caller)
        return (
            machine.store.time_of(latest.mod_revision) > arrived_at
            and is_lease_of(stored.lease, stored.key, seconds)
            # Otherwise the key has expired, and the heartbeat restores it.
            and machine.lessor.exists(LeaseId(stored.lease))
        )

    def open(
        self,
        key: bytes,
        seconds: int,
        caller: CallContext,
        passes: Callable[[int], bool] | None,
        *,
        needs_value: bool = False,
    ) -> Heartbeat:
        """Register a request until ``close``.

        Args:
            key: The key to write.
            seconds: Its TTL.
            caller: The client, whose permissions apply to every read and renewal.
            passes: Returns whether the request's preconditions, if it has any, hold at a revision
                of the key (0 if it is missing).
            needs_value: Whether the write depends on the stored value, so that the key must be read
                even if the caller may not. The value must then never be sent to the caller.
        """
        heartbeat = Heartbeat(self, key, seconds, caller, passes, needs_value)
        self._due[heartbeat] = None
        if not self._is_sweeping:
            self._schedule()
        return heartbeat

    def close(self, heartbeat: Heartbeat) -> None:
        """Stop renewing for a request."""
        del self._due[heartbeat]

    def ended(self, key: bytes, revision: int) -> KeyValue | None:
        """Return the last record of a key that is gone, unless that predates any outage."""
        since = int(1000 * (self.backend.authorizer.wall_clock() - OUTAGE_SECONDS_MAX))
        return self.backend.machine.store.get_deleted(key, revision, since)

    def _schedule(self) -> None:
        self._is_sweeping = True
        self.backend.loop.call_later(SWEEP_SECONDS, self._sweep)

    def _sweep(self) -> None:
        self._is_sweeping = False
        if self._due:
            self._schedule()
        now = self.backend.loop.time()
        delayed = []
        for heartbeat, due in self._due.items():
            if due is None:
                self._due[heartbeat] = now
            elif due <= now and not heartbeat.may_wait(now - due):
                self._due[heartbeat] = now + heartbeat.seconds / 3
                delayed.append(heartbeat)
        for heartbeat in delayed:
            heartbeat.on_delay()


class Heartbeat:
    """One request to write a key with a TTL.

    The read and the renewal take one quorum round. The leader renews as soon as it has read. Other
    members start to renew the lease that they know together with the read. That early renewal
    counts only if the read shows the same lease; otherwise it extends one that the key has left.

    Attributes:
        is_readable: Whether the caller may read the key. If not, the read's response is empty
            unless the request needs the value.
        lease: The key's lease if it was granted for this TTL and has been renewed, otherwise 0.
    """

    __slots__ = (
        "_caller",
        "_current",
        "_early_lease",
        "_early_outcome",
        "_early_term",
        "_heartbeats",
        "_is_delayed",
        "_key",
        "_needs_value",
        "_passes",
        "_reply",
        "_term",
        "is_readable",
        "lease",
        "seconds",
    )

    def __init__(
        self,
        heartbeats: Heartbeats,
        key: bytes,
        seconds: int,
        caller: CallContext,
        passes: Callable[[int], bool] | None,
        needs_value: bool,
    ) -> None:
        self._needs_value = needs_value
        self._heartbeats = heartbeats
        self._key = key
        self._caller = caller
        self._passes = passes
        self._is_delayed = False
        self._early_lease = self._early_term = 0
        self._early_outcome: LeaseKeepAliveResponse | KvError | None = None
        self._current: RangeResponse | None = None
        """The read's response, while it waits for a renewal."""
        self.seconds = seconds
        self.is_readable = True
        self.lease = 0

    def read_and_renew(self, reply: Reply[RangeResponse], *, is_repeated: bool = False) -> None:
        """Read the key linearizably, renew its lease if it may, and reply with the read."""
        self._reply = reply
        heartbeats, caller = self._heartbeats, self._caller
        self._term = heartbeats.leases.served_term if heartbeats.leases else 0
        # A failed precondition must not renew the lease: the key may be another client's lock.
        is_early = not self._term and self._passes is None and self._reader() is not None
        self._early_lease = lease = self._local_lease() if is_early else 0
        if lease:
            self._early_term = heartbeats.backend.raft.term
            heartbeats.keep_alive(LeaseKeepAliveRequest(lease), caller, self._on_early_renewal)
        get = heartbeats.renewal_get if is_repeated else heartbeats.get
        get(self._key, caller, self._on_read, is_serializable=False)

    def may_wait(self, waited_seconds: float) -> bool:
        """Return whether the early renewal still protects the lease of a waiting request."""
        limit = min(EARLY_RENEWAL_SHARE * self.seconds, EARLY_RENEWAL_SECONDS_MAX)
        return waited_seconds < limit and self._early_renewal_counts()

    def _early_renewal_counts(self) -> bool:
        """Return False after a delay, a failure or an election, which all require a new renewal."""
        return (
            bool(self._early_lease)
            and not self._is_delayed
            and not isinstance(self._early_outcome, KvError)
            and self._early_term == self._heartbeats.backend.raft.term
        )

    def on_delay(self) -> None:
        """Renew the lease of a delayed request. It may be stale, so the outcome is ignored."""
        self._is_delayed = True
        if lease := self._local_lease():
            self._heartbeats.keep_alive(LeaseKeepAliveRequest(lease), self._caller, lambda _: None)

    def _local_lease(self) -> int:
        """Return the lease to renew according to this member's state, or 0."""
        item = self._heartbeats.backend.applier.machine.store.get(self._key)
        if (
            item is not None
            and is_lease_of(item.lease, self._key, self.seconds)
            and (self._passes is None or self._passes(item.mod_revision))
        ):
            return item.lease
        return 0

    def _reader(self) -> Identity | None:
        """Return the caller's identity, or None unless this member's state lets it read the key."""
        backend = self._heartbeats.backend
        auth = backend.applier.machine.auth
        if not auth.enabled:
            return ANONYMOUS
        try:
            identity = backend.authorizer.identify(self._caller, auth.revision)
            authorize_get(auth, identity, self._key)
        except KvError:
            return None
        return identity

    def _on_read(self, outcome: RangeResponse | KvError) -> None:
        if isinstance(outcome, KvError):
            self.is_readable = outcome != _DENIED
            if self.is_readable or not self._needs_value or self._passes is not None:
                self._reply(outcome if self.is_readable else RangeResponse())
                return
            # The denial came after the read barrier, so the local state is current. The renewal and
            # the write still require the caller's write permission.
            backend = self._heartbeats.backend
            stored = backend.machine.store.get(self._key)
            outcome = RangeResponse(backend.header(), [] if stored is None else [stored])
        item = outcome.kvs[0] if outcome.kvs else None
        if item is None or not item.lease:
            self._reply(outcome)
        elif item.lease == self._early_lease and self._early_renewal_counts():
            self._current = outcome
            if self._early_outcome is not None:
                self._on_renewal(self._early_outcome)
        elif is_lease_of(item.lease, self._key, self.seconds) and (
            self._passes is None or self._passes(item.mod_revision)
        ):
            self._renew(item.lease, outcome)
        else:
            self._reply(outcome)

    def _renew(self, lease: int, current: RangeResponse) -> None:
        leases = self._heartbeats.leases
        if (
            leases is not None
            and self._term
            and not self._is_delayed
            and (identity := self._reader()) is not None
            and leases.renew_after_read(lease, self._term, identity)
        ):
            self.lease = lease
            self._reply(current)
        else:
            self._current, self._early_lease = current, 0
            self._heartbeats.keep_alive(
                LeaseKeepAliveRequest(lease), self._caller, self._on_renewal
            )

    def _on_early_renewal(self, outcome: LeaseKeepAliveResponse | KvError) -> None:
        if self._current is None:
            self._early_outcome = outcome
        elif self._early_lease:
            self._on_renewal(outcome)

    def _on_renewal(self, outcome: LeaseKeepAliveResponse | KvError) -> None:
        assert self._current is not None, "the read has completed"
        if isinstance(outcome, KvError):
            self._reply(outcome)
        else:
            self.lease = outcome.ID if outcome.TTL > 0 else 0
            self._reply(self._current)
