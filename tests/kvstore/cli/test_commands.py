"""What the commands ask of the cluster, what they print, and their exit codes."""

import json
import re
import subprocess
import sys

import pytest

from kvstore.cli.command_table import COMMANDS
from kvstore.client import UnreachableError
from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.tools.common import retry
from kvstore.types import (
    AlarmMember,
    AlarmResponse,
    AlarmType,
    Event,
    EventType,
    KeyValue,
    LeaseGrantResponse,
    LeaseKeepAliveResponse,
    LeaseLeasesResponse,
    LeaseRevokeResponse,
    LeaseStatus,
    LeaseTimeToLiveResponse,
    Member,
    MemberListResponse,
    RangeResponse,
    ResponseHeader,
    StatusResponse,
    WatchResponse,
)

A = KeyValue(b"a", 1, 3, 2, b"\xff\x00", 0)
RESUMED = "resumed: the cluster is available again\n"
B = KeyValue(b"b", 2, 2, 1, b"2", 0)
GONE = KeyValue(b"a", 0, 4, 0, b"", 0)


class FakeStream:
    def __init__(self, responses):
        self.responses = iter(responses)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        pass

    def __iter__(self):
        return self.responses


def test_get_prints_keys_and_values_as_they_are(fake, run):
    fake.responses["range"] = RangeResponse(kvs=[A, B], count=2)
    assert run("get", "a", "--prefix") == (0, b"a\n\xff\x00\nb\n2\n", "")
    assert fake.calls[-1][1] == ({"key": "YQ==", "range_end": "Yg=="},)
    assert run("get", "a", "--print-value-only")[1] == b"\xff\x00\n2\n"
    assert run("get", "a", "--keys-only")[1] == b"a\nb\n"
    assert run("get", "a", "--count-only")[1] == b"2\n"


def test_get_passes_its_options_on(fake, run):
    fake.responses["range"] = RangeResponse()
    code, out, _ = run(
        "get", "--from-key", "", "--rev=4", "--limit=3", "--order=descend", "--sort-by=modify",
        "--consistency=s", "--min-mod-rev=2", "--max-mod-rev=3", "--min-create-rev=1",
        "--max-create-rev", "5",
    )  # fmt: skip
    assert (code, out) == (0, b"")
    assert fake.calls[-1][1][0] == {
        "key": "AA==", "range_end": "AA==", "limit": 3, "revision": 4, "sort_order": "DESCEND",
        "sort_target": "MOD", "serializable": True, "min_mod_revision": 2, "max_mod_revision": 3,
        "min_create_revision": 1, "max_create_revision": 5,
    }  # fmt: skip


def test_json_output_is_the_whole_response(fake, run):
    fake.responses["range"] = RangeResponse(ResponseHeader(1, 2, 3, 4), [B], False, 1)
    code, out, _ = run("get", "b", "-w", "json")
    assert code == 0
    assert json.loads(out) == {
        "header": {"cluster_id": 1, "member_id": 2, "revision": 3, "raft_term": 4},
        "kvs": [
            {"key": "Yg==", "create_revision": 2, "mod_revision": 2, "version": 1, "value": "Mg=="}
        ],
        "count": 1,
    }


def test_a_range_has_one_end(fake, run):
    code, _, err = run("del", "a", "c", "--prefix")
    assert code == 2
    assert "are mutually exclusive" in err


def test_watch_prints_events(fake, run):
    fake.responses["watch"] = FakeStream(
        [
            WatchResponse(events=[Event(EventType.PUT, B), Event(EventType.DELETE, GONE)]),
            WatchResponse(header=ResponseHeader(revision=9)),
        ]
    )
    expected = b"PUT\nb\n2\nDELETE\na\n\nprogress notify: 9\n"
    assert run("watch", "--prefix", "", "--rev=3", "--progress-notify") == (0, expected, "")
    assert fake.calls[-1][1] == (b"\0", b"\0")
    assert fake.calls[-1][2]["start_revision"] == 3


