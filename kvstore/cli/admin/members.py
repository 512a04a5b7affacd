"""The ``kvstore member`` commands."""

import click

from kvstore.changes.permissions import check_root
from kvstore.cli.common.consequences import warn_about
from kvstore.cli.common.dry_run import dry_run_option, preview_member_removal
from kvstore.cli.common.global_options import (
    FORMS,
    ClientGroup,
    DurationType,
    client_command,
    current_options,
)
from kvstore.cli.common.output import show_lines, write_table
from kvstore.cli.common.param_types import resolve_member
from kvstore.client import Client
from kvstore.tools.membership.replace import (
    DEFAULT_WAIT_SECONDS,
    Addition,
    Replacement,
    start_instructions,
)
from kvstore.types import MemberRemoveRequest, ResponseHeader


@click.group(cls=ClientGroup)
def member() -> None:
    """Manage cluster membership."""


@member.command("list", forms=FORMS)
@click.option(
    "--consistency",
    type=click.Choice(["l", "s"]),
    default="s",
    show_default=True,
    help="Read consistency: l for linearizable, s for serializable.",
)
@client_command
def list_(client: Client, consistency: str) -> None:
    """List the members of the cluster.

    The columns are: ID, status, name, peer URLs, client URLs, and is learner. The line of a read
    replica ends with "replica".
    """
    response = client.member_list(linearizable=consistency == "l")
    rows = [
        (
            f"{row.ID:x}",
            "started" if row.name else "unstarted",
            row.name,
            ",".join(row.peerURLs),
            ",".join(row.clientURLs),
            str(row.isLearner).lower(),
            *(["replica"] if row.isReplica else []),
        )
        for row in response.members
    ]
    if current_options().write_out == "table":
        headers = ["ID", "status", "name", "peer addrs", "client addrs", "is learner"]
        if any(row.isReplica for row in response.members):
            rows = [(*row[: len(headers)], str(len(row) > len(headers)).lower()) for row in rows]
            headers.append("is replica")
        write_table(headers, rows)
        return
    show_lines(response, *(", ".join(row) for row in rows))


def _peer_urls(text: str) -> list[str]:
    return [url for url in (part.strip() for part in text.split(",")) if url]


def _cluster(header: ResponseHeader | None) -> str:
    return f"{header.cluster_id:x}" if header is not None else "?"


wait_option = click.option(
    "--wait",
    "wait_seconds",
    type=DurationType(minimum=0),
    default=DEFAULT_WAIT_SECONDS,
    help="How long to wait for the new member to start and catch up.  "
    f"[default: {DEFAULT_WAIT_SECONDS / 60:g}m]",
)


@member.command()
@click.argument("name")
@click.option("--peer-urls", required=True, help="Peer URLs of the new member.")
@click.option("--learner", is_flag=True, help="Add it as a non-voting learner.")
@click.option("--promote", is_flag=True, help="Add it as a learner, and promote it when ready.")
@click.option("--replica", is_flag=True, help="Add it as a read replica, which never votes.")
@click.option("--force", is_flag=True, help="Add a second voter, which stops writes until it runs.")
@wait_option
@client_command
def add(
    client: Client,
    name: str,
    peer_urls: str,
    *,
    learner: bool,
    promote: bool,
    replica: bool,
    force: bool,
    wait_seconds: float,
) -> None:
    """Add a member, and print the command that starts it.

    With --promote, the command waits until the new member can vote. If it is interrupted, run it
    again.
    """
    if replica and (learner or promote):
        raise click.UsageError("--replica cannot be combined with --learner or --promote")
    if promote:
        Addition(client, name, _peer_urls(peer_urls), wait_seconds, on_progress=click.echo).run()
        return
    if not (learner or replica or force):
        _check_not_second_voter(client, _peer_urls(peer_urls))
    response = client.member_add(_peer_urls(peer_urls), learner=learner, replica=replica)
    assert response.member is not None, "the response names the new member"
    show_lines(
        response,
        f"Member {response.member.ID:x} added to cluster {_cluster(response.header)}\n",
        start_instructions(name, response.member, response.members),
    )


def _check_not_second_voter(client: Client, urls: list[str]) -> None:
    """Reject an addition that only the new member's vote could undo."""
    members = client.member_list(linearizable=True).members
    # The cluster rejects a URL that is in use, with a more exact error.
    is_used = any(url in row.peerURLs for row in members for url in urls)
    if sum(not row.isLearner for row in members) == 1 and not is_used:
        raise click.UsageError(
            "the cluster has one voter, so adding a second stops all writes until it runs, and a "
            "wrong peer URL could not be corrected. Use --promote to add it as a learner that "
            "votes once it has caught up, or --learner; to add a voter anyway, use --force"
        )


@member.command()
@click.argument("member", metavar="NAME|MEMBER_ID")
@dry_run_option
@client_command
def remove(client: Client, member: str, *, dry_run: bool) -> None:
    """Remove a member permanently.

    The member's process exits, and its ID is never reused.
    """
    member_id = resolve_member(client, member)
    warn_about(client.transport, MemberRemoveRequest(member_id))
    if dry_run:
        preview_member_removal(client, member_id)
        return
    response = client.member_remove(member_id)
    show_lines(response, f"Member {member_id:x} removed from cluster {_cluster(response.header)}")


@member.command()
@click.argument("member", metavar="NAME|MEMBER_ID")
@click.option("--peer-urls", required=True, help="New peer URLs of the member.")
@client_command
def update(client: Client, member: str, peer_urls: str) -> None:
    """Update a member's peer URLs."""
    member_id = resolve_member(client, member)
    response = client.member_update(member_id, _peer_urls(peer_urls))
    show_lines(response, f"Member {member_id:x} updated in cluster {_cluster(response.header)}")


@member.command()
@click.argument("member", metavar="NAME|MEMBER_ID")
@client_command
def promote(client: Client, member: str) -> None:
    """Promote a learner to a voting member.

    The learner must have caught up with the leader. A read replica cannot be promoted.
    """
    member_id = resolve_member(client, member)
    response = client.member_promote(member_id)
    show_lines(response, f"Member {member_id:x} promoted in cluster {_cluster(response.header)}")


@member.command()
@click.argument("member", metavar="NAME|MEMBER_ID")
@click.option("--peer-urls", help="Peer URLs of the new member. [default: the old member's]")
@click.option("--replica", is_flag=True, help="Resume replacing a replica that is already removed.")
@wait_option
@dry_run_option
@client_command
def replace(
    client: Client,
    member: str,
    peer_urls: str | None,
    wait_seconds: float,
    *,
    replica: bool,
    dry_run: bool,
) -> None:
    """Replace a member that has lost its data or its machine.

    Removes the old member, adds a learner with the same peer URLs (or --peer-urls), prints the
    command that starts it, waits for it to catch up, and promotes it. If the command is
    interrupted, run it again to resume. Once the old member has been removed, --peer-urls is needed
    to identify the replacement. A read replica is replaced by a replica, which is not promoted.
    """
    urls = _peer_urls(peer_urls) if peer_urls else []
    replacement = Replacement(
        client, member, urls, wait_seconds, on_progress=click.echo, is_replica=replica
    )
    if dry_run:
        check_root(client)
        replacement.preview()
    else:
        replacement.run()
