"""Common mistakes get a way forward on standard error, with the same output and exit code."""

import json
import socket
import threading

import pytest

from kvstore.cli.common.global_options import DEFAULT_ENDPOINT
from kvstore.cli.keys import watch
from kvstore.client import Client, UnreachableError
from kvstore.client.lowlevel import error_from_response
from kvstore.client.transport.sync import Transport
from kvstore.errors import Code, ErrorKind
from kvstore.health.models import EndpointStatus
from kvstore.shared.http.tls.transport import PLAIN_HTTP
from kvstore.tools.doctor import diagnose
from kvstore.tools.doctor.probe import EndpointHealth
from kvstore.types import Member, MemberListResponse, StatusResponse, calls

pytest_plugins = ["kvstore.testing.fixtures"]


def at_terminal(monkeypatch, *, is_terminal=True):
    for module in ("get", "kv", "watch"):
        monkeypatch.setattr(f"kvstore.cli.keys.{module}.is_interactive", lambda: is_terminal)


@pytest.mark.parametrize(("command", "output"), [("get", b""), ("del", b"0\n"), ("watch", b"")])
@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("app/db", "--prefix app/db/"),
        ("app/db/", "--prefix app/db/"),
        ("/app/db/host", "app/db/host"),
        ("/app/db", "--prefix app/db/"),
        ("--prefix /app/", "--prefix app/"),
        ("registry/pod", "/registry/pod"),
        ("app/d", ""),
        ("--prefix other/", ""),
    ],
)
def test_key_that_matches_nothing_gets_the_likely_command(
    db, run, monkeypatch, command, output, typed, meant
):
    db.put("app/db/host", "db1")
    db.put("/registry/pod", "web")
    monkeypatch.setattr(watch, "_follow", lambda *_, **__: None)
    at_terminal(monkeypatch)
    code, out, err = run(command, *typed.split())
    assert (code, out) == (0, output)
    assert err.partition("try: ")[2] == (meant and f"kvstore {command} {meant}\n")
    at_terminal(monkeypatch, is_terminal=False)
    assert run(command, *typed.split()) == (0, output, "")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("/app/db/host", "app/db/host"), ("/app/db", "--prefix app/db/"), ("/x", "--prefix /x")],
)
def test_history_of_a_key_with_a_leading_slash_gets_the_likely_command(db, run, typed, meant):
    db.put("app/db/host", "db1")
    code, _, err = run("history", typed)
    assert code == 1
    assert err.endswith(f": kvstore history {meant}\n")


def test_watch_of_an_existing_key_gets_no_hint(db, run, monkeypatch):
    db.put("app", "1")
    db.put("app/child", "2")
    monkeypatch.setattr(watch, "_follow", lambda *_, **__: None)
    at_terminal(monkeypatch)
    assert run("watch", "app") == (0, b"", "")


def test_only_the_first_key_with_a_leading_slash_gets_a_hint(db, run, monkeypatch):
    at_terminal(monkeypatch)
    code, out, err = run("put", "/app/a", "1")
    assert (code, out, "/app/a and app/a are different keys" in err) == (0, b"OK\n", True)
    assert run("put", "/app/b", "2") == (0, b"OK\n", "")
    assert db.get("/app/a").text == "1"


@pytest.mark.parametrize("group", ["lease", "member", "user"])
def test_help_of_a_group_ignores_global_options(run, group):
    assert run("--endpoints", "a:1", group, "--help") == run(group, "--help")
    assert run("--endpoints", "a:1", group)[0] == 2


def test_gateway_port_is_recognized(fake, run):
    problem = {"status": 404, "title": "No route matches this request", "detail": "Add one."}
    fake.responses["range"] = error_from_response(404, json.dumps(problem).encode(), safe=True)
    code, _, err = run("get", "k", "--endpoints=a:8080")
    assert code == 1
    assert err.startswith(
        "error: No route matches this request\nhint: this is the port of a gateway"
    )


