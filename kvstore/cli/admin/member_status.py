"""The table that ``kvstore status`` shows at a terminal."""

from kvstore.cli.admin.top import HEADS, row
from kvstore.cli.common.output import counted, write_table
from kvstore.health.models import ClusterHealth, MemberHealth


def show_members(health: ClusterHealth) -> int:
    """Print every member by name, and return 1 if one is down."""
    write_table(("member", "role", "version", "size", "up", "address"), map(_row, health.members))
    if health.problems:
        print(f"{counted(len(health.problems), 'problem')}: run 'kvstore doctor'")
    return 0 if all(member.reachable for member in health.members) else 1


def _row(member: MemberHealth) -> list[str]:
    cells = dict(zip(HEADS, row(member), strict=True))
    address = next(iter(member.client_urls), "")
    return [cells["member"], cells["role"], member.version, cells["size"], cells["up"], address]
