"""``kvstore lease``: grant, revoke, keep-alive, timetolive, list."""

import sys
import time
from functools import partial

import click

from kvstore.cli.common.consequences import warn_about
from kvstore.cli.common.dry_run import dry_run_option, preview_revocation
from kvstore.cli.common.global_options import ClientGroup, TtlType, client_command
from kvstore.cli.common.output import show_lines
from kvstore.cli.common.param_types import LEASE_ID
from kvstore.client import Client, ClusterChangedError
from kvstore.errors import Code, KvError
from kvstore.tools.common.following import StatusReporter
from kvstore.tools.common.retry import print_status
from kvstore.types import LeaseRevokeRequest, ResponseHeader


@click.group(cls=ClientGroup)
def lease() -> None:
    """Manage leases, which make keys expire."""


@lease.command()
@click.argument("ttl", type=TtlType())
@click.option("--id", "lease_id", type=LEASE_ID, default=0, help="ID to use (hexadecimal).")
@client_command
def grant(client: Client, ttl: int, lease_id: int) -> None:
    """Create a lease with a TTL such as 60 (seconds) or 5m."""
    response = client.lease_grant(ttl, lease_id)
    show_lines(response, f"lease {response.ID:016x} granted with TTL({response.TTL}s)")


@lease.command()
@click.argument("lease_id", type=LEASE_ID)
@dry_run_option
@client_command
def revoke(client: Client, lease_id: int, *, dry_run: bool) -> None:
    """Revoke a lease and delete its keys."""
    warn_about(client.transport, LeaseRevokeRequest(lease_id))
    if dry_run:
        preview_revocation(client, lease_id)
        return
    response = client.lease_revoke(lease_id)
    show_lines(response, f"lease {lease_id:016x} revoked")


@lease.command("keep-alive")
@click.argument("lease_id", type=LEASE_ID)
@click.option("--once", is_flag=True, help="Renew once and exit.")
@client_command
def keep_alive(client: Client, lease_id: int, *, once: bool) -> None:
    """Renew a lease until interrupted."""
    renew = partial(client.lease_keep_alive, lease_id)
    status = StatusReporter(client)
    seen = ResponseHeader()
    while True:
        response = renew() if once else status.retry(renew)
        seen = _check_same_cluster(client, seen, response.header or seen, status)
        show_lines(response, f"lease {response.ID:016x} keepalived with TTL({response.TTL})")
        sys.stdout.flush()
        if once:
            return
        # A hung member must not use up the time left to renew through another member.
        transport = client.transport
        transport.timeout_seconds = min(transport.timeout_seconds, max(response.TTL / 2, 1))
        # This leaves time for two more attempts.
        time.sleep(max(response.TTL / 3, 0.5))


def _check_same_cluster(
    client: Client, seen: ResponseHeader, header: ResponseHeader, status: StatusReporter
) -> ResponseHeader:
    """Return the newer header. A restored cluster may still have the lease, but with stale keys.

    Raises:
        ClusterChangedError: The cluster was replaced or restored.
    """
    if seen.cluster_id not in (0, header.cluster_id):
        raise ClusterChangedError(f"ID changed from {seen.cluster_id:x} to {header.cluster_id:x}")
    if header.revision >= seen.revision:
        return header
    try:
        # The member may only be lagging, so confirm it with a linearizable read.
        current = status.retry(lambda: client.get(b"\0", count_only=True)).header or seen
    except KvError as error:
        if error.code is not Code.PERMISSION_DENIED:
            raise
        print_status(
            f"warning: the revision went back to {header.revision}; was the cluster restored?"
        )
        return header
    if current.revision < seen.revision:
        raise ClusterChangedError(f"revision dropped from {seen.revision} to {current.revision}")
    return current


@lease.command()
@click.argument("lease_id", type=LEASE_ID)
@click.option("--keys", is_flag=True, help="Print the attached keys.")
@client_command
def timetolive(client: Client, lease_id: int, *, keys: bool) -> None:
    """Print a lease's remaining time.

    LEASE_ID is hexadecimal, as `lease list` prints it. JSON has decimal IDs; convert one with
    `printf %x ID`.
    """
    response = client.lease_time_to_live(lease_id, keys=keys)
    line = (
        f"lease {response.ID:016x} granted with TTL({response.grantedTTL}s), "
        f"remaining({response.TTL}s)"
    )
    if keys:
        names = " ".join(key.decode(errors="replace") for key in sorted(response.keys))
        line += f", attached keys([{names}])"
    expired = f"lease {lease_id:016x} already expired"
    show_lines(response, expired if response.TTL < 0 else line)


@lease.command("list")
@client_command
def list_(client: Client) -> None:
    """List all leases, soonest expiry first."""
    response = client.lease_list()
    ids = [f"{row.ID:016x}" for row in response.leases]
    show_lines(response, f"found {len(ids)} leases", *ids)