def test_watch_command_receives_the_revision_of_each_change(fake, run):
    events = [Event(EventType.PUT, KeyValue(key=b"a", mod_revision=each)) for each in (7, 8)]
    response = WatchResponse(header=ResponseHeader(revision=8), events=events)
    fake.responses["watch"] = FakeStream([response])
    code, out, _ = run("watch", "a", "--", "sh", "-c", "echo $ETCD_WATCH_REVISION")
    assert (code, out.splitlines()[-2:]) == (0, [b"7", b"8"])


def test_watch_reports_unreachable_members_and_resumes(fake, run, monkeypatch):
    monkeypatch.setattr(retry, "RETRY_SECONDS", 0)
    steps = iter(
        [
            UnreachableError(Code.UNAVAILABLE, "no answer"),
            UnreachableError(Code.UNAVAILABLE, "no answer"),
            WatchResponse(events=[Event(EventType.PUT, B)]),
            ErrorKind.PERMISSION_DENIED.error(),
        ]
    )

    class Stream(FakeStream):
        def __iter__(self):
            step = next(steps)
            if isinstance(step, Exception):
                raise step
            yield step

    fake.responses["watch"] = Stream([])
    code, out, err = run("watch", "b")
    assert (code, out) == (1, b"PUT\nb\n2\n")
    assert err.startswith(f"waiting: no answer\n{RESUMED}error: etcdserver: permission denied\n")


def test_lease_commands(fake, run, monkeypatch):
    fake.responses.update(
        lease_grant=LeaseGrantResponse(ID=0x2A, TTL=60),
        lease_revoke=LeaseRevokeResponse(),
        lease_keep_alive=LeaseKeepAliveResponse(ID=0x2A, TTL=60),
        lease_time_to_live=[
            LeaseTimeToLiveResponse(ID=0x2A, TTL=59, grantedTTL=60, keys=[b"b", b"a"]),
            LeaseTimeToLiveResponse(ID=0x2A, TTL=-1),
        ],
        lease_list=LeaseLeasesResponse(leases=[LeaseStatus(0x2A)]),
    )
    name = b"lease 000000000000002a "
    assert run("lease", "grant", "60")[1] == name + b"granted with TTL(60s)\n"
    assert run("lease", "revoke", "2a")[1] == name + b"revoked\n"
    assert run("lease", "keep-alive", "2a", "--once")[1] == name + b"keepalived with TTL(60)\n"
    assert run("lease", "timetolive", "2a", "--keys")[1] == (
        name + b"granted with TTL(60s), remaining(59s), attached keys([a b])\n"
    )
    assert run("lease", "timetolive", "2a")[1] == name + b"already expired\n"
    assert run("lease", "list")[1] == b"found 1 leases\n000000000000002a\n"
    code, _, err = run("lease", "revoke", "xyz")
    assert code == 2
    assert "hexadecimal" in err


@pytest.mark.parametrize("command", ["lease timetolive", "lease revoke", "put a b --lease"])
def test_decimal_lease_id_is_rejected_with_its_hexadecimal_form(fake, run, command):
    code, _, err = run(*command.split(), "1307952210956854222")
    assert code == 1
    assert "is decimal" in err
    assert "use 1226c79b254523ce" in err


def test_hexadecimal_lease_id_may_have_only_digits(fake, run):
    fake.responses["lease_revoke"] = LeaseRevokeResponse()
    assert run("lease", "revoke", "7999999999999999")[1] == b"lease 7999999999999999 revoked\n"


def test_keep_alive_continues_until_the_lease_is_lost(fake, run, monkeypatch):
    fake.responses["lease_keep_alive"] = [
        LeaseKeepAliveResponse(ID=1, TTL=6),
        LeaseKeepAliveResponse(ID=1, TTL=6),
        ErrorKind.LEASE_NOT_FOUND.error(),
    ]
    pauses: list[float] = []
    monkeypatch.setattr("kvstore.cli.keys.lease.time.sleep", pauses.append)
    code, out, err = run("lease", "keep-alive", "1")
    assert (code, out.count(b"keepalived"), pauses) == (1, 2, [2.0, 2.0])
    assert "lease not found" in err


def renewal(cluster_id, revision):
    header = ResponseHeader(cluster_id=cluster_id, revision=revision)
    return LeaseKeepAliveResponse(header=header, ID=1, TTL=6)


