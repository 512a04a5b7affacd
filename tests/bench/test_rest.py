"""Validation, pairing and goals of the REST benchmark."""

import contextlib
import socket
from collections.abc import Iterator

import pytest

from bench import rest_load, rounds
from bench.figures import BenchError
from bench.load import Run
from bench.parts import rest
from bench.rest_load import Call, Load
from bench.waiters import Waiters

OK = b"HTTP/1.1 200 OK\r\n\r\n"


def _run(requests: int, *, rejected: int = 0, size: int = 100) -> Run:
    return Run(requests, 1_000_000, 1, 1, rejected=rejected, broken=0, bytes=size * requests)


@pytest.mark.parametrize(
    ("result", "sample", "writes", "problem"),
    [
        (_run(1_000, rejected=10), b"v v", 990, ""),
        (_run(1_000, rejected=11), b"v v", 990, "11 errors in 1000 responses"),
        (_run(0), b"v v", 0, "0 errors in 0 responses"),
        (_run(10), b"v", 10, "expected 2 times 'v' in b'v'"),
        (_run(10, size=2), b"v v", 10, "10 responses had 20 bytes; expected 3 each"),
        (_run(10), b"v v", 9, "10 writes were acknowledged, 9 were applied"),
    ],
)
def test_runs_are_validated(result: Run, sample: bytes, writes: int, problem: str) -> None:
    assert rest_load.check(Call([], "v", 2, writes=True), result, sample, writes) == problem


def test_one_get_is_compared_with_both_consul_reads() -> None:
    runs = {run: [_run(100)] for run in rest.schedule(rest.PLAIN)}
    runs |= {("kvstore", Load("get")): [_run(300)], ("Consul", Load("get")): [_run(400)]}
    goals = rounds.goals(rest.paired(runs, rest.PLAIN, "Consul"), ("kvstore", "Consul"))
    assert [(goal.result, goal.met) for goal in goals[:2]] == [
        ("0.75 times Consul's rate", False),
        ("3.00 times Consul's rate", True),
    ]
    goals = rounds.goals(rest.paired(runs, rest.PLAIN, "etcd"), ("kvstore", "etcd"))
    assert [goal.met for goal in goals] == [True] + [False] * 6


def test_http2_is_compared_with_our_own_http1() -> None:
    runs = {run: [_run(100)] for run in rest.schedule(rest.SECURE)}
    assert all(load.call in rest_load.CALLS[name] for name, load in runs)
    runs["kvstore", Load("get", "HTTP/2", "follower")] = [_run(70)]
    results = rest.paired(runs, rest.SECURE, rest.OWN_HTTP1)
    assert [goal.met for goal in rounds.goals(results, ("kvstore", rest.OWN_HTTP1))] == [
        False,
        True,
    ]


def test_waiting_goals_use_the_slowest_change_and_the_first_memory_sample() -> None:
    changes = [
        rest.Notification(seconds=seconds, cpu_seconds=1, waiting_bytes=size, peak_bytes=90_000)
        for seconds, size in ((1.0, 30_000), (2.5, 80_000), (1.5, 80_000))
    ]
    goals = rest.waiting_goals({"poll": changes}, 10_000)
    assert [(goal.result, goal.met) for goal in goals] == [("2.50 s", False), ("30.0 KB", True)]
    table = rest.waiting_table({"poll": changes}, 10_000)
    assert table.rows == [["poll", "1.50", "2.50", "100", "30.0", "90.0"]]


@contextlib.contextmanager
def _waiting(*responses: bytes) -> Iterator[Waiters]:
    with contextlib.ExitStack() as stack:
        waiters = stack.enter_context(contextlib.closing(Waiters()))
        for response in responses:
            client, server = socket.socketpair()
            stack.enter_context(server).sendall(response)
            waiters.add(client)
        yield waiters


@pytest.mark.parametrize("read_bytes", [1, 5, 1_000])
def test_only_clients_that_received_the_change_count_as_notified(
    read_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.waiters.READ_BYTES", read_bytes)
    with (
        _waiting(OK + b"is changed", OK + b"is old", OK + b"changed.") as waiters,
        pytest.raises(BenchError, match=r"^1 clients were not notified"),
    ):
        waiters.receive(b"changed", seconds=0)


def test_error_response_is_not_a_notification() -> None:
    with (
        _waiting(b"HTTP/1.1 429 Too Many Requests\r\n\r\nchanged") as waiters,
        pytest.raises(BenchError, match="429"),
    ):
        waiters.receive(b"changed")
