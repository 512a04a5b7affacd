"""A program's failure reaches the verdict on its service."""

import threading
from collections.abc import Callable
from typing import Any

import pytest

from kvstore.client import UnreachableError
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.tools.programs import failure_report, registrar
from kvstore.types import calls
from tests.e2e.processes import wait_for

pytest_plugins = ["kvstore.testing.fixtures"]
pytestmark = pytest.mark.usefixtures("db")

type Run = Callable[..., tuple[int, bytes, str]]
REGISTER = ("service", "register", "--name=web", "--address=127.0.0.1:1", "--instance=a")
DOWN = "service web is down: no instances, a failed: "


def alarms(run: Run) -> str:
    return run("service", "list")[2]


def new_registrar(db: Any, log: Callable[[str], None]) -> registrar.Registrar:
    return registrar.Registrar(
        db, "web", address="127.0.0.1:1", instance="a", ttl=60, drain_timeout=0, log=log, health=""
    )


def before_reports(db: Any, monkeypatch: pytest.MonkeyPatch, hook: Callable[[], None]) -> None:
    original = db.transport.invoke

    def invoke(call: Any, *arguments: Any, **options: Any) -> Any:
        if call is calls.HEALTH_REPORT:
            hook()
        return original(call, *arguments, **options)

    monkeypatch.setattr(db.transport, "invoke", invoke)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["false"], "false exited with code 1"),
        (["--when-ready", "true"], "true exited with code 0 before it was ready"),
        (["/missing"], "/missing: No such file or directory"),
    ],
)
def test_failed_command_is_down_until_deregistered(
    run: Run, db: Any, arguments: list[str], reason: str
) -> None:
    run(*REGISTER, *arguments)
    assert db.instances("web") == []
    assert alarms(run).startswith(DOWN + reason)
    assert run("service", "deregister", "--dry-run", "web", "a")[0] == 0
    assert alarms(run).startswith(DOWN)
    assert run("service", "deregister", "web", "a")[0] == 0
    assert alarms(run) == ""


def test_finished_job_ends_the_alarm(run: Run) -> None:
    run(*REGISTER, "false")
    run(*REGISTER, "true")
    assert alarms(run) == ""


def test_report_outlasts_an_outage_without_blocking(
    run: Run, db: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    recovered = threading.Event()

    def hang() -> None:
        if not recovered.is_set():
            recovered.wait()
            raise UnreachableError(Code.UNAVAILABLE, "gone")

    before_reports(db, monkeypatch, hang)
    monkeypatch.setattr(registrar, "DEREGISTER_SECONDS", 0.1)
    monkeypatch.setattr(failure_report, "RETRY_SECONDS", 0.01)
    holder = new_registrar(db, print)
    holder.fail("\udcff\x1b crashed")
    holder.deregister()
    recovered.set()
    wait_for("the alarm", lambda: alarms(run).startswith(DOWN), 60.0)
    assert "\x1b" not in alarms(run)


@pytest.mark.parametrize(
    ("error", "warnings"),
    [
        (KvError(Code.UNIMPLEMENTED, "unknown method"), 0),
        (ErrorKind.LEASE_NOT_FOUND.error(), 0),
        (KvError(Code.PERMISSION_DENIED, "denied"), 1),
    ],
)
def test_rejected_report_is_logged_unless_the_server_lacks_support(
    db: Any, monkeypatch: pytest.MonkeyPatch, error: KvError, warnings: int
) -> None:
    def reject() -> None:
        raise error

    before_reports(db, monkeypatch, reject)
    lines: list[str] = []
    new_registrar(db, lines.append).fail("crashed")
    assert len(lines) == warnings