def test_keep_alive_waits_for_a_leader_but_not_for_wrong_endpoints(fake, run, monkeypatch):
    monkeypatch.setattr("time.sleep", lambda _: None)
    silent = UnreachableError(Code.UNAVAILABLE, "timed out")
    gone = ErrorKind.LEASE_NOT_FOUND.error()
    fake.responses.update(status=silent, lease_keep_alive=silent)
    assert run("lease", "keep-alive", "1")[0] == 4
    fake.responses.update(status=None, lease_keep_alive=[silent, silent, renewal(1, 5), gone])
    code, out, err = run("lease", "keep-alive", "1")
    assert (code, out.count(b"keepalived")) == (1, 1)
    assert err.startswith(f"waiting: timed out\n{RESUMED}error: ")


@pytest.mark.parametrize(
    ("second", "confirmed", "message"),
    [
        (renewal(2, 9), 9, "ID changed from 1 to 2"),
        (renewal(1, 3), 4, "revision dropped from 5 to 4"),
        (renewal(1, 3), 5, "lease not found"),
    ],
)
def test_keep_alive_distinguishes_a_replaced_cluster_from_a_lagging_member(
    fake, run, monkeypatch, second, confirmed, message
):
    monkeypatch.setattr("time.sleep", lambda _: None)
    fake.responses["lease_keep_alive"] = [renewal(1, 5), second, ErrorKind.LEASE_NOT_FOUND.error()]
    fake.responses["get"] = RangeResponse(header=ResponseHeader(revision=confirmed))
    code, _, err = run("lease", "keep-alive", "1")
    assert code == 1
    assert message in err


def test_status_asks_each_endpoint_and_fails_if_one_does(fake, run):
    fake.responses["status"] = [
        StatusResponse(ResponseHeader(1, 0x2A, 3, 4), "3.7.1", 2_500_000, 0x2A, 9, 4, 8),
        UnreachableError(Code.UNAVAILABLE, "no answer"),
    ]
    code, out, err = run("status", "--endpoints=a:1,http://b:2")
    assert code == 1
    assert out == b"http://a:1, 2a, API 3.7.1, 2.5 MB, leader, term 4, index 9, applied 8\n"
    assert err == "error: http://b:2: no answer\n"


def test_member_list(fake, run):
    fake.responses["member_list"] = MemberListResponse(
        members=[Member(0x2A, "n1", ("http://p:1",), ("http://c:1", "http://d:1")), Member(0x2B)]
    )
    assert run("member", "list")[1] == (
        b"2a, started, n1, http://p:1, http://c:1,http://d:1, false\n2b, unstarted, , , , false\n"
    )
    assert b"| 2b | unstarted | " in run("member", "list", "-w", "table")[1]


def test_alarm_list_prints_one_alarm_per_line(fake, run):
    raised = [AlarmMember(0x2A, AlarmType.NOSPACE), AlarmMember(8, AlarmType.CORRUPT)]
    fake.responses["alarm_list"] = AlarmResponse(alarms=[*raised, AlarmMember(9, 99)])
    assert run("alarm", "list") == (
        0, b"memberID:2a alarm:NOSPACE\nmemberID:8 alarm:CORRUPT\nmemberID:9 alarm:99\n", ""
    )  # fmt: skip
    fake.responses["alarm_list"] = AlarmResponse()
    assert run("alarm", "list") == (0, b"", "")


def test_alarm_disarm_clears_each_alarm_by_its_own_member_and_type(fake, run):
    raised = [AlarmMember(7, AlarmType.NOSPACE), AlarmMember(8, AlarmType.NOSPACE)]
    fake.responses["alarm_list"] = AlarmResponse(alarms=raised)
    fake.responses["alarm_disarm"] = [
        AlarmResponse(ResponseHeader(revision=3), [raised[0]]),
        AlarmResponse(ResponseHeader(revision=4), [raised[1]]),
    ]
    code, out, _ = run("alarm", "disarm", "-w", "json")
    assert code == 0
    assert json.loads(out) == {
        "header": {"revision": 4},
        "alarms": [{"memberID": 7, "alarm": 1}, {"memberID": 8, "alarm": 1}],
    }
    assert [args for name, args, _ in fake.calls if name == "alarm_disarm"] == [
        (raised[0],),
        (raised[1],),
    ]


