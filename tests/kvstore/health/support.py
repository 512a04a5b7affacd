"""Sample health reports for doctor's checks."""

from typing import Any

import msgspec

from kvstore.health.cluster_checks import problems
from kvstore.health.models import (
    Certificate,
    ClientView,
    ClusterHealth,
    ConnectionFailure,
    MemberHealth,
)

DAY = 86400
GIB = 1 << 30


def a_member(number: int, **fields: Any) -> MemberHealth:
    """Return a healthy member."""
    result: dict[str, Any] = {
        "id": f"{number:x}",
        "name": f"n{number}",
        "role": "leader" if number == 1 else "follower",
        "reachable": True,
        "version": "0.1.0",
        "leader": "1",
        "lag": 0,
        "db_size_bytes": 100 << 20,
        "db_quota_bytes": 2 * GIB,
        "disk_free_bytes": 50 * GIB,
        "sync_seconds": 0.002,
        "sync_p99_seconds": 0.01,
        "syncs": 1000,
        "certificates": (Certificate(port="client", flag="--cert-file", seconds_left=90 * DAY),),
        "backup_age_seconds": 1800.0,
        "clock_seconds": 0.01,
        "up_seconds": 10.0 * DAY,
    }
    return MemberHealth(**(result | fields))


def a_cluster(
    *changed: MemberHealth, count: int = 3, all_miss: bool = True, **fields: Any
) -> ClusterHealth:
    """Return a cluster that is healthy except for the given members. With ``all_miss``, no member
    is connected to one that is down.
    """
    members = {number: a_member(number) for number in range(1, count + 1)}
    members |= {int(member.id, 16): member for member in changed}
    silent = tuple(member.id for member in members.values() if not member.reachable)
    if all_miss and silent:
        members = {
            number: msgspec.structs.replace(member, not_linked=silent)
            for number, member in members.items()
        }
    result: dict[str, Any] = {"reporter_id": "1", "leader": "1", "revision": 42}
    return ClusterHealth(members=tuple(members.values()), **(result | fields))


def down(number: int, **fields: Any) -> MemberHealth:
    fields.setdefault("unreachable_seconds", 30.0)
    return MemberHealth(id=f"{number:x}", name=f"n{number}", **fields)


def reported(
    cluster: ClusterHealth, client: ClientView | None = None
) -> list[tuple[str, str, str]]:
    return [(each.id, each.severity, each.member) for each in problems(cluster, client)]


def failing(error: str) -> MemberHealth:
    """Return n1, whose connection with n3 fails."""
    failure = ConnectionFailure(peer="3", error=error)
    return a_member(1, not_linked=("3",), connection_errors=(failure,))


BAD_CERTIFICATE = "the other side's certificate is refused: certificate has expired"
