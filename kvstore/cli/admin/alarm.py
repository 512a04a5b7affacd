"""The ``kvstore alarm`` commands."""

import click

from kvstore.changes.permissions import check_root
from kvstore.cli.common.consequences import warn_about
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import show_lines
from kvstore.client import Client
from kvstore.types import AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType


@click.group(cls=ClientGroup)
def alarm() -> None:
    """List and clear alarms, such as NOSPACE."""


@alarm.command("list")
@client_command
def list_(client: Client) -> None:
    """List the active alarms, one per line."""
    _write(client.alarm_list())


@alarm.command()
@dry_run_option
@client_command
def disarm(client: Client, *, dry_run: bool) -> None:
    """Clear all active alarms.

    Fix the cause first: a member that is still out of space raises its alarm again.
    """
    listed = client.alarm_list()
    for raised in listed.alarms:
        request = AlarmRequest(AlarmAction.DEACTIVATE, raised.memberID, raised.alarm)
        warn_about(client.transport, request)
    if dry_run:
        if listed.alarms:
            check_root(client)
        _write(listed, "would clear ")
        return
    cleared = AlarmResponse(listed.header)
    for raised in listed.alarms:
        response = client.alarm_disarm(raised)
        cleared.header = response.header
        cleared.alarms += response.alarms
    _write(cleared)


def _write(response: AlarmResponse, prefix: str = "") -> None:
    # Print IDs in hexadecimal, to match `member list`.
    lines = [
        f"{prefix}memberID:{raised.memberID:x} alarm:{alarm_name(raised)}"
        for raised in response.alarms
    ]
    show_lines(response, *lines)


def alarm_name(raised: AlarmMember) -> str:
    """Return the alarm's name, or its number if this version does not know it."""
    try:
        return AlarmType(raised.alarm).name
    except ValueError:
        return str(raised.alarm)
