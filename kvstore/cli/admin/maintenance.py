"""The ``kvstore compaction``, ``defrag``, ``move-leader`` and ``downgrade`` commands."""

from __future__ import annotations

import sys
import time

import click

from kvstore.cli.common.consequences import warn_about
from kvstore.cli.common.dry_run import dry_run_option, preview_compaction
from kvstore.cli.common.global_options import FORMS, ClientCommand, ClientGroup, client_command
from kvstore.cli.common.output import duration_text, show_lines
from kvstore.cli.common.param_types import MEMBER_ID, cluster_option, target_client
from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError
from kvstore.types import CompactionRequest, DowngradeAction


@click.command(cls=ClientCommand)
@click.argument("revision", type=int)
@click.option("--physical", is_flag=True, help="Wait until the memory has been freed.")
@dry_run_option
@client_command
def compaction(client: Client, revision: int, *, physical: bool, dry_run: bool) -> None:
    """Discard the key history before a revision.

    Values that are current at REVISION are kept. To see the current revision, run 'kvstore get ""
    --prefix --limit=1 -w json'.
    """
    warn_about(client.transport, CompactionRequest(revision))
    try:
        if dry_run:
            preview_compaction(client, revision)
            return
        response = client.compact(revision, physical=physical)
    except KvError as error:
        if error == ErrorKind.COMPACTED.error():
            error.hint = (
                "that history is already discarded, and shortening a policy's history needs no "
                "second compaction; 'kvstore endpoint status' shows the space in use, and only a "
                "later revision can free more"
            )
        raise
    show_lines(response, f"compacted revision {revision}")


@click.command(cls=ClientCommand, forms=FORMS)
@cluster_option
@client_command
def defrag(client: Client, *, cluster: bool) -> int:
    """Defragment each endpoint (a no-op on kvstore).

    kvstore keeps all data in memory, so there is no file space to reclaim.
    """
    failed = 0
    with target_client(client, cluster=cluster) as all_members:
        for endpoint in all_members.transport.endpoints:
            started = time.monotonic()
            try:
                all_members.defragment(endpoint)
            except KvError as error:
                message = f"error: failed to defragment member[{endpoint.url}]: {error.message}"
                print(message, file=sys.stderr)
                failed = 1
                continue
            took = duration_text(time.monotonic() - started)
            print(f"Finished defragmenting member[{endpoint.url}]. took {took}")
    return failed


@click.command("move-leader", cls=ClientCommand)
@click.argument("target", type=MEMBER_ID)
@client_command
def move_leader(client: Client, target: int) -> None:
    """Transfer leadership to another member.

    TARGET is a member ID in hexadecimal, as shown by 'kvstore member list'.
    """
    with target_client(client, cluster=True) as all_members:
        leader = all_members.leader_endpoint()
        if leader is None:
            raise click.ClickException(
                "no leader responds at the members' client URLs: try again after the election"
            )
        old_leader = all_members.status(leader).leader
        response = all_members.move_leader(target, leader)
    show_lines(response, f"Leadership transferred from {old_leader:x} to {target:x}")


@click.group(cls=ClientGroup)
def downgrade() -> None:
    """Prepare a downgrade to the previous minor version."""


@downgrade.command()
@click.argument("version")
@client_command
def validate(client: Client, version: str) -> None:
    """Check whether a downgrade to VERSION is possible."""
    _downgrade(client, DowngradeAction.VALIDATE, version)


@downgrade.command()
@click.argument("version")
@client_command
def enable(client: Client, version: str) -> None:
    """Start a downgrade to VERSION, such as 3.6.0."""
    _downgrade(client, DowngradeAction.ENABLE, version)


@downgrade.command()
@client_command
def cancel(client: Client) -> None:
    """Cancel a downgrade."""
    _downgrade(client, DowngradeAction.CANCEL, "")


def _downgrade(client: Client, action: DowngradeAction, version: str) -> None:
    response = client.downgrade(action, version)
    message = f"Downgrade {action.name.lower()} success, cluster version {response.version}"
    show_lines(response, message)
