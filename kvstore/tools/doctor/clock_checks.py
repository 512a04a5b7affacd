"""Checks of the members' clocks and of the client's, against the time that most members have."""

from collections.abc import Iterator
from typing import Final

from kvstore.tools.doctor.formatting import HOUR, format_duration, took
from kvstore.tools.doctor.models import ClientView, ClusterHealth, Problem, warning

CLOCK_SECONDS: Final = 1.0
_RUNBOOK: Final = "docs/operations/machines.md#clocks"


def check_clocks(cluster: ClusterHealth, client: ClientView | None) -> Iterator[Problem]:
    """Report each clock that differs from the majority's.

    A wrong clock can make a member reject its peers' certificates. They cannot measure it then, so
    the client's measurement is used. The client's own clock breaks a tie.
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
        return

    def support(name: str) -> tuple[int, bool, bool]:
        agreeing = sum(_agree(offsets[name], other) for other in offsets.values())
        return agreeing, own is not None and _agree(offsets[name], own), name == cluster.reporter

    reference = max(offsets, key=support)
    for name, seconds in offsets.items():
        if not _agree(seconds, offsets[reference]):
            yield warning(
                id="clocks-differ",
                member=name,
                title=f"The clock of {name} is {_difference(seconds - offsets[reference])} that of "
                f"{reference}",
                advice="Synchronize all machines with the same NTP servers. Revision times, signed "
                "tokens and certificates depend on the clock; leases do not.",
                command="timedatectl",
                runbook=_RUNBOOK,
            )
    # A slow response also looks like a difference, so any agreement clears the client's clock.
    differences = [*measured.values(), *(it - own for it in offsets.values() if own is not None)]
    if differences and not _agree(closest := min(differences, key=abs), 0.0):
        yield warning(
            id="own-clock-differs",
            title=f"This machine's clock is {_difference(-closest)} the members' clocks",
            advice="Synchronize it with the same NTP servers as the members. Reads by time, "
            "certificates and signed tokens depend on it.",
            command="timedatectl",
            runbook=_RUNBOOK,
        )


def _agree(seconds: float, other: float) -> bool:
    return abs(seconds - other) <= CLOCK_SECONDS


def _difference(seconds: float) -> str:
    amount = took(abs(seconds)) if abs(seconds) < HOUR else format_duration(abs(seconds))
    return f"{amount} {'ahead of' if seconds > 0 else 'behind'}"
