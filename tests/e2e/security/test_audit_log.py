"""Tests for the audit log: all APIs, file rotation and the audit level."""

import signal
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import bcrypt
import grpc
import msgspec

from kvstore.member.api.grpc.encode import encode
from kvstore.member.rpc.credentials.failed_logins import UNDELAYED_FAILURES
from kvstore.types import PutRequest
from tests.e2e.cluster import free_ports
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.processes import READY_LINE, wait_for

WAIT_SECONDS = 10.0
PUT = b'{"key":"anNvbg==","value":"c2VjcmV0"}'


def send_request(port: int, method: str, path: str, body: bytes) -> int:
    with closing(HTTPConnection("127.0.0.1", port)) as connection:
        connection.request(method, path, body)
        return connection.getresponse().status


def rows(path: Path) -> list[dict[str, Any]]:
    lines = path.read_text().splitlines() if path.exists() else []
    return [msgspec.json.decode(line) for line in lines]


def test_every_api_is_logged_and_moved_file_is_reopened(tmp_path: Path) -> None:
    client, peer = free_ports(2)
    log, moved = tmp_path / "audit.log", tmp_path / "audit.log.1"
    arguments = [
        "serve",
        f"--data-dir={tmp_path / 'data'}",
        f"--listen-client-urls=http://127.0.0.1:{client}",
        f"--listen-peer-urls=http://127.0.0.1:{peer}",
        f"--audit-log={log}",
        "--audit-log-reads",
    ]
    node = Foreground(arguments, tmp_path / "output")
    try:
        node.wait_output(READY_LINE.decode())
        assert send_request(client, "POST", "/v3/kv/put", PUT) == 200
        assert send_request(client, "POST", "/v3/kv/put?", PUT) == 200
        assert send_request(client, "PUT", "/v1/kv/rest", b"secret") == 201
        with grpc.insecure_channel(f"127.0.0.1:{client}") as channel:
            put = channel.unary_unary("/etcdserverpb.KV/Put")
            put(encode(PutRequest(b"grpc", b"secret")), timeout=10)
        wait_for("all log lines", lambda: len(rows(log)) == 4 or None, WAIT_SECONDS)
        log.rename(moved)
        endpoint = f"--endpoints=127.0.0.1:{client}"
        assert kvstore("get", "grpc", endpoint).returncode == 0
        wait_for("a new file", lambda: rows(log) or None, WAIT_SECONDS)

        shown = kvstore("endpoint", "log-level", endpoint)
        assert shown.stdout == f"http://127.0.0.1:{client}, info\n".encode()
        changed = kvstore("endpoint", "log-level", "debug", endpoint)
        assert changed.stdout == f"http://127.0.0.1:{client}, debug\n".encode()
        node.wait_output("changed the log level from info to debug")
        rejected = kvstore("endpoint", "log-level", "loud", endpoint)
        assert rejected.returncode == 1
        assert b"the log level must be debug or info or" in rejected.stderr
        assert node.end(signal.SIGTERM) == 0, node.output()
    finally:
        node.discard()
    shown_rows = [(row["call"], row.get("key"), row["address"]) for row in rows(moved)]
    keys = ["json", "json", "rest", "grpc"]
    assert shown_rows == [("KV/Put", key, "127.0.0.1") for key in keys]
    # Shutdown flushes the remaining records.
    *_, last = rows(log)
    assert (last["call"], last["arguments"], last["outcome"]) == (
        "Log/Level",
        {"level": "loud"},
        "refused",
    )
    assert "secret" not in moved.read_text() + log.read_text()


def test_failed_logins_are_audited_but_not_logged_as_slow(tmp_path: Path) -> None:
    client, peer = free_ports(2)
    log, output = tmp_path / "audit.log", tmp_path / "output"
    arguments = [
        "serve",
        f"--data-dir={tmp_path / 'data'}",
        f"--listen-client-urls=http://127.0.0.1:{client}",
        f"--listen-peer-urls=http://127.0.0.1:{peer}",
        f"--initial-root-password-hash={bcrypt.hashpw(b'top', bcrypt.gensalt(4)).decode()}",
        f"--audit-log={log}",
        "--warning-unary-request-duration=100ms",
    ]
    login = b'{"name": "root", "password": "wrong"}'
    basic = {"Authorization": f"Basic {b64encode(b'root:wrong').decode()}"}
    node = Foreground(arguments, output)
    try:
        node.wait_output(READY_LINE.decode())
        for _ in range(UNDELAYED_FAILURES + 1):
            assert send_request(client, "POST", "/v3/auth/authenticate", login) == 400
        with closing(HTTPConnection("127.0.0.1", client)) as connection:
            connection.request("GET", "/v1/kv/a", headers=basic)
            assert connection.getresponse().status == 401
        count = UNDELAYED_FAILURES + 2
        wait_for("all log lines", lambda: len(rows(log)) == count or None, WAIT_SECONDS)
    finally:
        node.discard()
    assert output.read_text().count("failed login as 'root'") == count
    assert "slow request" not in output.read_text()
