"""Helpers that list commands, set policies and read generated files."""

from pathlib import Path

import click

from kvstore.cli.main import cli
from kvstore.client.rpc.policies import PolicyMethods
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.sources import load
from kvstore.types import Policy


def commands_of(group: click.Group) -> dict[str, click.Command]:
    context = click.Context(group)
    commands = {name: group.get_command(context, name) for name in group.list_commands(context)}
    return {name: command for name, command in commands.items() if command and not command.hidden}


def set_policy(db, prefix=b"app/", **rules):
    PolicyMethods(db.transport).policy_set(Policy(prefix, **rules))


def leaves(command=cli, path=()):
    if not isinstance(command, click.Group):
        yield " ".join(path), command
        return
    context = click.Context(command)
    for name in command.list_commands(context):
        yield from leaves(command.get_command(context, name), (*path, name))


COMMANDS = dict(leaves())


def config_of(folder: Path) -> ServerConfig:
    flags, environ = {"config-file": str(folder / "kvstore.yaml")}, {"KVSTORE_CONFIG": "admin.yaml"}
    config, warnings = load(flags, environ, lambda path: Path(path).read_bytes())
    assert warnings == []
    return config


def contents(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}
