"""The ``kvstore service`` commands."""

import json
import signal
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from kvstore.cli.services import service
from kvstore.cli.services.output import ChangePrinter, write_list
from kvstore.client import Item, Registration, UnreachableError
from kvstore.errors import Code, KvError
from kvstore.member.rpc.records.departures import Departures
from kvstore.tools.common import retry
from kvstore.tools.processes import child_process
from kvstore.tools.programs import registrar
from kvstore.types.service_drain import merge_registration
from tests.e2e.cluster import free_ports
from tests.e2e.processes import wait_for
from tests.support.expiry import expire

pytest_plugins = ["kvstore.testing.fixtures"]

REGISTER = ("service", "register", "--name=web")


@pytest.fixture
def ran(monkeypatch, db):
    """Record the registered instances while the command runs and after it is signaled."""
    snapshots = []

    def start(command, _variables, **_):
        snapshots.append((command, db.instances("web")))
        process = SimpleNamespace(returncode=None)

        def send_signal(_number):
            if process.returncode is None:
                snapshots.append(db.instances("web"))
                process.returncode = 7

        process.poll, process.send_signal = lambda: process.returncode, send_signal
        signal.raise_signal(signal.SIGTERM)
        return process

    monkeypatch.setattr(child_process, "start", start)
    return snapshots


def test_instance_is_registered_until_the_command_is_signaled(run, ran):
    options = ["--address=10.0.0.7:8080", "--weight=0", "--tag=a", "--tag=b", "--metadata=k=v=w"]
    assert run(*REGISTER, *options, "--version=2", "--", "serve", "--ttl=5") == (7, b"", "")
    (command, [instance]), after = ran
    assert (command, after) == (("serve", "--ttl=5"), [])
    assert (instance.name, instance.address) == ("10.0.0.7:8080", "10.0.0.7:8080")
    assert (instance.weight, instance.tags, instance.version) == (0, ["a", "b"], "2")
    assert instance.metadata == {"k": "v=w"}


@pytest.mark.parametrize(
    ("pair", "warnings"),
    [("max_requests=4", 0), ("max_requests=0", 1), ("slow_start=0s", 0), ("slow_start=30", 1)],
)
def test_invalid_load_option_is_registered_with_a_warning(run, ran, caplog, pair, warnings):
    name, value = pair.split("=")
    assert run(*REGISTER, "--address=127.0.0.1:1", f"--metadata={pair}", "serve")[0] == 7
    (_, [instance]), _ = ran
    assert instance.metadata == {name: value}
    assert caplog.text.count(f"gateways ignore the metadata {name}: expected") == warnings


def test_health_check_options_are_registered(run, ran):
    (port,) = free_ports(1)
    options = ["--health=/up", "--health-host=a.test", f"--health-port={port}"]
    options += ["--health-interval=1m", "--health-timeout=0.5"]
    assert run(*REGISTER, "--address=127.0.0.1:1", *options, "serve")[0] == 7
    (_, [instance]), _ = ran
    assert (instance.health, instance.health_host, instance.health_port) == ("/up", "a.test", port)
    assert (instance.health_interval, instance.health_timeout) == (60, 0.5)


def test_register_waits_for_a_starting_store_and_then_times_out(run, ran, monkeypatch):
    enter, failures = Registration.__enter__, [UnreachableError(Code.UNAVAILABLE, "starting")] * 2
    monkeypatch.setattr(registrar, "RETRY_SECONDS", 0)

    def late(registration: Registration) -> Registration:
        if failures:
            raise failures.pop()
        return enter(registration)

    monkeypatch.setattr(Registration, "__enter__", late)
    code, _, err = run(*REGISTER, "--address=a:1", "serve")
    assert (code, len(ran)) == (7, 2)
    assert err == "cannot register the instance yet: starting\nregistered services/web/a:1\n"
    gone = UnreachableError(Code.UNAVAILABLE, "gone")
    monkeypatch.setattr(Registration, "__enter__", Mock(side_effect=gone))
    monkeypatch.setattr(registrar, "RETRY_SECONDS", 3600)
    monkeypatch.setattr(service, "START_SECONDS", 0)
    code, _, err = run(*REGISTER, "--address=a:1", "serve")
    *_, error, hint = err.splitlines()
    assert (code, error, len(ran)) == (4, "error: gone", 2)
    assert "KVSTORE_CONFIG" in hint


