"""Readiness checks by URL and by command."""

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer

import pytest

from kvstore.tools.processes import readiness
from kvstore.tools.processes.readiness import Readiness
from tests.e2e.processes import wait_for


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(int(self.path[1:4]))
        self.end_headers()

    def log_message(self, *_):
        pass


def problem(target: str) -> str:
    """Return the result of one attempt."""
    check = Readiness(target)
    unfinished, passes = check.problem, []

    def is_finished() -> bool:
        passes.append(check.poll({"PORT": "80; $(x)"}))
        return check.problem != unfinished

    wait_for("the attempt ends", is_finished, 60)
    return "" if passes[-1] else check.problem


@pytest.mark.e2e
def test_url_needs_a_successful_status_or_a_connection():
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        address = f"127.0.0.1:{server.server_port}"
        try:
            for url in (
                f"http://{address}/204/grö ße",
                f"http://{address}/302",
                f"tcp://{address}",
            ):
                assert problem(url) == ""
            assert problem(f"http://{address}/503?key=x") == f"http://{address}/503: status 503"
        finally:
            server.shutdown()
    assert problem(f"tcp://{address}") == f"tcp://{address}: Connection refused"


@pytest.mark.e2e
def test_any_status_on_any_path_is_a_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readiness, "ATTEMPT_SECONDS", 0.01)
    has_database, responds = threading.Event(), threading.Event()

    class SlowHandler(Handler):
        def do_GET(self) -> None:
            if self.path == "/ready":
                has_database.wait()
            elif responds.is_set():
                self.send_response(404)
                self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), SlowHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        check = Readiness(f"http://127.0.0.1:{server.server_port}/ready")

        def is_alive() -> bool:
            assert not check.poll({}, 0)
            return check.poll_liveness()

        try:
            wait_for("no path responds", lambda: not is_alive(), 60)
            responds.set()
            wait_for("another path responds", is_alive, 60)
        finally:
            has_database.set()
            server.shutdown()


def test_command_gets_the_variables_and_has_a_time_limit(monkeypatch):
    assert problem("""test "$PORT" = '80; $(x)'""") == ""
    assert problem("echo no; exit 2") == "the --ready command exited with code 2: no"
    monkeypatch.setattr(readiness, "ATTEMPT_SECONDS", 0.01)
    assert problem("sleep 300") == "the --ready command did not finish within 0.01s"


def test_without_a_shell_only_a_command_is_rejected(monkeypatch, tmp_path):
    monkeypatch.setattr(readiness, "SHELL", str(tmp_path / "sh"))
    with pytest.raises(ValueError, match="sh, which does not exist; use http://"):
        Readiness("/server -check")
    assert Readiness("tcp://127.0.0.1:1").problem == "the check has not finished"


@pytest.mark.parametrize(
    ("target", "message"),
    [
        (" ", "a URL or a command"),
        ("localhost:8080/ready", "has no scheme"),
        ("tcp://localhost", "tcp://HOST:PORT"),
        ("grpc://localhost:1", "tcp://HOST:PORT"),
        ("http://localhost:99999", "out of range"),
        ("http://ann:x@localhost", "credentials"),
    ],
)
def test_invalid_target_is_rejected(target, message):
    with pytest.raises(ValueError, match=message):
        Readiness(target)
