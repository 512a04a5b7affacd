"""Every command and option of etcdctl 3.7 is accepted, or documented as missing."""

import re
from pathlib import Path
from typing import Final

import click
import pytest

from kvstore.cli.common.global_options import OPTIONS
from kvstore.cli.common.pflag import SWITCHES
from kvstore.cli.main import cli

DOCUMENT: Final = Path(__file__).parents[3] / "docs" / "reference" / "cli.md"

# The options of each command.
COMMANDS: Final = {
    "alarm disarm": "",
    "alarm list": "",
    "auth disable": "",
    "auth enable": "",
    "auth status": "",
    "check datascale": "--load --prefix --auto-compact --auto-defrag",
    "check perf": "--load --prefix --auto-compact --auto-defrag",
    "compaction": "--physical",
    "completion": "",
    "defrag": "--cluster",
    "del": "--prefix --prev-kv --from-key --range",
    "downgrade cancel": "",
    "downgrade enable": "",
    "downgrade validate": "",
    "elect": "--listen -l",
    "endpoint hashkv": "--cluster --rev",
    "endpoint health": "--cluster",
    "endpoint status": "--cluster",
    "get": "--consistency --order --sort-by --limit --prefix --from-key --rev --keys-only "
    "--count-only --print-value-only --min-create-rev --max-create-rev --min-mod-rev "
    "--max-mod-rev --stream",
    "help": "",
    "lease grant": "",
    "lease keep-alive": "--once",
    "lease list": "",
    "lease revoke": "",
    "lease timetolive": "--keys",
    "lock": "--ttl",
    "make-mirror": "--prefix --rev --max-txn-ops --dest-prefix --no-dest-prefix --dest-cert "
    "--dest-key --dest-cacert --dest-insecure-transport --dest-user --dest-password",
    "member add": "--peer-urls --learner",
    "member list": "--consistency",
    "member promote": "",
    "member remove": "",
    "member update": "--peer-urls",
    "move-leader": "",
    "options": "",
    "put": "--lease --prev-kv --ignore-value --ignore-lease",
    "role add": "",
    "role delete": "",
    "role get": "",
    "role grant-permission": "--prefix --from-key",
    "role list": "",
    "role revoke-permission": "--prefix --from-key",
    "snapshot save": "",
    "txn": "--interactive -i",
    "user add": "--interactive --new-user-password --no-password",
    "user delete": "",
    "user get": "--detail",
    "user grant-role": "",
    "user list": "",
    "user passwd": "--interactive",
    "user revoke-role": "",
    "version": "",
    "watch": "--interactive -i --prefix --rev --prev-kv --progress-notify",
}
GLOBAL: Final = (
    "--endpoints --debug --write-out -w --hex --dial-timeout --command-timeout --keepalive-time "
    "--keepalive-timeout --max-request-bytes --max-recv-bytes --insecure-transport "
    "--insecure-discovery --insecure-skip-tls-verify --cert --key --cacert --auth-jwt-token "
    "--user --password --discovery-srv -d --discovery-srv-name"
)


def documented_as_missing() -> set[str]:
    """Return the commands that the first column of a table in the docs lists as missing."""
    section = DOCUMENT.read_text(encoding="utf-8").partition(
        "\n## Unsupported commands and options\n"
    )[2]
    return set(re.findall(r"^\| `([^`]+)` \|", section.partition("\n## ")[0], flags=re.MULTILINE))


def found(name: str) -> set[str] | None:
    """Return a command's options, or None if there is no such command."""
    command: click.Command = cli
    context = click.Context(cli)
    for word in name.split():
        assert isinstance(command, click.Group)
        inner = command.get_command(context, word)
        if inner is None:
            return None
        command = inner
    return {spelling for param in command.get_params(context) for spelling in param.opts}


@pytest.mark.parametrize("name", COMMANDS)
def test_etcdctl_command_exists_or_is_documented(name: str) -> None:
    options = found(name)
    if options is None:
        assert name in documented_as_missing()
    else:
        assert {*COMMANDS[name].split(), *GLOBAL.split()} - options == set()


def test_docs_list_no_existing_command_as_missing() -> None:
    assert [
        name for name in documented_as_missing() if name in COMMANDS and found(name) is not None
    ] == []


def test_global_switches_are_known_before_the_command() -> None:
    switches = {option.opts[0] for option in OPTIONS if option.type is click.BOOL}
    assert switches == SWITCHES
