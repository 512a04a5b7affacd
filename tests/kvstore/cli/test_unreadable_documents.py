"""``apply`` checks the resulting document, and ``put`` and ``doctor`` name an unreadable one."""

import json
import re
from dataclasses import dataclass
from unittest.mock import ANY

import pytest

from kvstore.client import Client
from kvstore.client.settings.config_feed import ConfigView
from kvstore.documents import readability
from kvstore.errors import ErrorKind
from kvstore.member.rpc.readers.definitions import DefinitionIndex
from kvstore.schemas import workers
from kvstore.tools.doctor import document_checks
from kvstore.tools.doctor.document_checks import check_documents
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.programs.environment import flat_keys
from kvstore.tools.programs.feed import open_feed
from tests.e2e.processes import wait_for

pytest_plugins = ["kvstore.testing.fixtures"]

SHOP = "server: {port: 80, host: a}\nregions: [eu, us]\n'ids[0]': 1\n'ids[1]': 2\n"


@pytest.fixture
def apply(db, run, tmp_path):
    def apply(text, name="shop.yaml", options=()):
        (tmp_path / name).write_text(text)
        return run("apply", "--yes", "--prefix=shop/", *options, str(tmp_path / name))

    assert apply(SHOP)[0] == 0
    return apply


@pytest.fixture
def add_reader(kvstore_server):
    def add_reader(name, *prefixes, is_required=False):
        selection = tuple(each.encode() for each in prefixes), name, is_required
        kvstore_server.service.handlers.readers.record(("web", "10.0.0.7"), selection, 1)

    return add_reader


@pytest.fixture
def define(run):
    def define(format_name, layer):
        assert run("service", "add", "web", f"--prefix={layer}", f"--format={format_name}")[0] == 0

    return define


@pytest.mark.usefixtures("db")
def test_readers_are_listed(add_reader, run):
    assert run("readers", "shop/")[1].startswith(b"no readers\ncomplete since ")
    add_reader("json", "base/", "shop/", is_required=True)
    assert re.search(rb"web .*10.0.0.7 .*base/ \+ shop/ .*json", run("readers")[1])
    listing = json.loads(run("readers", "shop/", "-w", "json")[1])
    assert (listing["readers"][0]["prefixes"], listing["instances"]) == (["base/", "shop/"], [])


def running_instance(db, prefixes, format_name):
    process = ChildProcess(owns_descendants=False)
    return open_feed(Client.of(db.transport), prefixes, "one", process, format_name=format_name)


def test_running_instances_and_clients_are_in_one_list(add_reader, db, kvstore_server, run):
    def rows():
        lines = run("readers", "shop/")[1].decode().splitlines()
        assert lines[-1].startswith("complete since ")
        assert "no readers" not in lines
        cells = [line.split("|")[1:-1] for line in lines if line.startswith("|")]
        return [[each.strip() for each in row[2:]] for row in cells[1:]]

    db.put("shop/host", "a")
    with running_instance(db, [b"shop/"], "yaml"):
        wait_for("the report", lambda: b"one" in run("readers")[1], 60)
        assert rows() == [["shop/", "yaml", "running", "starting", "one"]]
        add_reader("json", "base/", "shop/")
        assert rows()[1:] == [["base/ + shop/", "json", ANY, "1", ""]]
        listing = json.loads(run("readers", "shop/", "-w", "json")[1])
        (instance,) = listing["instances"]
        assert [each["format"] for each in listing["readers"]] == ["json"]

        # An instance that polls /v1/config is listed once.
        identity = instance["user"], instance["address"]
        kvstore_server.service.handlers.readers.record(identity, ((b"shop/",), "yaml", False), 1)
        polling, _ = rows()
        assert (polling[2] != "running", polling[-1]) == (True, "one")


def test_put_del_and_apply_name_the_reader_that_they_break(apply, db, run):
    db.put("prod/server/host", "b")
    assert run("put", "shop/LD_PRELOAD", "a")[2] == ""
    assert list(check_documents(Client.of(db.transport), [])) == []
    db.delete("shop/LD_PRELOAD")
    assert run("service", "add", "web", "--prefix=shop/", "--prefix=prod/", "--format=env")[0] == 0
    warning = "warning: service web reads shop/ + prod/ in env format: with this change, reading"
    assert run("put", "prod/server/port", "81")[2] == ""
    assert run("del", "prod/server/port")[2] == ""
    assert run("put", "prod/path", "/", "--force")[2].startswith(warning)
    assert run("del", "prod/path")[2] == ""
    assert "marks it as empty" in run("del", "--dry-run", "prod/server/host")[2]
    assert "marks it as empty" in run("del", "--dry-run", "--prefix", "prod/")[2]
    errors = run("del", "--dry-run", "--prefix", "shop/")[2]
    assert (errors.startswith(warning), "no keys under shop/" in errors) == (True, True)
    assert run("service", "add", "job", "--prefix=shop/", "--optional=shop/")[0] == 0
    assert run("del", "--dry-run", "--prefix", "shop/")[2] == errors, "job does not need it"
    assert apply("home: /", options=["--force"])[2].count(warning) == 1


