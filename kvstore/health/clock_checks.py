"""Checks of the members' clocks and of the client's, against the time that most members have."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore.health.models import (
    Certificate,
    ClientCertificate,
    ClientView,
    ClusterHealth,
    MemberHealth,
    Problem,
    warning,
)
from kvstore.util.durations import format_duration

CLOCK_SECONDS: Final = 1.0
_RUNBOOK: Final = "docs/runbooks/members.md#kvstoreclockdiffers"


class _Clocks(NamedTuple):
    """A comparison of all clocks.

    Attributes:
        reference: A member that has the majority's time.
        errors: How far each member that disagrees with the reference is ahead of it, by name.
        from_client: How far the members are ahead of the client, by every measurement.
    """

    reference: str
    errors: Mapping[str, float]
    from_client: Sequence[float]


def check_clocks(cluster: ClusterHealth, client: ClientView | None) -> Iterator[Problem]:
    """Report each clock that differs from the majority's."""
    clocks = _compare(cluster, client)
    for name, seconds in clocks.errors.items():
        yield warning(
            id="clocks-differ",
            member=name,
            title=f"The clock of {name} is {_difference(seconds)} that of {clocks.reference}",
            advice="Synchronize all machines with the same NTP servers. Revision times, signed "
            "tokens and certificates depend on the clock; leases do not.",
            command="timedatectl",
            runbook=_RUNBOOK,
        )
    # A slow response also looks like a difference, so any agreement clears the client's clock.
    if not _agree(closest := min(clocks.from_client, key=abs, default=0.0), 0.0):
        yield warning(
            id="own-clock-differs",
            title=f"This machine's clock is {_difference(-closest)} the members' clocks",
            advice="Synchronize it with the same NTP servers as the members. Reads by time, "
            "certificates and signed tokens depend on it.",
            command="timedatectl",
            runbook=_RUNBOOK,
        )


def with_corrected_expiries(cluster: ClusterHealth, client: ClientView | None) -> ClusterHealth:
    """Return the report with every certificate's remaining lifetime by the majority's clock.

    Each member measures lifetimes by its own clock, so one that is ahead reports valid
    certificates as expired.
    """
    errors = _compare(cluster, client).errors
    members = [_corrected(each, errors.get(each.display_name, 0.0)) for each in cluster.members]
    return replace(cluster, members=tuple(members))


def _corrected(member: MemberHealth, ahead_seconds: float) -> MemberHealth:
    def extended[Expiring: (Certificate, ClientCertificate)](
        items: Sequence[Expiring],
    ) -> tuple[Expiring, ...]:
        return tuple([replace(it, seconds_left=it.seconds_left + ahead_seconds) for it in items])

    return replace(
        member,
        certificates=extended(member.certificates),
        client_certificates=extended(member.client_certificates),
    )


def _compare(cluster: ClusterHealth, client: ClientView | None) -> _Clocks:
    """Find the time that most members have. The client's own clock breaks a tie.

    A wrong clock can make a member reject its peers' certificates. They cannot measure it then, so
    the client's measurement is used.
    """
    measured = {
        each.member: each.clock_seconds
        for each in (client.endpoints if client else ())
        if each.clock_seconds is not None and each.cluster_id in ("", cluster.cluster_id)
    }
    # All offsets are relative to the reporting member.
    offsets = {
        each.display_name: each.clock_seconds
        for each in cluster.members
        if each.reachable and each.clock_seconds is not None
    }
    own = next((offsets[name] - measured[name] for name in measured if name in offsets), None)
    if own is not None:
        offsets = {name: own + seconds for name, seconds in measured.items()} | offsets
    if not offsets:
        return _Clocks("", {}, ())

    def support(name: str) -> tuple[int, bool, bool]:
        agreeing = sum(_agree(offsets[name], other) for other in offsets.values())
        return agreeing, own is not None and _agree(offsets[name], own), name == cluster.reporter

    reference = max(offsets, key=support)
    errors = {
        name: seconds - offsets[reference]
        for name, seconds in offsets.items()
        if not _agree(seconds, offsets[reference])
    }
    from_client = [*measured.values(), *(it - own for it in offsets.values() if own is not None)]
    return _Clocks(reference, errors, from_client)


def _agree(seconds: float, other: float) -> bool:
    return abs(seconds - other) <= CLOCK_SECONDS


def _difference(seconds: float) -> str:
    amount = format_duration(abs(seconds))
    return f"{amount} {'ahead of' if seconds > 0 else 'behind'}"