def test_alarm_disarm_without_an_alarm_does_nothing(fake, run):
    fake.responses["alarm_list"] = AlarmResponse()
    assert run("alarm", "disarm") == (0, b"", "")
    assert [call[0] for call in fake.calls] == ["connect", "alarm_list"]


def test_endpoints_come_from_the_environment(fake, run, monkeypatch):
    fake.responses["range"] = RangeResponse()
    monkeypatch.setenv("KVSTORE_ENDPOINTS", "a:1, b:2")
    monkeypatch.setenv("KVSTORE_TIMEOUT", "3")
    assert run("get", "k")[0] == 0
    assert fake.calls[0] == ("connect", ("a:1", "b:2"), 3.0)


def test_endpoints_that_are_none_are_wrong_usage(run):
    code, _, err = run("get", "k", "--endpoints=ftp://a:1")
    assert code == 2
    assert "expected http(s)://host:port" in err


@pytest.mark.parametrize(
    ("error", "code", "words"),
    [
        (ErrorKind.NO_SPACE.error(), 1, "error: etcdserver: mvcc: database space exceeded"),
        (ErrorKind.TIMEOUT.unknown_outcome(), 3, "error: outcome unknown: "),
        (UnreachableError(Code.UNAVAILABLE, "no endpoint"), 4, "error: no endpoint"),
    ],
)
def test_exit_codes_distinguish_rejected_unknown_and_unreachable(fake, run, error, code, words):
    fake.responses["put"] = error
    found, out, err = run("put", "k", "v")
    assert (found, out) == (code, b"")
    assert err.startswith(words)
    assert [line for line in err.splitlines()[1:] if not line.startswith("hint: ")] == []


def test_error_is_followed_by_a_hint(fake, run):
    fake.responses["put"] = [ErrorKind.USER_EMPTY.error(), ErrorKind.KEY_NOT_FOUND.error()]
    _, _, err = run("put", "k", "v")
    assert err == (
        "error: etcdserver: user name is empty\n"
        "hint: authentication is enabled: run 'kvstore login' or pass --user; "
        "a service, such as 'kvstore run', needs KVSTORE_TOKEN or KVSTORE_USER\n"
    )
    assert run("put", "k", "v")[2] == "error: etcdserver: key not found\n"
    fake.responses["children"] = KvError(Code.NOT_FOUND, "Not Found")
    assert "the server does not support this request; it may be etcd" in run("tree")[2]


def test_hints_name_commands_and_options_that_exist(run):
    from kvstore.tools.common.hints import HINTS

    for hint in HINTS.values():
        for words in re.findall(r"'kvstore ([a-z-]+(?: [a-z-]+)?)", hint):
            assert run(*words.split(), "--help")[0] == 0, words


def test_every_command_of_the_table_exists_and_helps(run):
    for name in COMMANDS:
        code, out, _ = run(name, "--help")
        assert code == 0
        assert out.startswith(f"Usage: kvstore {name} ".encode())
    assert run("nonsense")[0] == 2
    assert run("--help")[0] == 0


def test_serve_help_names_every_setting_and_its_variable(run):
    from kvstore.member.config.server import settings
    from kvstore.member.config.sources import variables

    _, out, _ = run("serve", "--help")
    text = "".join(out.decode().split())
    for flag in settings():
        assert f"--{flag}" in text
        assert variables(flag)[0] in text


def test_serve_rejects_an_invalid_setting(run):
    code, _, err = run("serve", "--heartbeat-interval=x")
    assert code == 2
    assert "--heartbeat-interval: must be an integer" in err


