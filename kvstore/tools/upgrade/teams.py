"""The check of the teams that an earlier release created."""

from collections.abc import Iterator

from kvstore.tools.teams import is_upgraded, role_of
from kvstore.tools.upgrade.cluster import Cluster
from kvstore.tools.upgrade.findings import Affected, Result
from kvstore.types.teams import team_prefixes
from kvstore.util.quoting import command, escape_text


def teams_without_limits(cluster: Cluster) -> Iterator[Result]:
    """Find the teams that lack this release's limits and grants."""
    client = cluster.client
    for role in client.role_list().roles:
        name = role.removeprefix(role_of(""))
        is_team = name != role and f"{name}." in team_prefixes(client.role_get(role).perm)
        if is_team and not is_upgraded(client, name):
            yield Affected(
                escape_text(name),
                f"Team {escape_text(name)} lacks its new limits and grants, so it can fill the "
                "store, and may be unable to define its services or to look up others.",
                "Add them",
                f"kvstore team add {command(name)} --upgrade",
            )
