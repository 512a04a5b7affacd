"""The commands that are unavailable on Windows."""

from typing import Final

import click

lazy from kvstore.shared.runtime.portable import is_posix

SERVER_COMMANDS: Final = frozenset(
    {
        "serve",
        "cluster",
        "gateway run",
        "agent",
        "snapshot restore",
        "recover",
        "import",
        "init reset-password",
    }
)
"""Commands that run a server or open a data directory."""


def check_supported(group: click.Context, name: str) -> None:
    """Reject a server command on Windows.

    Raises:
        click.ClickException: The group's command ``name`` cannot run here.
    """
    command = f"{group.command.name} {name}" if group.parent else name
    if command not in SERVER_COMMANDS:
        return
    if not is_posix():
        raise click.ClickException(
            f"'kvstore {command}' requires Linux or macOS; on Windows, run it in WSL or a "
            "container, and connect to the cluster with --endpoints"
        )