@pytest.mark.parametrize(
    ("error", "rejection"),
    [
        (UnreachableError(Code.UNAVAILABLE, "gone"), ""),
        (
            KvError(Code.PERMISSION_DENIED, "denied"),
            "denied; grant readwrite on the prefix services/web/",
        ),
    ],
)
def test_only_a_permanent_error_is_a_rejection(db, monkeypatch, error, rejection):
    monkeypatch.setattr(Registration, "__enter__", Mock(side_effect=error))
    lines: list[str] = []
    options: dict[str, Any] = {"instance": None, "ttl": 10, "drain_timeout": 0, "health": ""}
    holder = registrar.Registrar(db, "web", address="a:1", log=lines.append, **options)
    holder.register()
    wait_for("the first attempt", lambda: holder.error is not None, 60.0)
    assert holder.rejection == rejection
    holder.deregister()
    assert lines == [f"cannot register the instance yet: {rejection or 'gone'}"]


def test_value_is_the_bare_address_without_options(run, ran, db):
    values = []
    run(*REGISTER, "--address=a:1", "--instance=one", "serve", "-x")
    with db.watch("services/", after=1) as changes:
        values += [change.item.value for change in [next(changes)] if change.item]
    assert values == [b"a:1"]
    assert ran[0][0] == ("serve", "-x")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--address=a:1", "--instance=x/y"], "without '/'"),
        (["--address="], "invalid instance address"),
        (["--address=a:1", "--metadata=k"], "must be KEY=VALUE"),
        (["--address=a:1", "--metadata==v"], "must be KEY=VALUE"),
        (["--address=a:1", "--metadata=k=v", "--metadata=k=w"], "duplicate key 'k'"),
        (["--address=a:1", "--zone=\udcff"], "must be UTF-8"),
        (["--address=a:1", "--weight=-1"], "--weight"),
        (["--address=a:1", "--health-port=1"], "health_port requires health"),
        (["--address=a:1", "--health=/", "--health-timeout=soon"], "is not a duration"),
        ([], "--address"),
    ],
)
def test_invalid_registration_fails_before_the_command_runs(run, ran, options, message):
    code, _, err = run(*REGISTER, *options, "serve")
    assert (code, ran) == (2, [])
    assert message in err


def test_signal_ends_a_registration_without_a_command(run, db, monkeypatch):
    def terminate_once_registered(*arguments, register=service._register_first):
        register(*arguments)
        assert len(db.instances("web")) == 1
        signal.raise_signal(signal.SIGTERM)

    monkeypatch.setattr(service, "_register_first", terminate_once_registered)
    assert (run(*REGISTER, "--address=a:1"), db.instances("web")) == ((0, b"", ""), [])


def test_leave_works_for_any_registration_format(run, db):
    with db.lease(60) as lease:
        db.put("services/web/a", "a:1", lease=lease)
        db.put("services/web/other", "other:1")
        assert run("service", "leave", "web", "a") == (0, b"", "")
        left = db.get("services/web/a")
        assert (left.json(), left.lease) == ({"address": "a:1", "draining": True}, lease.id)
    db.put("services/web/b", "{")
    assert run("service", "leave", "web", "b")[0] == 1
    assert "key services/web/c not found" in run("service", "leave", "web", "c")[2]


