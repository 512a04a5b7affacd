"""``run --dir`` and ``--check``, and the messages that lead to them."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from kvstore.client import Client, Store
from kvstore.client.settings import brief_read
from kvstore.types import Policy

pytest_plugins = ["kvstore.testing.fixtures"]

Run = Callable[..., tuple[int, bytes, str]]
RUN = ("run", "--prefix=a/")


@pytest.fixture(autouse=True)
def folder(db: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(brief_read, "START_SECONDS", 60)
    db.put("a/app.conf", "good")


def test_files_have_the_last_layers_bytes_and_only_secrets_are_private(db: Store, run: Run) -> None:
    db.put("b/app.conf", b"\xff\0\r\n")
    db.put("a/.env", "PATH=x\n")
    Client.of(db.transport).policy_set(Policy(b"a/.env", secret=True))
    result = run(*RUN, "--prefix=b/", "--dir=c", "cat", "c/app.conf", "c/.env")
    assert result[:2] == (0, b"\xff\0\r\nPATH=x\n")
    Path("new").touch()
    assert Path("c/app.conf").stat().st_mode == Path("new").stat().st_mode
    assert Path("c/.env").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("target", "path", "checked"),
    [
        ("--dir=c", "c/app.conf", "{}/app.conf"),
        ("--dir=c", "c/app.conf", "c/app.conf"),
        ("--file=c.json", "c.json", "{}"),
        ("--file=c.json", "c.json", "c.json"),
    ],
)
def test_failed_check_falls_back_to_the_unchanged_cache(
    db: Store, run: Run, target: str, path: str, checked: str
) -> None:
    command = (*RUN, target, "--cache=cache", f"--check=grep -q good {checked}", "cat", path)
    good, cache = run(*command)[1], Path("cache").read_bytes()
    db.put("a/app.conf", "bad")
    code, output, error = run(*command)
    assert (code, output) == (0, good)
    assert "the check command exited with code 1" in error
    assert Path("cache").read_bytes() == cache


def test_check_blocks_new_values_but_not_the_cached_ones(run: Run) -> None:
    options = (*RUN, "--dir=c", "--cache=cache")
    assert run(*options, "--check=false", "echo")[:2] == (1, b"")
    run(*options, "true")
    assert run(*options, "--check=false", "echo")[:2] == (0, b"\n")


@pytest.mark.parametrize("option", ["--cache", "--token-file", "--config"])
def test_key_cannot_replace_a_file_of_run(run: Run, option: str) -> None:
    content = "{}" if option == "--config" else "mine"
    Path("app.conf").write_text(content)
    code, _, error = run(*RUN, "--dir=.", f"{option}=app.conf", "true")
    assert code == 1
    assert "would replace the cache, a credential" in error
    assert Path("app.conf").read_text() == content


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--dir=c", "--file=c.json"], "pass one"),
        (["--dir="], "must name the folder"),
        (["--dir=c", "--format=json"], "--format requires --file"),
        (["--dir=c", "--allow=PATH"], "--dir sets no variables"),
        (["--check=true"], "--check requires --file or --dir"),
        (["--dir=c", "--no-restart", "--check=true"], "as {}"),
        (["--file=nginx.conf"], "use --dir"),
        (["--listen-probes=127.0.0.1:1"], "requires --ready"),
        (["--listen-probes=9101", "--ready=true"], "HOST:PORT"),
    ],
)
def test_unusable_options_name_the_fix(run: Run, options: list[str], message: str) -> None:
    code, output, error = run(*RUN, *options, "echo")
    assert (code, output) == (2, b"")
    assert message in error


@pytest.mark.parametrize("mode", ["--signal=HUP", "--no-restart"])
def test_reloading_without_a_check_warns(run: Run, mode: str) -> None:
    assert run(*RUN, "--dir=c", mode, "true")[2].count("can go unnoticed") == 1
    assert run(*RUN, "--dir=c", mode, "--check=true {}", "true")[2] == ""


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [("a/", "purge: 1e3\n", "spells purge differently"), ("a/c.yaml", "a: 1", "the key c.yaml")],
)
def test_file_that_changes_a_stored_one_leads_to_dir(
    db: Store, run: Run, key: str, value: str, message: str
) -> None:
    db.put(key, value)
    error = run(*RUN, "--file=c.yaml", "true")[2]
    assert message in error
    assert "--dir" in error


def test_advice_to_allow_a_variable_works_with_a_file(db: Store, run: Run) -> None:
    db.put("a/path", "x")
    assert "--allow" in run(*RUN, "--file=.env", "true")[2]
    assert run(*RUN, "--file=.env", "--allow=PATH", "grep", "PATH", ".env")[:2] == (
        0,
        b"PATH='x'\n",
    )


def test_failed_first_start_is_explained(run: Run) -> None:
    code, _, error = run(*RUN, "--min-uptime=1h", "sh", "-c", "exit 3")
    assert code == 3
    assert "sh exited with code 3" in error


def test_program_that_leaves_for_the_background_is_explained(run: Run) -> None:
    os.mkfifo("stop")
    code, _, error = run(*RUN, "sh", "-c", "cat stop >/dev/null 2>&1 &")
    Path("stop").write_text("")
    assert code == 0
    assert "in the foreground" in error


@pytest.mark.parametrize(
    ("key", "mode", "expected"),
    [("token", 0o644, 0o600), ("token", 0o640, 0o640), ("app.conf", 0o644, 0o644)],
)
def test_render_restricts_a_readable_file_only_if_it_gets_a_secret(
    db: Store, run: Run, key: str, mode: int, expected: int
) -> None:
    db.put("a/token", "hunter2")
    Client.of(db.transport).policy_set(Policy(b"a/token", secret=True))
    Path("template").write_text(f"{{{{ key('{key}') | upper }}}}")
    Path("out").touch()
    Path("out").chmod(mode)
    code, _, error = run("render", "--prefix=a/", "--once", "template", "out")
    assert code == 0
    assert ("chgrp GROUP" in error) == (mode != expected)
    assert Path("out").stat().st_mode & 0o777 == expected
    assert not list(Path().glob(".*kvstore-*"))