def test_serve_takes_the_flags_of_etcd_that_it_does_not_have(run, monkeypatch):
    """With a value or, where Go knows a switch, without; shown in no help."""
    from kvstore.cli.serve import serve
    from kvstore.member.config.unsupported import UNSUPPORTED

    seen = []

    def record_and_reject(flags, *_):
        seen.append(flags)
        raise ConfigError("seen")

    monkeypatch.setattr(serve, "load", record_and_reject)
    assert run("serve", "--enable-pprof", "--wal-dir=/w", "--experimental-memory-mlock=x")[0]
    assert seen.pop() == {"enable-pprof": "true", "wal-dir": "/w", "memory-mlock": "x"}
    assert run("serve", "--strict-reconfig-check", "--max-learners=2")[0]
    assert seen.pop() == {"strict-reconfig-check": "true", "max-learners": "2"}
    for flag in UNSUPPORTED:
        run("serve", f"--{flag}=x")
        assert seen.pop() == {flag: "x"}
    assert b"--enable-pprof" not in run("serve", "--help")[1]


def test_serve_rejects_an_incomplete_key_pair_and_an_unknown_flag(run):
    code, _, err = run("serve", "--client-cert-auth", "--cert-file", "a.pem")
    assert code == 2
    assert "--cert-file: requires --key-file" in err
    code, _, err = run("serve", "--nonsense=1")
    assert code == 2
    assert "No such option" in err


@pytest.mark.parametrize(
    ("arguments", "unused"),
    [
        (["--help"], ["msgspec", "kvstore.client", "subprocess"]),
        (["get", "--help"], ["kvstore.client.store", "kvstore.client.watch.watcher", "subprocess"]),
        (["get", "--help"], ["ssl", "logging", "concurrent.futures"]),
        (["get", "--help"], ["hashlib", "kvstore.atomic_file", "webbrowser"]),
        (["put", "--help"], ["kvstore.cli.rollout.command", "kvstore.cli.keys.editor", "yaml"]),
        (["edit", "--help"], ["kvstore.cli.rollout.command", "kvstore.cli.keys.edit_prefix"]),
    ],
)
def test_short_commands_import_only_what_they_use(arguments, unused):
    script = f"import sys, kvstore.cli.main as m; m.main({arguments}); print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert set(modules).isdisjoint(unused)


def test_asking_imports_no_server():
    """So that `kvstore get` starts in a fraction of the time that aiohttp alone takes."""
    script = (
        "import sys; from kvstore.cli.main import main; main(['get', '--help']); "
        "heavy = {'aiohttp', 'asyncio', 'rich', 'yaml', 'uvloop', 'kvstore.member.config'}; "
        "sys.exit(str(sorted(heavy & set(sys.modules)) if heavy & set(sys.modules) else ''))"
    )
    response = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
    assert response.stderr.strip() == ""


def test_asking_gateways_imports_no_aiohttp():
    script = "import sys, kvstore.cli.gateway.commands; print('aiohttp' in sys.modules)"
    response = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
    assert response.stdout == "False\n"


def test_store_factory_loads_its_modules_before_workers_fork():
    script = (
        "import socket, sys, kvstore; from kvstore.client.lowlevel import async_store_factory; "
        "server = socket.create_server(('127.0.0.1', 0)); "
        "create = async_store_factory(kvstore.connect('%s:%d' % server.getsockname()).transport); "
        "before = set(sys.modules); create(); print(set(sys.modules) - before)"
    )
    response = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
    assert response.stdout == "set()\n", response.stderr


@pytest.mark.long
def test_node_starts_without_importing_optional_modules():
    """Only nodes with TLS need the library that signs."""
    script = "import sys, kvstore.member.daemon; print({'cryptography'} & set(sys.modules))"
    response = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
    assert response.stdout == "set()\n", response.stderr


def test_serve_requires_assertions():
    arguments = [sys.executable, "-O", "-m", "kvstore.cli", "serve"]
    response = subprocess.run(arguments, capture_output=True, text=True, timeout=30)
    assert response.returncode == 2
    assert "-O" in response.stderr


def test_unsupported_usage_is_rejected_with_an_alternative(fake, run):
    for words, hint in (
        ("check", "'etcdctl check perf'"),
        ("check perf --load=s", "'etcdctl check perf'"),
        ("get a --endpoints=unix:///run/a", "add http://HOST:PORT to the node's"),
        ("get a --endpoints=b:1,unix:a", "add http://HOST:PORT to the node's"),
    ):
        code, _, err = run(*words.split())
        assert (code, hint in err) == (2, True), err
    assert fake.calls == []