def test_deregister_removes_only_the_named_instance(run, db):
    db.put("services/web/a", "{")
    db.put("services/web/ab", "ab:1")
    deregister = ("service", "deregister", "web", "a")
    assert run(*deregister, "--dry-run") == (0, b"would deregister services/web/a\n", "")
    assert run(*deregister, "-m", "retired") == (0, b"deregistered services/web/a\n", "")
    assert [each.key for each in db.items("services/")] == ["services/web/ab"]
    assert db.history("services/web/a")[-1].message == "retired"
    assert run(*deregister)[:2] == (1, b"")
    assert "loses its last available instance" in run("service", "deregister", "web", "ab")[2]


@pytest.mark.parametrize(
    ("value", "advice"),
    [
        ("a:1", "stop the program"),
        ("{", "stop the program"),
        ('{"address": "a:1", "metadata": {"consul": "{}"}}', "/v1/agent/service/deregister/"),
    ],
)
def test_deregister_warns_that_a_leased_instance_will_register_again(value, advice, run, db):
    with db.lease(60) as lease:
        db.put("services/web/a", value, lease=lease)
        db.put("same/lease", "", lease=lease)
        code, _, err = run("service", "deregister", "web", "a")
        assert (code, "will register again" in err, advice in err) == (0, True, True)
        assert [each.key for each in db.items("s")] == ["same/lease"]


def test_deregister_ends_a_drain(run, db):
    with db.lease(60) as lease:
        db.put("services/web/a", "a:1", lease=lease)
        for command in ("drain", "deregister"):
            assert run("service", command, "web", "a")[0] == 0
    assert merge_registration(db.history("services/web/a")[-2].item.value, b"a:1") == b"a:1"


def test_drain_persists_until_undone(run, db):
    before = db.put("services/web/a", "a:1")
    last = (
        "service web loses its last available instance: gateways respond to its requests with 503"
    )
    assert run("service", "drain", "web", "a", "--dry-run") == (
        0,
        b"would stop new gateway requests to services/web/a\n",
        f"warning: {last}\n",
    )
    assert db.get("services/web/a").revision == before
    assert run("service", "drain", "web", "a") == (0, b"", f"warning: {last}\n")
    drained = db.get("services/web/a")
    assert drained.json() == {
        "address": "a:1",
        "draining": True,
        "metadata": {"drained": "by hand", "drained_from": "a:1"},
    }
    # Registering again, as with curl, keeps the drain.
    assert merge_registration(drained.value, b"a:1") == drained.value
    assert run("service", "drain", "web", "a") == (0, b"", "")
    assert db.get("services/web/a").revision == drained.revision
    assert run("service", "drain", "web", "a", "--undo") == (0, b"", "")
    assert db.get("services/web/a").value == b"a:1"
    assert "key services/web/c not found" in run("service", "drain", "web", "c")[2]


def test_gateways_that_do_not_drain_in_time_are_named(run, db, ran):
    db.put("gateway/members/x", '{"address": "b:80"}')
    db.put("services/web/a", "a:1")
    code, _, err = run("service", "leave", "web", "a", "--drain-timeout=0.01")
    assert (code, err.splitlines()[-1]) == (
        1,
        "gateways that did not drain the instance in time: x (b:80)",
    )
    code, _, err = run(*REGISTER, "--address=a:2", "--drain-timeout=0.01", "serve")
    assert (code, "x (b:80)" in err) == (7, True)
    assert [instance.address for instance in db.instances("web")] == ["a:1"]


@pytest.mark.usefixtures("ran")
@pytest.mark.parametrize(
    "command", ["leave {} web a", "drain {} web a", "register {} --name=web --address=a:2 serve"]
)
def test_minimum_drain_outlasts_the_timeout(run, db, monkeypatch, command):
    draining: list[object] = []

    async def pause(_transport, _seconds):
        draining.extend(each for each in db.instances("web") if each.draining)

    db.put("services/web/a", "a:1")
    monkeypatch.setattr(type(db.transport), "pause", pause)
    run("service", *command.format("--drain-timeout=0s --min-drain=1s").split())
    assert len(draining) == 1
    assert "between 0s and 24h" in run("service", *command.format("--min-drain=25h").split())[2]


