"""Collects the health of all members over the existing peer connections.

One response covers the whole cluster, so a client needs to reach, and send its password to, only
one member. Members that do not respond in time are reported as unreachable.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

import msgspec

from kvstore.errors import KvError
from kvstore.health.cluster_checks import problems
from kvstore.health.member_checks import SLOW_SECONDS
from kvstore.health.models import ClusterHealth, ConnectionFailure, MemberHealth
from kvstore.health.readiness import member_problem
from kvstore.health.setup_warnings import setup_warnings
from kvstore.member.node.formatting import alarm_name
from kvstore.member.node.maintenance.member_health import MemberHealthSampler
from kvstore.member.node.peer_notes import Topic
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers
from kvstore.types import AlarmMember, Member

log = logging.getLogger("kvstore.server")

CALL_SECONDS_MAX: Final = 4.0
"""A busy or distant member can take seconds. One without a connection fails immediately."""
READINESS_SECONDS_MAX: Final = 2.0
"""A member whose readiness checks take longer is reported as not ready."""
CHECK_SECONDS: Final = 5.0
"""The interval between checks for added and promoted members."""
ERROR_CHARACTERS_MAX: Final = 1000
"""An error may quote the response of whatever listens at a peer URL."""

_CALL: Final = "health.told"


class HealthReport(msgspec.Struct, frozen=True, kw_only=True):
    """A member's response to a health request.

    Attributes:
        health: The member's own statistics.
        unix_seconds: The member's wall-clock time.
        lags: On the leader, each follower's recent replication lag in entries, by member ID.
        alarms: The alarms of all members in its applied state.
        check_seconds: How long the response waited for the readiness checks.
        diverged: The members that notified it that they stop because their state has diverged.
    """

    health: MemberHealth
    unix_seconds: float
    lags: dict[str, tuple[int, ...]]
    alarms: tuple[AlarmMember, ...] = ()
    check_seconds: float = 0.0
    diverged: tuple[int, ...] = ()


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(HealthReport).decode

_LearnerAge = tuple[int, float]
HealthReply = Callable[[ClusterHealth], None]
ReadinessCheck = Callable[[Callable[[tuple[str, ...]], None]], None]


class ClusterHealthCollector:
    """Queries all members and combines their health reports.

    Attributes:
        check_readiness: Replies with the failing checks of ``/readyz``; None if no clients are
            served.
    """

    def __init__(
        self,
        view: NodeStatus,
        peers: Peers,
        sampler: MemberHealthSampler,
        wall_clock: Callable[[], float],
        *,
        is_restored: bool,
    ) -> None:
        self.check_readiness: ReadinessCheck | None = None
        self._is_restored = is_restored
        self._view = view
        self._peers = peers
        self._sampler = sampler
        self._wall_clock = wall_clock
        self._started_unix_seconds = wall_clock()
        self._replies: list[HealthReply] = []
        """Callers waiting for the round in progress."""
        self._waiting: set[int] = set()
        self._reports: dict[int, HealthReport] = {}
        self._unreadable: set[int] = set()
        """Members whose report is malformed."""
        self._clocks: dict[int, float] = {}
        self._response_seconds: dict[int, float] = {}
        self._silent_since: dict[int, float] = {}
        self._known_since: dict[tuple[int, bool], float] = {}
        """When each (member ID, is learner) pair was first seen."""
        self._next_check = 0.0
        peers.serve(_CALL, self._on_request)
        view.on_tick(self._tick)

    # --- tracking ---------------------------------------------------------------------------------

    def _tick(self, now: float) -> None:
        if now < self._next_check:
            return
        self._next_check = now + CHECK_SECONDS
        members = self._view.roster.members
        known = {(int(member), row.isLearner) for member, row in members.items()}
        self._known_since = {each: self._known_since.get(each, now) for each in known}
        for member in set(self._silent_since) - set(map(int, members)):
            del self._silent_since[member]

    def learners_topic(self) -> Topic[_LearnerAge]:
        """Return the topic that keeps a restart from resetting a learner's wait."""
        decode = msgspec.msgpack.Decoder(_LearnerAge).decode
        return Topic(decode, self._learner_ages, self._merge_learner_age)

    def _learner_ages(self, _since: float) -> list[_LearnerAge]:
        now, known = self._view.now(), self._known_since.items()
        return [(member, now - since) for (member, is_learner), since in known if is_learner]

    def _merge_learner_age(self, note: _LearnerAge, _as_of: float) -> bool:
        # The earliest time wins, so it must not move further back at each exchange.
        (member, seconds), now = note, self._view.now()
        known = self._known_since.get((member, True), now)
        self._known_since[member, True] = min(known, now - seconds)
        return True

    def on_link(self, member: int, *, up: bool) -> None:
        """Record when a peer became unreachable."""
        if up:
            self._silent_since.pop(member, None)
        else:
            self._silent_since.setdefault(member, self._view.now())

    # --- every member -----------------------------------------------------------------------------

    def failed_checks(self, reply: Callable[[tuple[str, ...]], None]) -> None:
        """Reply with the failing checks of this member's ``/readyz``."""
        if self.check_readiness is None:
            reply(("no clients are served",))
        else:
            self.check_readiness(reply)

    def _on_request(self, _: bytes, reply: CallReply) -> None:
        self._report(lambda report: reply(_encode(report)))

    def _report(self, reply: Callable[[HealthReport], None]) -> None:
        """Reply with this member's report within ``READINESS_SECONDS_MAX``."""
        if self.check_readiness is None:
            reply(self._own_report(None, 0.0))
            return
        view, began = self._view, self._view.now()
        failures: asyncio.Future[tuple[str, ...]] = view.loop.create_future()

        def conclude(failed_checks: tuple[str, ...]) -> None:
            if not failures.done():
                failures.set_result(failed_checks)

        def send(result: asyncio.Future[tuple[str, ...]]) -> None:
            timer.cancel()
            reply(self._own_report(result.result(), view.now() - began))

        overdue = f"/readyz did not finish within {READINESS_SECONDS_MAX:g} s"
        timer = view.loop.call_later(READINESS_SECONDS_MAX, conclude, (overdue,))
        failures.add_done_callback(send)
        self.check_readiness(conclude)

    def _own_report(
        self, failed_checks: tuple[str, ...] | None, check_seconds: float
    ) -> HealthReport:
        view = self._view
        missing = tuple([f"{each:x}" for each in view.others if not view.is_linked(each)])
        errors = [
            ConnectionFailure(peer=f"{each:x}", error=error[:ERROR_CHARACTERS_MAX])
            for each in view.others
            if (error := view.link_error(each))
        ]
        health = msgspec.structs.replace(
            self._sampler.now(),
            failed_checks=failed_checks,
            not_linked=missing,
            connection_errors=tuple(errors),
            started_unix_seconds=self._started_unix_seconds,
            is_restored=self._is_restored,
        )
        lags = {f"{member:x}": tuple(samples) for member, samples in self._sampler.lags.items()}
        return HealthReport(
            health=health,
            unix_seconds=self._wall_clock(),
            lags=lags,
            alarms=tuple(view.machine.alarms),
            check_seconds=check_seconds,
            diverged=tuple(sorted(view.diverged)),
        )

    # --- the collecting member --------------------------------------------------------------------

    def ask(self, reply: HealthReply) -> None:
        """Call ``reply`` with the cluster's health within ``CALL_SECONDS_MAX``.

        Concurrent requests share one round, so each peer has at most one call in flight.
        """
        self._replies.append(reply)
        if len(self._replies) > 1:
            return
        view = self._view
        self._reports = {}
        self._unreadable.clear()
        self._clocks.clear()
        self._response_seconds.clear()
        others = view.others
        self._waiting = {view.member_id, *others}
        for member in others:
            on_response = partial(self._on_response, member, view.now())
            self._peers.call(member, _CALL, b"", CALL_SECONDS_MAX, on_response)
        self._report(self._on_own_report)

    def _on_own_report(self, report: HealthReport) -> None:
        self._reports[self._view.member_id] = report
        self._waiting.discard(self._view.member_id)
        if not self._waiting:
            self._conclude()

    def _on_response(self, member: int, sent_at: float, response: bytes | KvError) -> None:
        self._waiting.discard(member)
        now = self._view.now()
        if isinstance(response, KvError):
            if self._view.is_linked(member):
                # An unlinked member's timer already started when its link broke or it was added.
                self._silent_since.setdefault(member, sent_at)
        else:
            try:
                report = self._reports[member] = _decode(response)
            except msgspec.DecodeError as error:
                log.debug("%s sent a malformed health report: %s", self._view.named(member), error)
                self._unreadable.add(member)
            else:
                round_trip = max(0.0, now - sent_at - report.check_seconds)
                self._response_seconds[member] = round(round_trip, 3)
                # The estimate can be off by half the round trip.
                if round_trip <= SLOW_SECONDS:
                    here = self._wall_clock() - round_trip / 2
                    self._clocks[member] = round(report.unix_seconds - here, 3)
        if member in self._reports or member in self._unreadable:
            self._silent_since.pop(member, None)
        if not self._waiting:
            self._conclude()

    def _conclude(self) -> None:
        health = with_findings(self._summarize())
        replies, self._replies = self._replies, []
        for reply in replies:
            reply(health)

    def _summarize(self) -> ClusterHealth:
        view = self._view
        reports = self._reports.values()
        leader = _leader(reports)
        # Measure lag against the leader, or else against the most advanced member.
        ahead = [each for each in reports if each.health.id == leader] or list(reports)
        newest = max([each.health.applied_index or 0 for each in ahead])
        members = view.roster.members
        # This member may lag behind, or be rebuilding its state.
        alarms = max(reports, key=lambda each: each.health.applied_index or 0).alarms
        return ClusterHealth(
            cluster_id=f"{view.identity.cluster_id:x}",
            reporter_id=f"{view.member_id:x}",
            unix_seconds=self._wall_clock(),
            revision=view.machine.store.revision,
            revision_unix_seconds=view.machine.store.time / 1000,
            leader=leader,
            alarms=tuple(
                [alarm_name(each.alarm) for each in alarms if each.memberID not in members]
            ),
            members=tuple(
                [
                    self._member(row, newest, ahead[0].lags.get(f"{row.ID:x}", ()), alarms)
                    for row in sorted(view.roster.listed(), key=_by_name)
                ]
            ),
        )

    def _member(
        self, row: Member, newest: int, lags: tuple[int, ...], alarms: tuple[AlarmMember, ...]
    ) -> MemberHealth:
        """Combine a member's report with the local knowledge about it."""
        now, member = self._view.now(), int(row.ID)
        since = self._known_since.get((member, row.isLearner), now)
        report = self._reports.get(member)
        health = MemberHealth() if report is None else report.health
        is_reachable = report is not None or member in self._unreadable
        lag = lags[-1] if lags else None
        if health.applied_index is not None:
            lag = max(0, newest - health.applied_index)
        silent = None if is_reachable else now - self._silent_since.get(member, since)
        health = msgspec.structs.replace(
            health,
            id=f"{member:x}",
            name=row.name,
            peer_urls=tuple(row.peerURLs),
            client_urls=tuple(row.clientURLs),
            role="replica" if row.isReplica else "learner" if row.isLearner else health.role,
            reachable=is_reachable,
            unreachable_seconds=None if silent is None else round(silent, 1),
            response_seconds=self._response_seconds.get(member),
            lag=lag,
            has_diverged=not is_reachable
            and any(member in each.diverged for each in self._reports.values()),
            alarms=tuple([alarm_name(each.alarm) for each in alarms if each.memberID == member]),
            clock_seconds=0.0 if member == self._view.member_id else self._clocks.get(member),
            learner_seconds=round(now - since, 1) if row.isLearner and not row.isReplica else None,
            series=msgspec.structs.replace(health.series, lag=lags),
        )
        return msgspec.structs.replace(health, problem=member_problem(health))


def with_findings(health: ClusterHealth) -> ClusterHealth:
    """Return a report with the problems and warnings that follow from it."""
    return msgspec.structs.replace(
        health, problems=problems(health), warnings=setup_warnings(health)
    )


def _by_name(member: Member) -> tuple[bool, str, int]:
    return not member.name, member.name, int(member.ID)


def _leader(reports: Iterable[HealthReport]) -> str:
    """Return the ID of the leader with the highest reported term."""
    leaders = [
        (each.health.term or 0, each.health.leader) for each in reports if each.health.leader
    ]
    return max(leaders, default=(0, ""))[1]
