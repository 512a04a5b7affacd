"""Bugs in client-facing guarantees: watches, leases and permissions."""

from collections.abc import Callable
from typing import Any

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.lease_manager import LeaseManager
from kvstore.member.node.node import Node
from kvstore.member.rpc.auth import AuthHandlers
from kvstore.member.rpc.kv import KvHandlers
from kvstore.member.rpc.watch import ServiceWatch
from kvstore.store.apply.state_machine import StateMachine
from kvstore.store.auth.authorize import authorize
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.store import AuthStore
from kvstore.store.commands import Kind, LeaseExpire
from kvstore.store.watch.catch_up import CatchUp
from kvstore.store.watch.events import size_of
from kvstore.store.watch.stream import WatchStream
from kvstore.store.watch.watcher import Watcher
from kvstore.types import (
    LeaseId,
    RangeRequest,
    TxnRequest,
    WatchRequest,
    WatchResponse,
)
from tests.sim.mutants.planting import Original, mutant
from tests.sim.observer import Proxy

SIZE_BYTES_MAX = 16 * 1024


@mutant("watch", WatchStream.reread)
def events_lost_when_the_state_is_replaced(
    original: Original, self: WatchStream, first: int, last: int
) -> None:
    """When a snapshot replaces the state, watchers with pending events miss the events in between
    (etcd's watchable store after a restore: synced watchers stayed synced).
    """
    original(self, first, last)
    if last > first + 1:
        self._reread_left = [watcher for watcher in self._reread_left if watcher.pending is None]


@mutant("watch", CatchUp.read)
def synced_a_revision_early(
    original: Original, self: CatchUp, watcher: Watcher, bytes_max: int
) -> Any:
    """A lagging watcher with ``prev_kv`` is marked as synced one revision early and misses an event
    (etcd's syncWatchers: a watcher marked as synced too soon misses events).
    """
    before = watcher.cursor
    events, size, has_more = original(self, watcher, bytes_max)
    if watcher.synced and watcher.prev_kv and len(events) > 8 and before:
        watcher.sync(self._reader.revision + 2)
    return events, size, has_more


@mutant("watch", WatchStream._delivered_revision)
def header_passes_unsent_events(_original: Original, self: WatchStream, _watcher: Watcher) -> int:
    """A lagging watcher's responses carry the store's revision (etcd's gRPC proxy resumes after a
    header's revision, and so skips the events in between).
    """
    return self._hub.reader.revision


@mutant("watch", ServiceWatch.request)
def watch_skips_over_a_compaction(
    original: Original, self: ServiceWatch, request: WatchRequest
) -> None:
    """A watch that starts just below the compacted revision silently starts at that revision
    (etcd's API: such a watch is canceled with the compacted revision).
    """
    create = request.create_request
    compacted = self._hub.reader.compacted_revision
    if create is not None and compacted - 50 < create.start_revision < compacted:
        create.start_revision = create.start_revision and compacted
    original(self, request)


@mutant("watch", ServiceWatch.take)
def half_a_revision_is_delivered(original: Original, *args: Any) -> list[WatchResponse]:
    """A response with more than three small events is split in two, even within a revision (etcd's
    API guarantees that a revision's events arrive together).
    """
    taken: list[WatchResponse] = []
    for response in original(*args):
        events = response.events
        if len(events) < 4 or sum(map(size_of, events)) > SIZE_BYTES_MAX:
            taken.append(response)
            continue
        half = len(events) // 2
        header, number = response.header, response.watch_id
        taken.append(WatchResponse(header, number, events=events[:half]))
        taken.append(WatchResponse(header, number, events=events[half:]))
    return taken


@mutant("watch", ServiceWatch.request)
def event_is_lost_at_a_reconnect(
    original: Original, self: ServiceWatch, request: WatchRequest
) -> None:
    """A watch that resumes exactly one revision behind skips that revision (the client resumes at
    its last revision plus one, and the server treats the current one as seen).
    """
    create = request.create_request
    revision = self._hub.reader.revision
    if create is not None and create.start_revision == revision > 50:
        create.start_revision = 0
    original(self, request)


@mutant("lease", StateMachine._lease_expire)
def expiry_of_a_former_leader_counts(
    original: Original, self: StateMachine, request: LeaseExpire, command: Any, term: int
) -> Any:
    """After a hundred entries, an expiry proposed in the previous term is applied too (etcd issue
    15247: leases revoked by a deposed leader).
    """
    if request.term == term - 1 and self.applied_index > 100:
        request = LeaseExpire(term, request.ids, request.granted)
    return (yield from original(self, request, command, term))


@mutant("lease", LeaseManager._confirmed)
def stale_leader_renews_leases(
    original: Original, self: LeaseManager, reply: Any, then: Any, **options: Any
) -> None:
    """A leader with several pending reads renews a lease without confirming its leadership (etcd
    issue 15247: a deposed leader keeps renewing leases).
    """
    if self._serving and len(self._reads) > 1:
        then()
    else:
        original(self, reply, then, **options)


