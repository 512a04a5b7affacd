"""Previews for ``--dry-run``, which show what a command would delete without changing anything.

A preview fails with the same error as the real command whenever that error is predictable.
"""

from collections.abc import Iterable, Sequence
from typing import Final

import click

from kvstore.cli.common.escaping import escape_bytes, escape_text, write_lines
from kvstore.cli.common.output import counted, show
from kvstore.client.lowlevel import run
from kvstore.errors import ErrorKind
lazy from kvstore.changes.consequences import Reader, summary_of
lazy from kvstore.changes.permissions import (
    DENIED,
    check_deletable,
    check_root,
    check_writable,
    describe_range,
)
lazy from kvstore.changes.policies import Policies
lazy from kvstore.cli.common.consequences import warn_about
lazy from kvstore.client import Client, KvError, Store
lazy from kvstore.types import (
    AuthRoleDeleteRequest,
    AuthRoleRevokePermissionRequest,
    AuthUserDeleteRequest,
    AuthUserRevokeRoleRequest,
    DeleteRangeRequest,
    Member,
    RangeResponse,
    Record,
    TokenRevokeRequest,
)

KEYS_LISTED_MAX: Final = 1000

dry_run_option: Final = click.option(
    "--dry-run", is_flag=True, help="Show what would happen, but do nothing."
)


def check_message(client: Client, keys: Sequence[bytes], message: str) -> None:
    """Fail as a write to these keys would if a policy requires a rollout or a message."""
    if keys:
        policies = run(Policies.for_keys(client.transport.invoke, keys))
        policies.check_direct(keys)
        policies.check_message(keys, message)


def preview_deletion(client: Client, request: DeleteRangeRequest, reason: str = "") -> None:
    """Print which keys ``del`` would delete, given the ``reason`` from ``--message``."""
    run(check_deletable(client.transport.invoke, [request]))
    try:
        response = client.get(request.key, request.range_end, limit=KEYS_LISTED_MAX, keys_only=True)
    except KvError as error:
        if error != DENIED:
            raise
        # A user may have permission to delete keys but not to read them.
        keys = describe_range(request.key, request.range_end)
        message = f"would delete {keys}; this user may not check whether any exist"
        show(RangeResponse(), lambda: write_lines(message))
        return
    names = [pair.key for pair in response.kvs]
    check_message(client, names, reason)
    message = f"would delete {counted(response.count, 'key')}"
    show(response, lambda: write_lines(message, *_listed(names, response.count)))


def preview_revocation(client: Client, lease_id: int) -> None:
    """Print which keys ``lease revoke`` would delete."""
    response = client.lease_time_to_live(lease_id, keys=True)
    if response.TTL < 0:
        raise ErrorKind.LEASE_NOT_FOUND.error()
    run(check_writable(client.transport.invoke, response.keys))
    count = len(response.keys)
    message = f"would revoke lease {lease_id:016x}, and delete {counted(count, 'key')}"
    show(response, lambda: write_lines(message, *_listed(sorted(response.keys), count)))


def preview_compaction(client: Client, revision: int) -> None:
    """Print which revisions ``compaction`` would discard."""
    check_root(client)
    revisions = Store(client.transport).revisions()
    if revision > revisions.current.revision:
        raise ErrorKind.FUTURE_REVISION.error()
    if revision <= revisions.oldest.revision:
        if revisions.oldest.revision > 1:
            raise ErrorKind.COMPACTED.error()
        write_lines("would discard nothing")
        return
    write_lines(
        f"would discard the history of revisions {revisions.oldest.revision} to {revision - 1}",
        f"would keep the values at revision {revision}, and all later changes",
    )


def review_access_change(client: Client, request: Record, *, dry_run: bool) -> None:
    """Warn about a change to a user, role, token or issuer. A dry run prints whom it concerns."""
    warn_about(client.transport, request)
    if not dry_run:
        return
    if not isinstance(request, TokenRevokeRequest):
        # The summary finds a token only if the caller may revoke it.
        check_root(client)
    lines = run(summary_of(Reader.of(client.transport), request))
    response: Record
    match request:
        case AuthUserDeleteRequest(name) | AuthUserRevokeRoleRequest(name):
            response = client.user_get(name)
        case AuthRoleDeleteRequest(role) | AuthRoleRevokePermissionRequest(role):
            response = client.role_get(role)
        case _:
            write_lines(*lines)
            return
    show(response, lambda: write_lines(*lines))


def preview_member_removal(client: Client, member_id: int) -> None:
    """Print which member would be removed, and the resulting quorum."""
    check_root(client)
    response = client.member_list(linearizable=True)
    member = next((row for row in response.members if member_id == row.ID), None)
    if member is None:
        raise ErrorKind.MEMBER_NOT_FOUND.error()
    voters = [row for row in response.members if not row.isLearner and row is not member]
    if not voters:
        raise ErrorKind.MEMBER_NOT_ENOUGH_STARTED.error()
    show(response, lambda: write_lines(*_removal(member, len(voters))))


def _removal(member: Member, voters: int) -> Iterable[str]:
    name = escape_text(member.name) if member.name else "which was never started"
    urls = ",".join(member.peerURLs)
    yield f"would remove member {member.ID:x} ({name}), with the peer URLs {urls}"
    yield (
        f"{counted(voters, 'voting member')} would remain, "
        f"of which {voters // 2 + 1} must be running for the cluster to work"
    )


def _listed(keys: list[bytes], count: int) -> Iterable[str]:
    yield from map(escape_bytes, keys[:KEYS_LISTED_MAX])
    if count > KEYS_LISTED_MAX:
        yield f"… and {count - KEYS_LISTED_MAX:,} more"