def test_put_warns_about_an_override_in_typed_settings(db, run):
    @dataclass
    class Shop:
        host: str
        port: int

    for key, value in {"base/host": "a", "base/port": "1", "prod/host": "b"}.items():
        db.put(key, value)
    with db.settings(Shop, "base/", "prod/", instance="one"):
        wait_for("the report", lambda: b"one" in run("readers")[1], 60)
        assert run("put", "base/port", "2")[2] == ""
        assert "overridden by prod/host" in run("put", "base/host", "c")[2]
        assert "leaves prod/ without properties" in run("del", "prod/host")[2]


@pytest.mark.parametrize("format_name", ["", "json", "env"])
def test_put_is_checked_in_the_format_of_run_and_render(db, run, format_name):
    db.put("base/host", "a")
    db.put("prod/host", "b")
    with running_instance(db, [b"base/", b"prod/"], format_name):
        wait_for("the report", lambda: b"one" in run("readers")[1], 60)
        assert "overridden by prod/host" in run("put", "base/host", "c")[2]
        assert ("reading it fails" in run("put", "prod/path", "/")[2]) == (format_name == "env")


def test_apply_updates_other_spellings_and_rejects_repeats(apply, db):
    assert apply("server.port=81\nregions[1]=ap\nids=3\n", "shop.properties")[0] == 0
    expected = {"ids": "3", "regions": '["eu", "ap"]', "server/host": "a", "server/port": "81"}
    assert {item.key.removeprefix("shop/"): item.text for item in db.items("shop/")} == expected
    code, _, errors = apply("a.b: 1\na: {b: 2}\n")
    assert (code, "would be set twice" in errors) == (2, True)


@pytest.mark.usefixtures("apply")
def test_export_and_revert_restore_a_stored_repeat(db, run, tmp_path):
    db.put("shop/server.port", "80")
    revision, export = db.get("shop/server.port").revision, str(tmp_path / "export.yaml")
    assert run("export", "shop/", export)[0] == 0
    for restore in (
        ("apply", "--yes", "--force", export),
        ("revert", "--prefix", "shop/", f"--to={revision}"),
    ):
        db.delete("shop/server.port")
        code, _, errors = run(*restore)
        assert code == 0, errors
        assert [item.text for item in db.items("shop/server")] == ["80", "a", "80"]


def test_apply_stores_no_mask(apply, db):
    code, _, errors = apply("server: {host: '********', pin: '********'}\n")
    assert (code, "not creating masked keys: shop/server/pin" in errors) == (0, True)
    assert [item.text for item in db.items("shop/server/")] == ["a", "80"]


@pytest.mark.parametrize(
    ("key", "value", "problem"),
    [
        ("server.port", "81", "properties: 'server/port' and 'server.port' both set 'server.port'"),
        (
            "server_port",
            "80",
            "env, dotenv: 'server/port' and 'server_port' both set 'SERVER_PORT'",
        ),
        ("server", "81", "any format: "),
        ("regions[0]", "81", "properties: "),
        ("server/port/http", "81", "any format: "),
        ("PATH", "/", "env, dotenv: 'PATH' would set the protected variable PATH"),
        ("ld/preload", "x", "env, dotenv: 'ld/preload' would set the protected variable"),
        ("2fa", "on", "env, dotenv: '2fa' is not a valid variable name"),
        ("server/host", "a\rb", "dotenv: 'server/host' has a carriage return"),
        ("new/app.yaml", "{", "any format: "),
    ],
)
@pytest.mark.usefixtures("apply")
def test_forced_put_warns_and_doctor_names_the_prefix(define, db, run, key, value, problem):
    client = Client.of(db.transport)
    define("env", "shop/")
    define("dotenv", "shop/")
    db.put("plain/a", "1")
    db.put("plain/a/b", "1")
    assert list(check_documents(client, [])) == []
    code, output, errors = run("put", f"shop/{key}", value, "--force")
    assert (code, output) == (0, b"OK\n")
    expected = f"/v1/config cannot serve shop/ in {problem}"
    formats, _, reason = problem.partition(": ")
    if "env" in formats:
        assert "warning: service web reads shop/ in dotenv format" in errors
        assert reason in errors
    else:
        assert f"warning: shop/{key}: with this key, {expected}" in errors
    (finding,) = check_documents(client, [])
    assert finding.id == "unreadable-documents"
    assert finding.advice.startswith(expected)
    assert finding.advice.count("/v1/config") == 1
    db.delete(f"shop/{key}")
    assert list(check_documents(client, [])) == []


