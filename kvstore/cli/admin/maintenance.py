"""``kvstore compaction``, ``defrag``, ``repair-times``, ``move-leader`` and ``downgrade``."""

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Final

import click

from kvstore.cli.common.consequences import warn_about
from kvstore.cli.common.dry_run import dry_run_option, preview_compaction
from kvstore.cli.common.global_options import FORMS, ClientCommand, ClientGroup, client_command
from kvstore.cli.common.output import show_lines
from kvstore.cli.common.param_types import cluster_option, resolve_member, target_client
from kvstore.client import Client
from kvstore.client.lowlevel import is_unknown_call
from kvstore.errors import ErrorKind, KvError
from kvstore.shared.timestamps import format_utc
from kvstore.types import CompactionRequest, DowngradeAction
from kvstore.util.durations import format_duration

BEHIND_SECONDS_MAX: Final = 60.0
"""The members' clocks are not trusted if they are further behind this machine's."""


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
            took = format_duration(time.monotonic() - started, exact=True)
            print(f"Finished defragmenting member[{endpoint.url}]. took {took}")
    return failed


@click.command("repair-times", cls=ClientCommand)
@dry_run_option
@client_command
def repair_times(client: Client, *, dry_run: bool) -> None:
    """Correct revision times that are in the future.

    They get the members' current time, which cannot be undone. Check the members' clocks first: if
    they are behind, retained history expires early.
    """
    with requiring_kvstore():
        response = client.repair_times(dry_run=True)
    behind = datetime.now(UTC).timestamp() - response.time / 1000
    if response.ahead_ms and behind > BEHIND_SECONDS_MAX:
        raise click.ClickException(
            f"the members' clocks are {format_duration(behind)} behind this machine's, so a repair "
            "could make retained history expire early; correct the clocks first"
        )
    if response.ahead_ms and not dry_run:
        response = client.repair_times()
    if not response.ahead_ms:
        show_lines(response, "No revision is dated in the future")
        return
    now = format_utc(response.time / 1000)
    show_lines(
        response,
        f"{'Would set' if dry_run else 'Set'} revision times that were up to "
        f"{format_duration(response.ahead_ms / 1000)} ahead to {now}",
    )


@contextmanager
def requiring_kvstore() -> Iterator[None]:
    """Explain the failure of a call that etcd lacks."""
    try:
        yield
    except KvError as error:
        if not is_unknown_call(error):
            raise
        raise click.ClickException(
            "the server does not support this command; select a current kvstore member with "
            "--endpoints"
        ) from error


@click.command("move-leader", cls=ClientCommand)
@click.argument("member", metavar="NAME|MEMBER_ID")
@client_command
def move_leader(client: Client, member: str) -> None:
    """Transfer leadership to another member.

    'kvstore member list' shows the members' names and IDs.
    """
    target = resolve_member(client, member)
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
