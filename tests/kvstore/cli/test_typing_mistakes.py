"""An omitted, added or misspelled argument is rejected or reported before it does harm."""

import contextlib
import sys

import click
import pytest

from kvstore.testing import MemoryServer
from tests.kvstore.cli.conftest import ask_in_memory
from tests.kvstore.cli.support import COMMANDS
from tests.support.upgrades import baseline_at, created_at

pytest_plugins = ["kvstore.testing.fixtures"]


VARIABLE_ARGUMENTS = {
    # They only read.
    *("get", "watch", "tree", "search", "diff", "help", "policy list", "rollout status"),
    *("rollout list", "readers", "upgrade status", "explain"),
    *("service list", "service watch", "gateway get", "gateway status", "endpoint log-level"),
    # The last arguments are a program or its options.
    *("cluster", "run", "lock", "service register"),
    # They warn at a terminal.
    *("put", "del", "role grant-permission"),
    # They check the arguments themselves, or act on exactly the listed items.
    *("init cluster", "init renew", "init rotate-ca", "revert", "render", "elect", "import"),
    *("rollout abort", "rollout approve", "rollout resume", "gateway delete", "recover"),
    *("user passwd", "role revoke-permission", "history", "login"),
}
"""The commands in which an omitted or added argument has a meaning, and why that is safe."""


@pytest.mark.parametrize(("verb", "meant"), [("put", "apply"), ("get", "export"), ("set", "put")])
def test_config_commands_lead_to_their_equivalents(verb, meant, run):
    code, _, err = run("config", verb, "shop")
    assert code == 2
    assert f"use 'kvstore {meant} " in err
    assert "team add" not in err


@pytest.mark.parametrize("name", COMMANDS)
def test_omitted_or_added_argument_is_rejected(name, run, monkeypatch):
    command = COMMANDS[name]
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    is_fixed = all(each.required and each.nargs == 1 for each in arguments)
    assert is_fixed == (name not in VARIABLE_ARGUMENTS)
    monkeypatch.setattr(command, "callback", lambda **_: pytest.fail("the command ran"))
    for each in command.params:
        if each in arguments:
            monkeypatch.setattr(each, "type", click.STRING)
        else:
            monkeypatch.setattr(each, "required", False)
    if required := sum(each.required for each in arguments):
        code, _, err = run(*name.split(), *["1"] * (required - 1))
        assert (code, "Missing argument" in err) == (2, True)
    if all(each.nargs == 1 for each in arguments):
        code, _, err = run(*name.split(), *["1"] * (len(arguments) + 1))
        assert (code, "unexpected extra argument" in err) == (2, True)


@pytest.mark.parametrize("arguments", [("serve", "--config", "x"), ("--config", "x", "serve")])
def test_serve_reads_the_config_file(arguments, run, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("kvstore.cli.serve.serve._run", lambda config, *_: len(config.name))
    (tmp_path / "x").write_text("name: abc")
    assert run(*arguments)[0] == 3
    assert "name different files" in run(*arguments, "--config-file=y")[2]


@pytest.mark.parametrize(
    "command",
    ["snapshot restore --data-dir=d", "snapshot status", "import --data-dir=d", "recover"],
)
def test_local_command_says_that_it_ignores_the_cluster(command, run, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "x").touch()
    path = "." if command == "recover" else "x"
    err = run(*command.split(), path, "--endpoints=127.0.0.1:1", "--user=a:b")[2]
    assert ("--endpoints is ignored" in err, "--user is ignored" in err) == (True, True)


def test_unused_credentials_are_reported(db, run):
    assert "--password is ignored: it needs --user" in run("get", "k", "--password=x")[2]
    assert "takes precedence" in run("get", "k", "--user=a:b", "--token=c")[2]


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("revert", "either REVISION"),
        ("revert 2 --prefix=a/ --to=1", "either REVISION"),
        ("render a --prefix=a/", "expected TEMPLATE and DEST"),
        ("render a b c --prefix=a/", "expected TEMPLATE and DEST"),
        ("render a b --prefix=a/ --format=json", "expected TEMPLATE and DEST"),
        ("elect a", "needs a VALUE"),
        ("elect a b --listen", "omit VALUE"),
        ("import", "either a FILE"),
        ("import x --from=127.0.0.1:1", "either a FILE"),
        ("user passwd", "name a user"),
        ("rollout abort", "no rollout"),
        ("rollout approve", "no rollout"),
        ("rollout resume", "no rollout"),
        ("role revoke-permission web a z", "not granted"),
        ("del a z --prefix", "--prefix"),
    ],
)
def test_omitted_or_added_optional_argument_changes_nothing(
    command, message, db, run, monkeypatch, tmp_path
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "x").touch()
    db.put("a", "1")
    run("role", "add", "web")
    run("role", "grant-permission", "web", "read", "a")
    code, _, err = run(*command.split())
    assert code
    assert message in err
    assert run("get", "a")[1] == b"a\n1\n"
    assert [path.name for path in tmp_path.iterdir()] == ["x"]


def test_run_names_a_prefix_without_keys(db, run):
    db.put("shop/host", "db1")
    code, _, err = run("run", "--prefix=shop/", "--prefix=shpo/", "--no-report", "--", "true")
    assert (code, err.count("no keys under shpo/; check the spelling")) == (1, 1)


def test_ending_the_rollback_asks_at_a_terminal_and_warns_in_a_script(run, monkeypatch):
    def decline(*_, **__):
        raise click.Abort

    with contextlib.ExitStack() as stack:
        stack.enter_context(baseline_at(3))
        with created_at(3):
            store = stack.enter_context(stack.enter_context(MemoryServer()).connect())
            store.put("k", "0")
        ask_in_memory(store, monkeypatch)
        with monkeypatch.context() as terminal:
            terminal.setattr(click, "confirm", decline)
            terminal.setattr(sys.stdin, "isatty", lambda: True)
            terminal.setattr(sys.stderr, "isatty", lambda: True)
            assert run("upgrade", "finalize")[0] == 130
        code, _, err = run("upgrade", "finalize")
        assert (code, "from 3 to" in err, "roll back" in err) == (0, True, True)
        code, _, err = run("upgrade", "finalize")
        assert (code, "roll back" in err) == (0, False)
