"""An unknown command, and ``kvstore help WORDS``, search the help of all commands."""

import re
from collections.abc import Callable

import pytest

from kvstore.cli.common.help_search import RESULTS_MAX, search_tasks
from kvstore.cli.common.pflag import summary_of
from tests.e2e.manual.how_do_i import PRINTED
from tests.kvstore.cli.support import COMMANDS


def listed(text: str) -> list[str]:
    return re.findall(r"(?m)^  kvstore (.*?)(?:  |$)", text)


@pytest.mark.parametrize(
    ("words", "command"),
    [
        ("cert", "init renew"),
        ("log-level", "endpoint log-level"),
        ("template", "render"),
        ("quota", "policy set --quota"),
        ("secrets", "policy set --secret"),
        ("dns", "gateway run --listen-dns"),
        ("health", "endpoint health"),
        ("api-key", "gateway consumer add"),
        ("changes", "history"),
        ("member log-level", "endpoint log-level"),
    ],
)
def test_unknown_command_and_help_find_the_command(words, command, run):
    code, out, err = run(*words.split())
    assert (code, out) == (2, b"")
    assert command in listed(err)[:3]
    assert "Did you mean" not in err
    code, out, _ = run("help", *words.split())
    assert code == 0
    assert command in listed(out.decode())[:3]


@pytest.mark.parametrize(
    ("question", "command"),
    [
        ("when do my certificates expire?", "doctor"),
        ("remove an instance", "service deregister"),
        ("Change password", "user passwd"),
        ("get fail if missing", "get --required"),
    ],
)
def test_question_finds_the_command(question, command, run):
    assert command in listed(run("help", *question.split())[1].decode())[:2]


@pytest.mark.long
@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_is_found_by_its_summary(name, run):
    assert name in listed(run("help", summary_of(COMMANDS[name]))[1].decode())


def test_long_list_reports_that_it_is_partial(run):
    text = run("help", "prefix")[1].decode()
    assert len(listed(text)) == RESULTS_MAX
    assert re.search(r"and \d+ more", text)


def test_command_names_and_abbreviations_still_get_their_help(run):
    assert run("help", "mem", "list") == run("member", "list", "--help")


def test_word_that_is_not_in_the_help_is_a_typo_or_an_error(run):
    assert "Did you mean 'kvstore history'?" in run("histroy")[2]
    for word in ("zzz", "(", "the"):
        code, _, err = run("help", word)
        assert (code, f"No such command {word!r}" in err) == (2, True)


@pytest.mark.parametrize("task", ["feature flag", "increment counter"])
def test_search_with_or_without_results_names_the_recipes(task, run):
    _, out, err = run("help", *task.split())
    assert "docs/how-do-i.md" in out.decode() + err


@pytest.mark.parametrize(
    ("words", "command"),
    [
        ("wait for a key", "until kvstore get"),
        ("wait healthy service", "until kvstore service list"),
        ("external database", "kvstore put services/"),
        ("logged in", "kvstore whoami"),
        ("install systemd", "kvstore init"),
    ],
)
def test_search_prints_the_commands_of_a_task(
    words: str, command: str, run: Callable[..., tuple[int, bytes, str]]
) -> None:
    code, out, _ = run("help", *words.split())
    assert code == 0
    assert command in out.decode().partition("Related tasks:")[2]


def test_every_task_is_found_by_its_title() -> None:
    assert [title for title in PRINTED if f"  {title}\n" not in search_tasks(title)] == []
    assert search_tasks("key").endswith(" more.")


def test_search_needs_no_manual(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvstore.cli.common.help_search.find_page", lambda _: None)
    assert search_tasks("key") == ""