@pytest.mark.parametrize(("ip", "address"), [("10.0.0.7", "10.0.0.7:80"), ("::1", "[::1]:80")])
def test_brackets_work_with_both_ip_versions(run, ran, ip, address):
    run(*REGISTER, f"--address=[{ip}]:80", "serve")
    (_, [instance]), _ = ran
    assert (instance.name, instance.address) == (address, address)


def test_list_prints_tables_or_rest_json(run, db):
    db.put("services/web/b", '{"address": "b:1", "zone": "z", "metadata": {"k": "v"}}')
    db.put("services/web/a", "a:1")
    db.put("services/api/x\n", b"{\xff")
    assert run("service", "list", "web")[1].decode().splitlines()[1:-1] == [
        "| INSTANCE | ADDRESS | ZONE | METADATA | STATUS  |",
        "+----------+---------+------+----------+---------+",
        "| a        | a:1     |      |          | passing |",
        "| b        | b:1     | z    | k=v      | passing |",
    ]
    assert rb'"x\n"' in run("service", "list", "api")[1]
    rows = json.loads(run("service", "list", "web", "-w", "json")[1])
    assert rows["revision"] == 4
    assert rows["instances"][0] == {
        "service": "web",
        "instance": "a",
        "address": "a:1",
        "status": "passing",
    }
    listed = json.loads(run("service", "list", "-w=json")[1])
    assert listed["services"] == [
        {"service": "api", "instances": 1},
        {"service": "web", "instances": 2},
    ]
    assert run("service", "list", "a/b")[0] == 2
    assert run("service", "list", "none")[0] == 0


def test_watch_prints_existing_instances_and_changes_across_an_outage(run, db, monkeypatch):
    db.put("services/web/a", "a:1")
    steps: Iterator[Any] = iter(
        [
            UnreachableError(Code.UNAVAILABLE, "timed out"),
            lambda: db.put("services/web/a", "a:2"),
            lambda: db.put("services/web/a", "a:2"),
            lambda: db.delete("services/web/a"),
        ]
    )
    changes = type(db.watch("x"))
    monkeypatch.setattr(retry, "RETRY_SECONDS", 0)
    original_next = changes.__next__

    def next_(self):
        step = next(steps, None)
        if step is None:
            raise KeyboardInterrupt
        if isinstance(step, Exception):
            raise step
        step()
        return original_next(self)

    monkeypatch.setattr(changes, "__next__", next_)
    code, out, err = run("service", "watch", "web")
    assert (code, err) == (130, "waiting: timed out\n\n")
    assert out == b"up web/a a:1\nchanged web/a a:2\ndown web/a a:2\n"


def test_text_output_omits_the_state_of_an_agent(monkeypatch, capsys):
    monkeypatch.setattr(
        "kvstore.cli.services.output.current_options", lambda: SimpleNamespace(write_out="simple")
    )
    value = b'{"address":"a:1","metadata":{"consul":"{}","team":"x"}}'
    item = Item(b"services/web/a", value, 1, 1, 1)
    ChangePrinter(dict, passing=False).replace([item], 1)
    write_list([item], {item.key_bytes: "passing"}, 1, None)
    out = capsys.readouterr().out
    assert (out.count("team=x"), out.count("consul")) == (2, 0)


def test_resync_prints_only_the_differences(monkeypatch, capsys):
    def item(name: str, value: bytes) -> Item:
        return Item(f"services/web/{name}".encode(), value, 1, 1, 1)

    monkeypatch.setattr(
        "kvstore.cli.services.output.current_options", lambda: SimpleNamespace(write_out="json")
    )
    report = ChangePrinter(dict, passing=False)
    report.replace([item("a", b"a:1"), item("b", b"b:1"), item("c", b"c:1")], 3)
    capsys.readouterr()
    report.replace([item("b", b"b:1"), item("c", b"c:2"), item("d", b"d:1")], 9)
    events = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [(one["event"], one["instance"], one["address"], one["revision"]) for one in events] == [
        ("down", "a", "a:1", 9),
        ("changed", "c", "c:2", 9),
        ("up", "d", "d:1", 9),
    ]


