"""Tests for ``kvstore lock`` and ``kvstore elect``."""

import logging
import os
import signal
import sys
from contextlib import AbstractContextManager
from typing import Any

import pytest

from kvstore.cli.keys import lock as lock_commands
from kvstore.client import ClusterChangedError, WatchCanceledError
from kvstore.errors import Code, KvError
from kvstore.tools.common import retry
from kvstore.tools.processes.process_tree import identify
from kvstore.types import Event, EventType, KeyValue, RangeResponse, ResponseHeader, WatchResponse

pytest_plugins = ["kvstore.testing.fixtures"]

SHOW = "import os; print(os.environ['{0}_LOCK_KEY'], os.environ['{0}_LOCK_REV'], flush=True)"


@pytest.fixture
def held(fake, monkeypatch):
    """Return a fake cluster that grants locks immediately."""

    class FakeLock:
        fence = 9

        def __init__(self, _transport, name, *, value, ttl, timeout, on_lost):
            assert timeout is None
            self._arguments = (name, value, ttl)
            self.key = name + b"/4d"
            if fake.loses:
                on_lost()

        def __enter__(self):
            fake.calls.append(("acquire", self._arguments, {}))
            fake.wait()

        def __exit__(self, *_):
            fake.calls.append(("release", (), {}))

    fake.loses = False
    fake.wait = lambda: None
    monkeypatch.setattr("kvstore.client.store.Leadership", FakeLock)
    fake.responses["get"] = RangeResponse()
    return fake


class Interrupted:
    def wait(self, timeout=None):
        raise KeyboardInterrupt


@pytest.fixture
def interrupted(monkeypatch):
    """Simulate Ctrl-C as soon as the command is only holding the lock."""
    hold = lock_commands._hold
    held: Any = Interrupted()
    monkeypatch.setattr(lock_commands, "_hold", lambda _: hold(held))


def names(fake):
    return [call[0] for call in fake.calls if call[0] not in ("connect", "get")]


@pytest.mark.parametrize("prefix", ["KVSTORE", "ETCD"])
def test_command_runs_under_the_lock_and_gets_its_key_and_fencing_token(held, run, prefix):
    code, out, err = run("lock", "lock", sys.executable, "-c", SHOW.format(prefix))
    assert (code, out, err) == (0, b"lock/4d 9\n", "")
    assert names(held) == ["acquire", "release"]


def test_exit_code_of_the_command_is_propagated(held, run):
    assert run("lock", "--ttl=5", "lock", sys.executable, "-c", "exit(7)")[0] == 7
    assert next(call for call in held.calls if call[0] == "acquire")[1] == (b"lock", b"", 5)
    script = "import os, signal; os.kill(os.getpid(), signal.SIGKILL)"
    assert run("lock", "lock", sys.executable, "-c", script)[0] == 128 + 9
    assert held.calls[-1][0] == "release"


def test_lock_is_released_if_the_command_cannot_start(held, run):
    code, _, err = run("lock", "lock", "no-such-command")
    assert (code, held.calls[-1][0]) == (1, "release")
    assert "no-such-command: No such file" in err


def test_options_may_follow_the_name_but_not_the_command(held, run):
    code, _, err = run("lock", "lock", "--ttl=5", "no-such-command", "--ttl=6")
    fix = "install it in PATH or give its path, and pass its arguments as separate words"
    assert (code, err) == (1, f"Error: no-such-command: No such file or directory; {fix}\n")
    assert [args for name, args, _ in held.calls[1:] if name == "acquire"] == [(b"lock", b"", 5)]


def test_command_is_terminated_when_the_lease_is_lost(held, run):
    held.loses = True
    script = "import threading; threading.Event().wait()"
    code, _, err = run("lock", "lock", sys.executable, "-c", script)
    assert code == 1
    assert "lease expired" in err
    assert "command was terminated" in err


def test_lock_is_held_until_ctrl_c_and_then_released(held, run, interrupted):
    assert run("lock", "lock") == (0, b"lock/4d\n\n", "")
    assert names(held) == ["acquire", "release"]


def test_lost_lease_is_reported(held, run):
    held.loses = True
    code, out, err = run("lock", "lock")
    assert (code, out) == (1, b"lock/4d\n\n")
    assert "another client may hold the lock" in err


