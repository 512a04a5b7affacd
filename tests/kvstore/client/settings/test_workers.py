"""How a process identifies its program, and which exits count as crashes."""

import os
import sys
from types import SimpleNamespace

import pytest

from kvstore import types as t
from kvstore.client.settings import workers
from kvstore.client.transport.sync_bridge import forbids_threads


@pytest.mark.parametrize(
    ("error", "failure"),
    [
        (None, ""),
        (KeyboardInterrupt(), ""),
        (SystemExit(), ""),
        (SystemExit(155), ""),
        (SystemExit(3), "a process exited with status 3"),
        (SystemExit("a secret"), "a process exited with status 1"),
        (ValueError("a secret"), "uncaught ValueError"),
    ],
)
def test_only_errors_are_crashes(error: BaseException | None, failure: str) -> None:
    assert workers.failure_of(error) == failure


def test_descendants_keep_the_identity_of_the_main_process() -> None:
    reporter = t.Reporter([b"shop/"], "web-1", "s")
    for _ in range(2):
        workers.join_parent(reporter)
        assert reporter == t.Reporter([b"shop/"], f"web-1-{os.getpid()}", "s", "web-1", "s")


def test_uwsgi_master_runs_threads_only_with_fork_hooks(monkeypatch: pytest.MonkeyPatch) -> None:
    assert not forbids_threads()
    uwsgi = SimpleNamespace(masterpid=os.getpid, opt={})
    monkeypatch.setitem(sys.modules, "uwsgi", uwsgi)
    assert forbids_threads()
    uwsgi.opt["py-call-uwsgi-fork-hooks"] = True
    assert not forbids_threads()
