"""Prints the warnings about an action before it is sent, with or without ``--dry-run``."""

import sys
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from kvstore.changes.consequences import Action, KeyChanges, Reader, notices_for
from kvstore.changes.consequences.reader import checked
from kvstore.cli.common.escaping import write_lines
from kvstore.client.lowlevel import run
from kvstore.types import NoticeKind
lazy from kvstore.changes.rollouts import PrefixActivity, write_warnings

if TYPE_CHECKING:
    from kvstore.client.lowlevel import Transport


def warn_about(transport: Transport, action: Action) -> None:
    """Print an action's warnings and notes."""
    write_lines(*map(str, run(notices_for(Reader.of(transport), action))), stream=sys.stderr)
    if isinstance(action, KeyChanges):
        warn_about_rollouts(transport, action)


def warn_about_rollouts(transport: Transport, subject: KeyChanges | bytes) -> None:
    """Print the rollouts that concern some writes, or a prefix that is read."""

    async def of_prefix(prefix: bytes) -> AsyncIterator[str]:
        for warning in (await PrefixActivity.read(transport.invoke, prefix)).warnings():
            yield warning

    warnings = (
        write_warnings(transport.invoke, subject)
        if isinstance(subject, KeyChanges)
        else of_prefix(subject)
    )
    notices = run(checked(NoticeKind.ROLLOUT, "whether a rollout is in progress", warnings))
    write_lines(*map(str, notices), stream=sys.stderr)


def print_warnings(warnings: list[str]) -> None:
    """Print warnings to standard error, so that standard output matches etcdctl's."""
    write_lines(*(f"warning: {warning}" for warning in warnings), stream=sys.stderr)
