"""``run --file`` against an in-memory server."""

import contextlib
import errno
import json
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvstore import atomic_file
from kvstore.client import Client
from kvstore.client.settings import brief_read, config_view
from kvstore.errors import ErrorKind
from kvstore.tools.programs.delivery.folder import Folder
from kvstore.tools.programs.feed import Feed
from kvstore.types import Policy, calls

pytest_plugins = ["kvstore.testing.fixtures"]

SCHEMA = '{"properties": {"port": {"type": "integer"}}}'
RUN = ("run", "--prefix=a/", "--prefix=b/")
DOCUMENT = {"name": "it's", "port": 80}


@pytest.fixture(autouse=True)
def client(db, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(brief_read, "START_SECONDS", 60)
    db.put("a/port", "80")
    db.put("b/name", "it's")
    client = Client.of(db.transport)
    client.policy_set(Policy(b"a/", schema=SCHEMA))
    return client


def fail_call(monkeypatch, db, failing):
    invoke = db.transport.invoke

    async def fail(call, *arguments, **options):
        if call is failing:
            raise ErrorKind.NO_LEADER.error()
        return await invoke(call, *arguments, **options)

    monkeypatch.setattr(db.transport, "invoke", fail)


@pytest.mark.parametrize(
    ("file", "options", "format_name"),
    [
        ("config.json", [], "json"),
        ("new/folder/application.YML", [], "yaml"),
        ("application.properties", [], "properties"),
        (".env.local", [], "dotenv"),
        (".env", ["--format=env"], "env"),
        ("config", ["--format=yaml"], "yaml"),
    ],
)
def test_extension_selects_the_format_unless_one_is_given(run, file, options, format_name):
    expected = run("render", *RUN[1:], f"--format={format_name}", "-")[1]
    assert run(*RUN, f"--file={file}", *options, "cat", file)[:2] == (0, expected)


@pytest.mark.parametrize("mode", [[], ["--signal=HUP"], ["--no-restart"]])
def test_no_variables_are_set(run, mode):
    output = run(*RUN, "--file=c.json", *mode, "env", "-0")[1].decode()
    assert {each.partition("=")[0] for each in output.split("\0")[:-1]} == set(os.environ)


@pytest.mark.parametrize("call", [calls.CONFIG_VIEW, calls.POLICY_LIST], ids=["view", "policies"])
def test_cache_keeps_the_types_and_replaces_a_leftover_file(db, run, monkeypatch, call):
    command = (*RUN, "--file=c.json", "--cache=cache", "cat", "c.json")
    online = run(*command)[1]
    assert json.loads(online) == DOCUMENT
    Path("c.json").write_text('{"port": "rolled back"}')
    fail_call(monkeypatch, db, call)
    code, offline, error = run(*command)
    assert (code, offline, "starting from the cached values" in error) == (0, online, True)


def test_cache_of_variables_is_used_with_a_warning(db, run, monkeypatch):
    run(*RUN, "--cache=cache", "true")
    fail_call(monkeypatch, db, calls.CONFIG_VIEW)
    code, _, error = run(*RUN, "--cache=cache", "--file=c.json", "true")
    assert (code, "lacks the schemas' types" in error) == (0, True)


def test_schema_that_the_command_rejects_falls_back_to_the_cached_one(client, run):
    command = (*RUN, "--file=c.json", "--cache=cache", "grep", ":80", "c.json")
    before = run(*command)[1]
    client.policy_update("a/", schema="")
    assert run(*command)[:2] == (0, before)


def test_existing_file_keeps_its_mode_until_it_has_a_secret(client, run):
    target = Path("target")
    target.write_text("old")
    target.chmod(0o664)
    Path("c.json").symlink_to(target)
    with target.open() as reader:
        run(*RUN, "--file=c.json", "true")
        assert reader.read() == "old"
    assert (json.loads(target.read_text()), target.stat().st_mode & 0o777) == (DOCUMENT, 0o664)

    client.policy_set(Policy(b"b/", secret=True))
    for file in ("c.json", "new.json"):
        run(*RUN, f"--file={file}", "true")
        assert Path(file).stat().st_mode & 0o777 == 0o600


def test_file_is_emptied_only_on_purpose(run):
    Path("c.json").write_text("mine")
    command = ("run", "--prefix=typo/", "--file=c.json", "cat", "c.json")
    code, output, error = run(*command)
    assert (code, output, Path("c.json").read_text()) == (1, b"", "mine")
    assert "no keys under typo/; check the spelling" in error
    run("put", "typo/", "")
    assert run(*command)[:2] == (0, b"{}\n")
    for output in ((), ("--file=c.json",), ("--dir=conf",)):
        layered = (*RUN, "--prefix=host/", *output)
        assert "no keys under host/" in run(*layered, "true")[2]
        assert run(*layered, "--optional=host/", "true")[0] == 0


@pytest.mark.parametrize(
    ("options", "code", "message"),
    [
        (["--format=json"], 2, "--format requires --file"),
        (["--no-restart"], 2, "--no-restart requires --file"),
        (["--signal=HUP"], 2, "--signal requires --file or --dir"),
        (["--file=c.toml"], 2, "add --format"),
        (["--file=-", "--format=json"], 2, "must name the file"),
        (["--file=c.json", "--env-prefix=A_"], 2, "sets no variables"),
        (["--file=c.json", "--env-separator=__"], 2, "applies only to variables"),
        (["--dir=c", "--env-separator=__"], 2, "applies only to variables"),
        (["--file=c.json", "--cache=./c.json"], 2, "the same file"),
        (["--file=pipe.json"], 1, "not a regular file"),
        (["--file=pipe.json/c.json"], 1, "cannot update"),
    ],
)
def test_unusable_options_fail_before_the_command_runs(run, options, code, message):
    os.mkfifo("pipe.json")
    result, output, error = run(*RUN, *options, "echo", "started")
    assert (result, output) == (code, b"")
    assert message in error


@pytest.mark.parametrize("number", [errno.EACCES, errno.EROFS, errno.ENOSPC])
def test_unwritable_folder_is_reported_with_its_fix(run, monkeypatch, number):
    failure = OSError(number, os.strerror(number))
    monkeypatch.setattr(atomic_file, "replace_file", Mock(side_effect=failure))
    code, _, error = run(*RUN, "--file=c.json", "true")
    assert (code, f"c.json: {failure.strerror}" in error) == (1, True)
    assert (f"user {os.geteuid()} must be able to" in error) == (number == errno.EACCES)
    assert ("mount a volume" in error) == (number == errno.EROFS)


@pytest.mark.parametrize(
    ("file", "is_shared"), [("new/c.json", True), ("link.json", True), ("new/d.json", False)]
)
def test_file_of_another_instance_gets_a_warning(run, file, is_shared):
    Path("link.json").symlink_to("new/c.json")
    with Folder(Path("new").resolve(), "c.json").claim():
        code, _, error = run(*RUN, f"--file={file}", "true")
    assert (code, "give each instance its own --file" in error) == (0, is_shared)
    assert "warning" not in run(*RUN, f"--file={file}", "true")[2]


def test_daemon_that_outlives_run_does_not_keep_the_file(run):
    os.mkfifo("stop")
    run(*RUN, "--file=c.json", "sh", "-c", "cat stop >/dev/null 2>&1 &")
    try:
        assert "warning" not in run(*RUN, "--file=c.json", "true")[2]
    finally:
        Path("stop").write_text("")


def test_schema_change_alone_reaches_a_running_command(client, run, monkeypatch):
    monkeypatch.setattr(config_view, "WAIT_SECONDS", 1)
    monkeypatch.setattr(Feed, "applied", lambda *_: client.policy_update("a/", schema=""))
    script = """until grep '"80"' c.json; do sleep 0.1; done"""
    options = ("--file=c.json", "--no-restart", "--min-uptime=0s", "--splay=0s")
    assert json.loads(run(*RUN, *options, "sh", "-c", script)[1])["port"] == "80"


@pytest.mark.parametrize(
    "command",
    [
        ["run", "--prefix=c/", "--prefix=d/", "--env-separator=__", "env"],
        ["run", "--prefix=c/", "--prefix=d/", "--env-separator=__", "--file=.env", "cat", ".env"],
        ["render", "--prefix=c/", "--prefix=d/", "--env-separator=__", "--format=env", "-"],
    ],
)
def test_separator_divides_levels_and_decides_what_overrides(db, run, command):
    for key in ("c/db/host", "c/db/max-size", "c/db.user", "d/DB__USER", "d/db_host"):
        db.put(key, key)
    for key in ("c/Db/Url", "d/db:URL"):
        db.put(key, key)
    lines = run(*command)[1].decode().replace("'", "").splitlines()
    assert {each for each in lines if each.startswith("DB_")} == {
        "DB__HOST=c/db/host",
        "DB__MAX_SIZE=c/db/max-size",
        "DB__USER=d/DB__USER",
        "DB__URL=d/db:URL",
        "DB_HOST=d/db_host",
    }


@pytest.mark.parametrize("option", ["--file=out/port", "--dir=out"])
@pytest.mark.parametrize(
    ("prefix", "port", "is_running", "is_rejected"),
    [
        pytest.param("c/", "81", True, True, id="other content"),
        pytest.param("c/", "80", True, False, id="same content"),
        pytest.param("c/", "81", False, False, id="stopped"),
        pytest.param("d/", "81", True, False, id="successor"),
    ],
)
def test_start_does_not_replace_the_file_of_a_running_instance(
    db, run, option, prefix, port, is_running, is_rejected
):
    only = "port" if "--file" in option else ""
    options = (option, *(["--format=json"] if only else []), "cat", "out/port")
    db.put("d/port", "80")
    before = run("run", "--prefix=d/", *options)[1]
    db.put(f"{prefix}port", port)
    with contextlib.ExitStack() as stack:
        if is_running:
            stack.enter_context(Folder(Path("out"), only).claim([b"d/"]))
        code, output, error = run("run", f"--prefix={prefix}", *options)
    expected = before if is_rejected else before.replace(b"80", port.encode())
    assert Path("out/port").read_bytes() == expected
    assert (code, output) == ((1, b"") if is_rejected else (0, expected))
    assert ("with other content, from d/; stop it first" in error) == is_rejected


def test_instances_with_other_files_share_a_folder(db, run):
    assert run("run", "--prefix=a/", "--dir=out", "true")[0] == 0
    with Folder(Path("out")).claim([b"a/"]):
        for name in ("first", "second"):
            db.put("b/name", name)
            assert run("run", "--prefix=b/", "--dir=out", "cat", "out/name")[:2] == (
                0,
                name.encode(),
            )
