"""``run`` and ``render --once`` against an in-memory server."""

import os

import pytest

from kvstore.client import Client
from kvstore.client.settings import brief_read
from kvstore.errors import ErrorKind
from kvstore.types import Policy

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture
def keys(db, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(brief_read, "START_SECONDS", 60)
    for key, value in {"a/db/host": "base", "b/db/host": "größe; $(x)", "a/port": "80"}.items():
        db.put(key, value)
    db.put("ab/other", "not under a/")
    db.put("services/web/1", "w:1")
    return db


def test_run_passes_layers_and_forwards_the_exit_code(keys, run):
    script = 'echo "$DB_HOST:$PORT:$B_OTHER"; exit 7'
    code, output, _ = run("run", "--prefix=a", "--prefix=b/", "sh", "-c", script)
    assert (code, output.decode()) == (7, "größe; $(x):80:\n")
    keys.put("a/ld/preload", "x.so")
    code, output, error = run("run", "--prefix=a/", "--", "echo", "started")
    assert (code, output) == (1, b"")
    assert "protected variable LD_PRELOAD" in error


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--service=web", "--tag=a"], "--tag describes an instance; add --address"),
        (["--service=a/b"], "must not contain '/'"),
        (["--tag=a"], "--tag describes an instance; add --service"),
        (["--service=web", "--address=http://host"], "requires an address with a port"),
        (["--service=a/b", "--address=host:1"], "without '/'"),
        (["--ready=localhost:80"], "has no scheme"),
        (["--max-down=0"], "--max-down"),
        (["--file=.env", "--expand"], "--file sets no variables; omit --expand"),
        (["--dir=conf", "--keep-case"], "--dir sets no variables; omit --keep-case"),
    ],
)
def test_invalid_options_fail_before_the_command_runs(keys, run, options, message):
    code, output, error = run("run", "--prefix=a/", *options, "echo", "started")
    assert (code, output, message in error) == (2, b"", True)
    assert error.startswith("Usage: kvstore run ")


def test_render_writes_the_file_or_fails_without_touching_it(keys, run, tmp_path):
    template, dest = tmp_path / "t.j2", tmp_path / "out"
    template.write_text('{{ key("db/host") }} {{ service("web")[0].address }}\n')
    arguments = ("render", "t.j2", "out", "--once", "--prefix=a/")
    assert run(*arguments, "--prefix=b/", "--reload=cp out loaded")[0] == 0
    assert dest.read_text() == (tmp_path / "loaded").read_text() == "größe; $(x) w:1\n"
    assert run("render", "t.j2", "-", "--prefix=a/")[:2] == (0, b"base w:1\n")
    assert run("render", "t.j2", "t.j2", "--prefix=a/")[0] == 2

    for source, message in (('{{ key("x") }}', "'x' does not exist"), ("\n", "output is empty")):
        template.write_text(source)
        code, _, error = run(*arguments)
        assert (code, message in error) == (1, True)
    assert dest.read_text() == "größe; $(x) w:1\n"


@pytest.mark.parametrize("kind", [ErrorKind.NO_LEADER, ErrorKind.USER_EMPTY])
@pytest.mark.parametrize("content", ["old", ""])
def test_render_once_fails_and_keeps_its_file_if_it_cannot_read(
    keys, run, tmp_path, monkeypatch, kind, content
):
    async def fail(*_, **__):
        raise kind.error()

    monkeypatch.setattr(keys.transport, "invoke", fail)
    (tmp_path / "t.j2").write_text("new")
    (tmp_path / "out").write_text(content)
    result, _, error = run("render", "t.j2", "out", "--once", "--prefix=a/")
    assert (result, "keeping out" in error) == (1, False)
    assert (tmp_path / "out").read_text() == content


def test_render_needs_a_prefix_only_for_keys(keys, run, tmp_path):
    for source in ('{% for key in service("web") %}{{ key.address }}{% endfor %}', "w:1"):
        (tmp_path / "t.j2").write_text(source)
        assert run("render", "t.j2", "-")[:2] == (0, b"w:1")
    for source in ('{{ key("port", "80") }}', "{{ keys() }}"):
        (tmp_path / "t.j2").write_text(source)
        assert "Missing option '--service' or '--prefix'" in run("render", "t.j2", "-")[2]
    assert "Missing option '--service' or '--prefix'" in run("render", "--format=json", "-")[2]
    assert "Missing option '--service' or '--prefix'" in run("run", "true")[2]


def test_render_writes_a_typed_document_without_a_template(keys, run, tmp_path):
    schema = '{"properties": {"port": {"type": "integer"}}}'
    Client.of(keys.transport).policy_set(Policy(b"b/", schema=schema))
    arguments = ("render", "--once", "--prefix=a", "--prefix=b/")
    expected = "db:\n  host: größe; $(x)\nport: 80\n"
    assert run(*arguments, "--format=yaml", "out")[0] == 0
    assert (tmp_path / "out").read_text() == expected
    assert run(*arguments, "--format=env", "-")[1].endswith(b"PORT='80'\n")
    assert run(*arguments, "out")[0] == run(*arguments, "--format=env", "t.j2", "out")[0] == 2
    assert "no keys under typo/" in run("render", "--format=json", "-", "--prefix=typo/")[2]

    keys.put("a/port", "eighty")
    code, _, error = run(*arguments, "--format=yaml", "out")
    assert (code, "/port" in error, (tmp_path / "out").read_text()) == (1, True, expected)


def test_options_and_a_definition_choose_how_variables_are_read(keys, run):
    keys.put("a/TF_VAR_url", "${db_host}:${port}")

    def value(name, *options):
        return run("run", "--service=web", *options, "printenv", name)[1].decode()

    assert run("service", "add", "web", "--prefix=a", "--prefix=b")[0] == 0
    assert value("TF_VAR_URL") == "${db_host}:${port}\n"
    assert value("TF_VAR_URL", "--expand") == "größe; $(x):80\n"
    assert value("TF_VAR_url", "--keep-case") == "${db_host}:${port}\n"
    assert run("service", "add", "web", "--keep-case")[0] == 0
    assert "(keep case) (expand)" in run("service", "add", "web", "--expand")[1].decode()
    assert value("TF_VAR_url") == "größe; $(x):80\n"


def test_render_retries_the_reload_of_a_first_file_that_passed_its_check(keys, run, tmp_path):
    # The second reload ends the command.
    reload = "test -e tried && kill $PPID || ! touch tried"
    arguments = ("render", "--format=json", "--prefix=a/", "--check=test -s {}")
    assert run(*arguments, "once", "--once", "--reload=false")[0] == 1
    assert run(*arguments, "out", f"--reload={reload}")[0] == 0
    assert (tmp_path / "out").read_text() == (tmp_path / "once").read_text()


def test_run_records_its_program_until_it_exits(keys, run):
    script = 'until ls "$XDG_STATE_HOME"/kvstore/run/*.json 2>/dev/null; do sleep 0.05; done'
    code, output, _ = run("run", "--prefix=a/", "sh", "-c", script)
    assert code == 0
    assert not os.path.exists(output.strip())
