"""Rules that hold for the options of every command."""

import re
from collections.abc import Iterator

import click
import pytest

from kvstore.cli.common.global_options import OPTIONS, ClientCommand, DurationType, GlobalOptions
from kvstore.cli.common.pflag import options_of
from kvstore.cli.main import cli
from tests.kvstore.cli.support import commands_of

DURATION_NAME = re.compile(r"ttl|timeout|wait|interval|delay|every|bake|splay|uptime|seconds|grace")
DURATION_HELP = re.compile(r"\b(seconds|how long|time until|time limit)\b", re.IGNORECASE)


def leaves(group: click.Group, path: str = "") -> Iterator[tuple[str, click.Command]]:
    for name, command in commands_of(group).items():
        if isinstance(command, click.Group):
            yield from leaves(command, f"{path}{name} ")
        else:
            yield f"{path}{name}", command


COMMANDS = dict(leaves(cli))


def durations() -> Iterator[tuple[str, click.Parameter]]:
    """Yield the parameters that look like durations. ``serve`` has its own tests."""
    for path, command in COMMANDS.items():
        for param in command.get_params(click.Context(command)) if path != "serve" else ():
            described = DURATION_HELP.search(getattr(param, "help", None) or "")
            if param.type.name != "boolean" and (
                described
                or DURATION_NAME.search(str(param.name))
                or isinstance(param.type, DurationType)
            ):
                yield f"{path} {param.opts[0]}", param


def test_own_options_take_precedence_over_global_ones():
    for path, command in COMMANDS.items():
        context = click.Context(command)
        options = options_of(command, context)
        for param in command.params:
            if isinstance(param, click.Option):
                assert all(options[spelling] is param for spelling in param.opts), (path, param)
        spellings = [spelling for param in command.get_params(context) for spelling in param.opts]
        assert len(spellings) == len(set(spellings)), path


def test_every_client_command_keeps_every_global_option():
    for path, command in COMMANDS.items():
        if isinstance(command, ClientCommand):
            options = options_of(command, click.Context(command))
            assert all(options[each.opts[0]].name == each.name for each in OPTIONS), path
            # Both kinds of values are stored in one dictionary.
            assert not {param.name for param in command.params} & {*GlobalOptions._fields}, path


@pytest.mark.parametrize(
    ("arguments", "own", "shared"),
    [
        ([], 60, 7),
        (["--timeout", "3s"], 3, 7),
        (["--command-timeout=5s"], 60, 5),
        (["--timeout=10m", "--command-timeout=5s"], 600, 5),
    ],
)
def test_rollout_has_both_timeouts(monkeypatch, tmp_path, arguments, own, shared):
    monkeypatch.setenv("KVSTORE_TIMEOUT", "7s")
    params = COMMANDS["rollout start"].make_context("start", [str(tmp_path), *arguments]).params
    assert (params["timeout"], params["command_timeout"]) == (own, shared)


def test_help_lists_a_shared_spelling_only_for_the_option_that_it_sets(run):
    assert len(re.findall(rb"--timeout\b", run("rollout", "start", "--help")[1])) == 1
    assert b"--command-timeout, --timeout" in run("options")[1]


def test_every_duration_accepts_a_unit_and_bare_seconds():
    params = dict(durations())
    assert {"lock --ttl", "service register --ttl", "member replace --wait"} <= params.keys()
    # A small bare number is rejected there, because it is usually meant as hours.
    every = params.pop("backup --every").type
    assert [every(text) for text in ("30s", "300", "1m30s")] == [30, 300, 90]
    for name, param in params.items():
        assert [param.type(text) for text in ("30s", "30", "1m30s")] == [30, 30, 90], name


def test_ttl_is_rounded_up_to_whole_seconds():
    ttl = dict(durations())["lock --ttl"].type
    assert [repr(ttl(text)) for text in ("1001ms", "2s", "9000000001")] == ["2", "2", "9000000001"]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("lock --ttl=0 a", "must be at least 1s, not '0'"),
        ("elect --ttl=500ms a b", "must be at least 1s, not '500ms'"),
        ("lock --ttl=soon a", "'soon' is not a duration"),
        ("member replace a --wait=-1", "must be at least 0s, not '-1'"),
    ],
)
def test_invalid_duration_is_a_usage_error(run, line, message):
    code, _, err = run(*line.split())
    assert code == 2
    assert message in err


@pytest.mark.parametrize(
    ("line", "suggestion"),
    [
        ("set a 1", "'kvstore put'"),
        ("ls", "'kvstore tree [PREFIX]'"),
        ("rm a", "'kvstore del'"),
        ("--hex delete a", "'kvstore del'"),
        ("histroy a", "'kvstore history'"),
        ("member rm 1", "'kvstore member remove'"),
        ("member delete 1", "'kvstore member remove'"),
        ("lease rm 1", "'kvstore lease revoke'"),
        ("user ls", "'kvstore user list'"),
        ("user rm a", "'kvstore user delete'"),
        ("policy put a", "'kvstore policy set'"),
    ],
)
def test_unknown_command_suggests_the_right_one(run, fake, line, suggestion):
    code, _, err = run(*line.split())
    assert (code, fake.calls) == (2, [])
    assert suggestion in err
