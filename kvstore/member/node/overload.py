"""Measures a member's overload, logs its sources, and reports unread renewals to the leader.

A lease must not expire because its renewal waits in a member's intake. So each overloaded member
reports at every tick how far it has read. The report follows the renewals that it has forwarded on
the same link, and the leader expires no lease that was due later. A member that falls silent keeps
its last report in effect, because it may be busier still.

A client that gives up on a waiting connection and dials again has waited for longer than any
connection shows. While that keeps happening, a member reports the time since it began.

A frozen member reports nothing, although its clients wait too. The leader notices its silence.
"""

import logging
from collections import Counter
from ipaddress import ip_network
from math import inf
from typing import Final

import msgspec

from kvstore.errors import KvError
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers
from kvstore.shared.http.intake import OVERLOAD_SECONDS, Intake, Priority
from kvstore.store.lease.horizon import OVERLOAD_SECONDS_MAX
from raft.types import NO_NODE

log = logging.getLogger("kvstore.server")

MARGIN_SECONDS: Final = 1.0
"""Added to a reported delay, for the time that the report and the renewals before it travel."""
DELAY_SECONDS: Final = 1.0
"""From this delay on, a member's clients may time out, and lose more time on their way back."""
CALM_SECONDS: Final = 2.0
"""A member keeps reporting for this long after its overload, which often returns."""
REDIAL_SECONDS: Final = 5.0
"""A client that gave up on a connection has tried the other members, and is back, in this time."""
WARNING_SECONDS: Final = 10.0
"""The minimum interval between warnings, each of which covers the time since the last."""
WARNING_DELAY_SECONDS: Final = 0.5
SOURCES_LOGGED: Final = 3
_REPORT: Final = "lease.unread"

_encode = msgspec.msgpack.Encoder().encode
_decode_report = msgspec.msgpack.Decoder(tuple[int, float | None]).decode


class Overload:
    """Follows the intake of this member and, on the leader, of the others.

    Args:
        silent_seconds: The election timeout. A follower that is silent for this long is frozen.

    Attributes:
        delayed_at: When this member, as the leader, last saw a member frozen or ``DELAY_SECONDS``
            behind its clients.
        seconds_total: The time during which this member was overloaded.
    """

    def __init__(
        self, view: NodeStatus, peers: Peers, intake: Intake, silent_seconds: float
    ) -> None:
        self.intake = intake
        self._view = view
        self._peers = peers
        self._reports: dict[int, tuple[float, float]] = {}
        """When each overloaded member last reported, and its delay then."""
        self._silent_seconds = silent_seconds
        self._heard: dict[int, tuple[int, float]] = {}
        """The bytes that the leader has received from each linked member, and since when."""
        self.delayed_at = -inf
        self._calm_at = -inf
        self._redialing_since = inf
        """When the first of the clients that still dial again began to wait."""
        self._is_reported = False
        """Whether the leader may hold a report of this member."""
        self._last_tick = inf
        self._next_warning = 0.0
        self.seconds_total = 0.0
        view.on_tick(self._tick)
        view.on_role(lambda _: self._reports.clear())
        peers.serve(_REPORT, self._on_report)

    @property
    def read_until(self) -> float:
        """The time up to which all members have passed on their renewals; infinite if all have."""
        times = [at - delay - MARGIN_SECONDS for at, delay in self._reports.values()]
        return min(times, default=inf)

    def _tick(self, now: float) -> None:
        delay = self.intake.delay_seconds(now)
        if delay >= OVERLOAD_SECONDS:
            self.seconds_total += max(0.0, now - self._last_tick)
            self._calm_at = now + CALM_SECONDS
        self._last_tick = now
        is_overloaded = now < self._calm_at
        is_redialing = is_overloaded and now < self.intake.given_up_at + REDIAL_SECONDS
        self._redialing_since = min(self._redialing_since, now - delay) if is_redialing else inf
        if is_overloaded or self._is_reported:
            self._report(max(delay, now - self._redialing_since) if is_overloaded else None, now)
        view = self._view
        for member, (at, _) in list(self._reports.items()):
            is_gone = member != view.member_id and not view.is_linked(member)
            if is_gone or now - at > OVERLOAD_SECONDS_MAX:
                del self._reports[member]
        if (
            self._has_frozen_follower(now)
            or self.read_until + MARGIN_SECONDS <= now - DELAY_SECONDS
        ):
            self.delayed_at = now
        if not is_overloaded:
            self.intake.forget_served()
        elif delay >= WARNING_DELAY_SECONDS and now >= self._next_warning:
            self._next_warning = now + WARNING_SECONDS
            self._warn(delay)

    def _has_frozen_follower(self, now: float) -> bool:
        """Return whether a linked member has recently stopped responding to this leader."""
        view, earlier = self._view, self._heard
        self._heard = {}
        for member in filter(view.is_linked, view.others) if view.leads else ():
            received = self._peers.received_bytes_total.get(member, 0)
            is_silent = member in earlier and earlier[member][0] == received
            self._heard[member] = earlier[member] if is_silent else (received, now)
        silences = (now - since for _, since in self._heard.values())
        return any(self._silent_seconds <= each <= OVERLOAD_SECONDS_MAX for each in silences)

    def _report(self, delay: float | None, now: float) -> None:
        """Send the leader this member's delay, or None once the overload is over."""
        view = self._view
        self._is_reported = delay is not None or view.leader == NO_NODE
        if view.leads:
            self._record(view.member_id, delay, now)
        elif view.leader != NO_NODE:
            body = _encode((view.member_id, delay))
            self._peers.call(view.leader, _REPORT, body, view.timeout_seconds, self._on_response)

    def _on_response(self, response: object) -> None:
        # After a failure, report again.
        if isinstance(response, KvError):
            self._is_reported = True

    def _on_report(self, body: bytes, reply: CallReply) -> None:
        member, delay = _decode_report(body)
        self._record(member, delay, self._view.now())
        reply(b"")

    def _record(self, member: int, delay: float | None, now: float) -> None:
        if delay is None:
            self._reports.pop(member, None)
        else:
            self._reports[member] = (now, delay)

    def _warn(self, delay: float) -> None:
        intake = self.intake
        log.warning(
            "overloaded: clients have waited for %.1f s (%d renewals, %d calls, %d new "
            "connections); %s",
            delay,
            intake.waiting(Priority.RENEWAL),
            intake.waiting(Priority.CALL),
            intake.waiting(Priority.HANDSHAKE) + intake.waiting(Priority.OPEN),
            describe_sources(intake.addresses),
        )
        intake.forget_served()


def describe_sources(addresses: Counter[str]) -> str:
    """Name the addresses and networks that caused the most work."""
    networks = Counter[str]()
    for address, count in addresses.items():
        networks[_network(address)] += count
    total = addresses.total()

    def largest(counts: Counter[str]) -> str:
        top = counts.most_common(SOURCES_LOGGED)
        return ", ".join(f"{name or 'a Unix socket'} ({count / total:.0%})" for name, count in top)

    noun = "address" if len(addresses) == 1 else "addresses"
    return (
        f"{len(addresses)} {noun} waited, most often {largest(addresses)}; "
        f"by network {largest(networks)}"
    )


def _network(address: str) -> str:
    if ":" in address:
        return str(ip_network(f"{address.partition('%')[0]}/64", strict=False))
    # Parsing thousands of addresses would stall the loop.
    return f"{address.rpartition('.')[0]}.0/24" if "." in address else address