def test_passing_selects_the_instances_that_may_receive_traffic(run, db):
    for name in "ab":
        db.put(f"services/web/{name}", '{"address": "a:1", "health": "/"}')
    status = {"revisions": {"services/": 9}, "unhealthy": ["services/web/b"]}

    def statuses(*options):
        rows = json.loads(run("service", "list", "web", "-w=json", *options)[1])["instances"]
        return [row["status"] for row in rows]

    assert statuses("--passing") == ["unchecked", "unchecked"]
    with db.lease(60) as lease:
        db.put("gateway/members/one/1", json.dumps(status), lease=lease)
        assert (statuses(), statuses("--passing")) == (["passing", "failing"], ["passing"])
        warning = run("service", "drain", "web", "a", "--dry-run")[2]
        assert "loses its last healthy instance" in warning
    assert run("service", "list", "--passing")[0] == 2


def test_watch_prints_status_changes(db, monkeypatch, capsys):
    for name in "ab":
        db.put(f"services/web/{name}", '{"address": "a:1", "health": "/"}')
    monkeypatch.setattr(
        "kvstore.cli.services.output.current_options", lambda: SimpleNamespace(write_out="simple")
    )
    statuses = {b"services/web/a": "passing", b"services/web/b": "starting"}
    report = ChangePrinter(statuses.copy, passing=True)
    report.replace(db.items("services/"), 3)
    statuses[b"services/web/a"] = "failing"
    report.change({})
    assert capsys.readouterr().out.splitlines() == [
        "up web/a a:1 health=/",
        "down web/a a:1 health=/ status=failing",
        "up web/b a:1 health=/ status=starting",
    ]


def test_instance_is_started_only_once_it_is_registered(run, db, monkeypatch, tmp_path):
    file, states = tmp_path / "registered", []
    address = f"127.0.0.1:{free_ports(1)[0]}"
    options = [*REGISTER, f"--address={address}", "--health=/up"]
    options += ["--when-ready", f"--ready-file={file}"]

    def check(url, _host, _seconds):
        states.append(url.geturl())
        return SimpleNamespace(status=200, fault="")

    monkeypatch.setattr("kvstore.tools.processes.readiness._request", check)

    def notify(state):
        states.append(state)
        signal.raise_signal(signal.SIGTERM)

    monkeypatch.setattr("kvstore.shared.runtime.sd_notify.notify", notify)
    assert (run(*options)[0], states) == (0, [f"http://{address}/up", "READY=1"])
    file.touch()
    denied = KvError(Code.PERMISSION_DENIED, "denied")
    monkeypatch.setattr(Registration, "__enter__", Mock(side_effect=denied))
    code, _, err = run(*options)
    assert (code, states.count("READY=1"), file.exists()) == (1, 1, False)
    assert "cannot register the instance: denied" in err


@pytest.mark.parametrize("command", ["drain", "deregister"])
def test_dry_run_predicts_the_drain_of_an_expired_instance(command, run, db, kvstore_server):
    with db.lease(600) as lease:
        db.put("services/web/1", '{"address": "127.0.0.1:1", "health": "/"}', lease=lease)
        expire(kvstore_server, lease.id)
    drain = ("service", command, "web", "1")
    for code in (0, 1):  # The first drain removes the instance.
        assert (run(*drain, "--dry-run")[0], run(*drain)[0]) == (code, code)


@pytest.mark.usefixtures("ran")
def test_stop_is_marked_as_planned_even_without_a_wait(run, db, kvstore_server):
    db.put("gateway/members/x", '{"address": "b:80"}')
    assert run(*REGISTER, "--address=a:2", "--drain-timeout=0s", "serve") == (7, b"", "")
    machine = kvstore_server.service.machine
    assert Departures(machine, machine.store.revision).manner(b"services/web/a:2") == "drained"