def test_port_without_tls_gets_no_advice_about_certificates(run):
    def respond_in_plain_text():
        with listener.accept()[0] as connection:
            connection.recv(65536)
            connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = threading.Thread(target=respond_in_plain_text, daemon=True)
        server.start()
        code, _, err = run("get", "k", f"--endpoints=https://127.0.0.1:{listener.getsockname()[1]}")
        server.join()
    assert code == 4
    assert "this port does not use TLS" in err
    assert "not a gateway's port" in err
    assert "--cacert" not in err


@pytest.mark.parametrize(
    "command", ["get k", "endpoint health", "endpoint status", "doctor", "upgrade status"]
)
@pytest.mark.parametrize(
    ("options", "uses_tls", "has_hint"),
    [
        ("", False, True),
        ("--endpoints=a:1", True, True),
        ("--endpoints=https://a:1", False, True),
        ("--endpoints=a:1", False, False),
        ("--config=admin.yaml", False, False),
    ],
)
def test_forgotten_configuration_is_suggested(
    fake, run, monkeypatch, tmp_path, command, options, uses_tls, has_hint
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "admin.yaml").write_text(f"endpoints: {DEFAULT_ENDPOINT}\n")
    error = UnreachableError(Code.UNAVAILABLE, "Connection refused")
    plain = error_from_response(400, PLAIN_HTTP.partition(b"\r\n\r\n")[2], safe=True)
    failure = plain if uses_tls else error
    fake.responses.update(range=failure, check_health=failure, status=failure)
    probed = EndpointHealth(EndpointStatus(url="http://a:1", error=failure.message))
    monkeypatch.setattr(diagnose, "ask", lambda *_: probed)
    code, _, err = run(*command.split(), *options.split())
    assert code != 0
    assert ("export KVSTORE_CONFIG=DIR/admin.yaml" in err) == has_hint
    assert ("for a service, use its own client.yaml" in err) == has_hint


def test_health_reports_that_the_advertised_addresses_do_not_resolve(run, monkeypatch):
    def no_such_name(*_, **__):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    rows = [Member(it, f"n{it}", (), (f"http://node{it}.invalid:2379",)) for it in (1, 2)]
    monkeypatch.setattr(Client, "member_list", lambda _: MemberListResponse(members=rows))
    monkeypatch.setattr("kvstore.resolver._hides_outages", lambda: False)
    monkeypatch.setattr(socket, "getaddrinfo", no_such_name)
    code, out, err = run("endpoint", "health", "--cluster", "--endpoints=given.invalid:1")
    assert (code, out) == (1, b"")
    assert "do not resolve on this machine: node1.invalid, node2.invalid" in err
    assert "unhealthy" not in err


def test_slow_response_names_the_timeout(run):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"--endpoints=http://127.0.0.1:{silent.getsockname()[1]}"
        assert "raise --command-timeout" in run(endpoint, "--command-timeout=0.5", "get", "a")[2]


@pytest.mark.parametrize("has_leader", [False, True])
def test_timeout_without_a_leader_names_that_cause(run, monkeypatch, has_leader):
    async def invoke(_, row, request, **options):
        if row is calls.STATUS:
            return StatusResponse(errors=[] if has_leader else [ErrorKind.NO_LEADER.message])
        raise UnreachableError(Code.UNAVAILABLE, "no response from http://n1:1: timed out")

    monkeypatch.setattr(Transport, "invoke", invoke)
    err = run("--endpoints=n1.invalid:1", "get", "a")[2]
    assert ("no leader at http://n1.invalid:1: a majority" in err) is not has_leader
    assert ("raise --command-timeout" in err) is has_leader


def test_timeout_without_credentials_names_a_lost_leader(run, monkeypatch):
    async def invoke(_, row, request, **options):
        if row is calls.STATUS:
            raise ErrorKind.USER_EMPTY.error()
        raise UnreachableError(Code.UNAVAILABLE, "no response from http://n1:1: timed out")

    health = 503, b'{"health":"false","reason":"RAFT NO LEADER"}'
    monkeypatch.setattr(Transport, "invoke", invoke)
    monkeypatch.setattr("kvstore.tools.doctor.probe._HealthRequest._send", lambda *_: health)
    assert "no leader at http://n1.invalid:1" in run("--endpoints=n1.invalid:1", "get", "a")[2]