def test_lock_waits_for_a_leader_and_reports_it(held, run, interrupted, monkeypatch):
    monkeypatch.setattr(retry, "RETRY_SECONDS", 0)
    no_leader = KvError(Code.UNAVAILABLE, "no leader", retryable=True)
    held.responses.update(status=None, get=[no_leader, no_leader, RangeResponse()])
    held.wait = lambda: logging.getLogger("kvstore.client").info("the waiter resumed")
    code, _, err = run("lock", "lock")
    assert code == 0
    assert (
        err == "waiting: no leader\nresumed: the cluster is available again\nthe waiter resumed\n"
    )


def test_ctrl_c_leaves_no_lease(db, run, interrupted):
    code, out, _ = run("lock", "lock")
    assert (code, out[:5], list(db.items("lock/"))) == (0, b"lock/", [])
    assert run("lease", "list")[1] == b"found 0 leases\n"
    assert run("lock", "")[0] == 2


def test_leader_resigns_on_ctrl_c(held, run, interrupted):
    assert run("elect", "e", "v") == (0, b"e/4d\nv\n", "")
    assert held.calls[-2:] == [("acquire", (b"e", b"v", 10), {}), ("release", (), {})]


def test_listen_prints_each_leader(fake, run):
    def pair(number, revision, value=b""):
        return KeyValue(b"e/%d" % number, number, revision, 1, value)

    class Stream(AbstractContextManager[Any]):
        def __init__(self, *steps):
            self._steps = list(steps)

        def __exit__(self, *_):
            pass

        def __iter__(self):
            step = self._steps.pop(0)
            if isinstance(step, Exception):
                raise step
            yield WatchResponse(events=step)

    events = [
        Event(EventType.PUT, pair(3, 3, b"waits")),
        Event(EventType.PUT, pair(2, 4, b"w")),
        # Both leave in one revision, so the second never leads.
        Event(EventType.DELETE, pair(2, 5)),
        Event(EventType.DELETE, pair(3, 5)),
    ]
    header = ResponseHeader(cluster_id=7, revision=2)
    fake.responses["get"] = [
        RangeResponse(header, [pair(2, 2, b"v")]),
        RangeResponse(header, [pair(9, 9, b"later"), pair(8, 8, b"x")]),
    ]
    compacted = WatchCanceledError(Code.OUT_OF_RANGE, "compacted", 8)
    fake.responses["watch"] = [Stream(events, compacted), Stream(ClusterChangedError("its ID"))]
    code, out, err = run("elect", "--listen", "e")
    assert (code, out) == (1, b"e/2\nv\ne/2\nw\ne/8\nx\n")
    assert "leaders may have been skipped" in err
    assert "replaced or restored" in err
    assert fake.calls[-1][2]["cluster_id"] == 7


def test_value_is_required_to_campaign_and_rejected_with_listen(fake, run):
    assert run("elect", "e")[0] == 2
    assert run("elect", "--listen", "e", "v")[0] == 2
    assert names(fake) == []


LEAVE_CHILD = """
import os, signal, subprocess, sys
child = subprocess.Popen(["sleep", "100"], start_new_session={is_daemon})
print(child.pid, flush=True)
{ending}
"""


@pytest.mark.parametrize("is_daemon", [False, True])
@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ("os.kill(os.getppid(), signal.SIGHUP); child.wait()", 129),
        ("os.kill(os.getppid(), signal.SIGUSR1); child.wait()", 128 + signal.SIGUSR1),
        ("os.kill(os.getpid(), signal.SIGKILL)", 137),
        ("", 0),
    ],
    ids=["hangup", "other signal", "killed", "finished"],
)
def test_processes_of_the_command_end_with_the_lock(held, run, ending, code, is_daemon):
    script = LEAVE_CHILD.format(is_daemon=is_daemon, ending=ending)
    # Under nohup, the signal would be ignored.
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    try:
        result = run("lock", "lock", sys.executable, "-c", script)
    finally:
        signal.signal(signal.SIGHUP, before)
    if survivor := identify(int(result[1])):
        os.kill(survivor.pid, signal.SIGKILL)
    assert result[0] == code
    assert bool(survivor) is (is_daemon and not ending)
