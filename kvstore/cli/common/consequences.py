"""Prints the warnings about an action before it is sent, with or without ``--dry-run``."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from kvstore.cli.common.escaping import write_lines
from kvstore.clientutil.consequences import Action, Reader, warnings_for

if TYPE_CHECKING:
    from kvstore.client.lowlevel import Transport


def warn_about(transport: Transport, action: Action) -> None:
    """Compute and print an action's warnings."""
    print_warnings(warnings_for(Reader.of(transport), action))


def print_warnings(warnings: list[str]) -> None:
    """Print warnings to standard error, so that standard output matches etcdctl's."""
    write_lines(*(f"warning: {warning}" for warning in warnings), stream=sys.stderr)