@pytest.mark.parametrize(
    "file", ["port: 80\ndb: {host: a}", "db: {host: a}\nlog: {level: b}", "db: {host: a, port: 1}"]
)
@pytest.mark.parametrize("is_restored", [False, True])
def test_prefix_is_found_among_other_files(define, db, run, tmp_path, file, is_restored):
    (path := tmp_path / "app.yaml").write_text(file)
    for name in ("cart", "shop"):
        assert run("apply", "--yes", f"--prefix=config/{name}/", str(path))[0] == 0
    if is_restored:
        assert run("export", "config/", export := str(tmp_path / "export.yaml"))[0] == 0
        db.delete_prefix("config/")
        assert run("apply", "--yes", export)[0] == 0
    assert run("put", "config/other/app.yaml", "{")[2].count("cannot serve") == 0
    assert "serve config/shop/ in any" in run("put", "config/shop/app.yaml", "{")[2]
    db.delete("config/shop/app.yaml")
    define("env", "config/shop/")
    db.put("config/shop/HOME", "/", force=True)
    (finding,) = check_documents(Client.of(db.transport), [])
    assert re.findall(r"serve (\S+)", finding.advice) == ["config/shop/"]


def test_names_that_only_a_section_or_the_file_itself_has_do_not_warn(define, apply, db, run):
    define("env", "shop/")
    assert run("put", "shop/server/user", "a")[2] == ""
    assert "protected variable PATH" in apply("path: /a", options=["--force"])[2]
    assert run("put", "shop/path", "/b")[2] == ""
    assert list(check_documents(Client.of(db.transport), [])) == []


@pytest.mark.parametrize("file", ["{a.b: 1, a: {b: 2}}", "a=1"])
def test_unreadable_whole_file_warns_once_and_doctor_names_it(db, run, file):
    assert run("put", "shop/", "a: 1")[2] == ""
    assert run("put", "shop/", file)[2].count("warning: shop/") == 1
    (finding,) = check_documents(Client.of(db.transport), [])
    assert finding.advice.startswith("/v1/config cannot serve shop/ in ")


@pytest.mark.parametrize("limit", ["KEYS_MAX", "FOLDERS_MAX"])
@pytest.mark.usefixtures("apply")
def test_doctor_checks_a_bounded_number_of_keys(db, monkeypatch, limit):
    db.put("web/", "a=1")
    assert len(list(check_documents(Client.of(db.transport), []))) == 1
    monkeypatch.setattr(document_checks, limit, 1)
    assert list(check_documents(Client.of(db.transport), [])) == []


def test_doctor_lists_each_reader_once_and_builds_each_file_once(db, monkeypatch, run):
    names = [f"s{number}" for number in range(document_checks.FOLDERS_PER_REQUEST)]
    for name in names:
        db.apply(f"config/{name}/", {"port": 80, "db": {"host": "a"}})
        assert run("service", "add", name)[0] == 0
    listed: list[str] = []
    built: list[str] = []
    under, assemble = DefinitionIndex.under, vars(readability)["assemble"]

    async def counted_under(*arguments):
        definitions = await under(*arguments)
        listed.extend(definitions)
        return definitions

    def counted_assemble(layers, *arguments):
        built.extend(each.prefix.decode() for each in layers)
        return assemble(layers, *arguments)

    monkeypatch.setattr(DefinitionIndex, "under", counted_under)
    monkeypatch.setattr(readability, "assemble", counted_assemble)
    # A step that exceeds this limit starts again.
    monkeypatch.setattr(workers, "QUICK_SECONDS", 60)
    assert list(check_documents(Client.of(db.transport), [])) == []
    assert listed == names
    assert built == [f"config/{name}/" for name in names]


def test_later_layer_overrides_a_variable_in_any_spelling():
    view = ConfigView(1, ({b"max-size": b"1", b"db/url": b"a"}, {b"max_size": b"2"}))
    assert flat_keys(view) == {b"db/url": b"a", b"max_size": b"2"}


def test_doctor_skips_the_folders_that_its_user_may_not_read(db, monkeypatch):
    db.put("config/shop/", "a=1")
    call = Client.call

    def restricted(client, row, request):
        if any(not folder.startswith(b"config/shop/") for folder in request.folders):
            raise ErrorKind.PERMISSION_DENIED.error()
        return call(client, row, request)

    monkeypatch.setattr(Client, "call", restricted)
    (finding,) = check_documents(Client.of(db.transport), [])
    assert finding.advice.startswith("/v1/config cannot serve config/shop/ in any format")


def test_override_of_a_typed_value_is_not_taken_for_a_string(add_reader, db, run):
    db.apply("base/", "debug: true")
    db.apply("prod/", "port: 1")
    add_reader("json", "base/", "prod/")
    assert run("put", "prod/debug", "false")[2] == ""
    assert "looks like a number" in run("put", "prod/new", "30")[2]