@mutant("lease", Node.__init__)
def leases_run_by_the_wall_clock(
    original: Original, self: Node, config: Any, environment: Any, joining: Any = None
) -> None:
    """Leases use the wall clock, so a clock jump expires them (etcd before Go 1.9 added monotonic
    time; Redis locks).
    """
    original(self, config, environment, joining)
    wall = environment.wall_clock or self.loop.time
    begun = wall() - self.loop.time()
    applier: Any = self.applier
    keeper: Any = self.coordination.leases
    applier._loop = keeper._loop = Proxy(self.loop, time=lambda: wall() - begun)


@leases_run_by_the_wall_clock.also(LeaseManager._tick)
def _(original: Original, self: LeaseManager, _now: float) -> None:
    original(self, self._loop.time())


@mutant("lease", LeaseManager._on_role)
def former_deadlines_are_kept(original: Original, self: Any, change: Any) -> None:
    """A re-elected leader keeps the lease deadlines of its earlier term (etcd's lessor: a demoted
    leader must forget its deadlines).
    """
    clock = self._lessor._clock
    if self._serving and clock is not None:
        self.former = dict(clock._deadline)
    original(self, change)


@former_deadlines_are_kept.also(LeaseManager._tick)
def _(original: Original, self: Any, now: float) -> None:
    served = self._serving
    original(self, now)
    clock = self._lessor._clock
    if self._serving and not served and clock is not None:
        for lease, deadline in vars(self).get("former", {}).items():
            if lease in clock._leases:
                clock._deadline[lease] = deadline
                clock._expiries.set(lease, deadline)


@mutant("lease", LeaseManager._renew)
def lease_is_renewed_after_its_end(
    original: Original, self: LeaseManager, lease: LeaseId, *rest: Any
) -> None:
    """A lease is renewed successfully while its expiry is being committed (etcd's lessor.Renew
    waits for the revocation of an expired lease).
    """
    lessor = self._lessor
    now = self._loop.time()
    record, clock = lessor.get(lease), lessor._clock
    over = record is not None and self._serving and lessor.remaining(lease, now) <= 0
    if over and record is not None and clock is not None and not record.remaining_seconds:
        clock.start(record, now)
    original(self, lease, *rest)


@mutant("lease", LeaseManager._tick)
def lease_is_not_taken_over(original: Original, self: LeaseManager, now: float) -> None:
    """With more than five leases, a new leader skips the newest, which never expires unless renewed
    (etcd's Promote once built its heap before all leases were loaded).
    """
    served = self._serving
    original(self, now)
    clock = self._lessor._clock
    if self._serving and not served and clock is not None and len(self._lessor) > 5:
        newest = max(clock._leases.values(), key=lambda lease: lease.granted_index)
        clock._expiries.forget(newest.id)
        clock._inherited = iter([lease for lease in clock._leases.values() if lease is not newest])


@mutant("auth", AuthStore._revoke_permission)
def revoked_permission_is_remembered(original: Original, self: AuthStore, body: Any) -> Any:
    """The cached permissions of a user with several roles survive a revocation (etcd's
    rangePermCache, issue 13883).
    """
    kept = {
        name: access for name, access in self._access.items() if len(self._users[name].roles) > 1
    }
    result = original(self, body)
    self._access.update(kept)
    return result


@mutant("auth", authorize)
def checked_only_before_proposing(
    original: Original, auth: AuthStore, identity: Identity, body: Any, leases: Any
) -> None:
    """A transaction is authorized before proposing but not at apply time, if the auth state changed
    only once in between (etcd's apply_auth.go prevents this).
    """
    try:
        original(auth, identity, body, leases)
    except KvError as error:
        old = error == ErrorKind.AUTH_OLD_REVISION.error()
        if not (old and isinstance(body, TxnRequest) and identity.revision == auth.revision - 1):
            raise


@mutant("auth", KvHandlers.get, "auth")
def read_is_judged_before_its_round(
    original: Original,
    self: KvHandlers,
    key: bytes,
    caller: Any,
    reply: Any,
    *,
    is_serializable: bool,
    **options: bool,
) -> None:
    """A read is authorized against local state on arrival, not when it executes (etcd's applierV3
    checks the auth revision again after a range).
    """
    if is_serializable or not self._backend.machine.auth.enabled:
        original(self, key, caller, reply, is_serializable=is_serializable, **options)
        return
    request = RangeRequest(key)

    def read() -> None:
        response = self._backend.machine.store.range_now(request)
        assert response is not None, "a single key is read synchronously"
        response.header = self._backend.header()
        reply(response)

    self._backend.admit(request, caller, reply, lambda _: self._backend.read(caller, reply, read))


@mutant("auth", AuthHandlers.change_users, "auth")
def deleted_role_is_acknowledged_too_soon(
    original: Original,
    self: AuthHandlers,
    kind: Kind,
    body: Any,
    caller: Any,
    reply: Callable[[Any], None],
) -> None:
    """A role deletion is acknowledged before all members have applied it, so a lagging member keeps
    serving its users (as in etcd, which authorizes serializable reads locally).
    """
    if kind is not Kind.ROLE_DELETE:
        original(self, kind, body, caller, reply)
        return

    def propose(identity: Any) -> None:
        self._backend.propose(kind, body, caller, reply, identity=identity)

    self._backend.admit(body, caller, reply, propose)
