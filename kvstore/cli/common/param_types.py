"""Argument types and options shared by the client commands."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

import click

from kvstore.client import Client, prefix_end
from kvstore.errors import KvstoreError
from kvstore.types import OPEN_END


def with_options[F: Callable[..., Any]](command: F, options: Sequence[Callable[[F], F]]) -> F:
    """Add options to a command, in the order in which its help should list them."""
    for option in reversed(options):
        command = option(command)
    return command


def option_group[F: Callable[..., Any]](*options: Callable[[Any], Any]) -> Callable[[F], F]:
    """Combine options into one decorator."""
    return lambda command: with_options(command, options)


class LeaseId(click.ParamType[int]):
    """A lease ID in hexadecimal, as commands print it."""

    name = "lease"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Parse an ID.

        Raises:
            KvstoreError: The ID fits into an int64 only as a decimal number. This is not a usage
                error, so that it exits with 1, like every other ID that is out of range.
        """
        if isinstance(value, int):
            return value
        try:
            lease_id = int(value, 16)
        except ValueError:
            message = f"{value!r} is not a valid lease ID: expected a hexadecimal number"
            self.fail(message, param, ctx)
        if value.isdecimal() and int(value) < 2**63 <= lease_id:
            raise KvstoreError(
                f"lease ID {value} is decimal, as in JSON, but commands expect hexadecimal; "
                f"use {int(value):016x}"
            )
        return lease_id


LEASE_ID: Final = LeaseId()

reveal_option: Final = click.option(
    "--reveal", is_flag=True, help="Include the values that a policy marks as secret."
)
cluster_option: Final = click.option(
    "--cluster", is_flag=True, help="Use the endpoints of all members in the cluster."
)
range_options: Final = option_group(
    click.option("--from-key", is_flag=True, help="Select all keys from KEY onward."),
    click.option("--prefix", is_flag=True, help="Select all keys that begin with KEY."),
)


@contextlib.contextmanager
def target_client(client: Client, *, cluster: bool) -> Iterator[Client]:
    """Yield a client for the given endpoints, or for all members with ``cluster``.

    Raises:
        click.ClickException: No member has a client URL.
    """
    if not cluster:
        yield client
        return
    urls = [*member.clientURLs for member in client.member_list().members]
    if not urls:
        raise click.ClickException("no member has published its client URLs yet")
    with client.clone(urls) as all_members:
        try:
            yield all_members
        finally:
            _explain_unresolved(all_members)


def _explain_unresolved(all_members: Client) -> None:
    hosts = dict.fromkeys(it.host for it in all_members.transport.endpoints if it.is_unresolved)
    if hosts:
        click.echo(
            "hint: --cluster uses the addresses that the members advertise, and these do not "
            f"resolve on this machine: {', '.join(hosts)}. They may resolve only inside the "
            "cluster's network, as with Compose or Kubernetes. Run the command there, or omit "
            "--cluster and list reachable addresses in --endpoints",
            err=True,
        )


def key_range(
    key: str, range_end: str | None, *, prefix: bool, from_key: bool
) -> tuple[bytes, bytes]:
    """Return the ``key`` and ``range_end`` of a request.

    Raises:
        click.UsageError: The end of the range is specified more than once.
    """
    if (range_end is not None) + prefix + from_key > 1:
        raise click.UsageError("RANGE_END, --prefix and --from-key are mutually exclusive")
    start = encoded(key)
    if prefix:
        return start or b"\0", prefix_end(start)
    if from_key:
        return start or b"\0", OPEN_END
    return start, encoded(range_end or "")


def encoded(text: str) -> bytes:
    """Return an argument's original bytes, even if they are not UTF-8."""
    return text.encode("utf-8", "surrogateescape")


def resolve_member(client: Client, member: str) -> int:
    """Resolve a name or an ID. Names come first, because one such as db1 is also hexadecimal."""
    # An unstarted member has no name, and an unset shell variable must not select it.
    matches = [row.ID for row in client.member_list().members if member and row.name == member]
    if len(matches) > 1:
        raise click.UsageError(
            f"several members are named {member!r}: use an ID from 'kvstore member list'"
        )
    try:
        return matches[0] if matches else int(member, 16)
    except ValueError:
        raise click.UsageError(
            f"no member is named {member!r}: use a name or an ID from 'kvstore member list'"
        ) from None
