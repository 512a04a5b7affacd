"""Threads that share a client run concurrently and log in once."""

import threading
from concurrent.futures import Future, ThreadPoolExecutor, wait
from types import SimpleNamespace

import pytest

from kvstore.client import Client, UnreachableError
from kvstore.client.transport import pool as endpoint
from kvstore.client.transport import token as login_module
from kvstore.client.transport.sync import _after_fork
from kvstore.client.transport.token import Login
from kvstore.errors import ErrorKind, KvError

A = "http://a:1"
B = "http://b:1"
OK = '{"header":{"revision":"7"}}'
LOGIN = "/v3/auth/authenticate"
THREADS = 8
CREATED = '{"result":{"header":{"revision":"4"},"created":true}}'


@pytest.fixture
def threads():
    with ThreadPoolExecutor(THREADS) as pool:
        yield pool


def test_requests_streams_and_watches_run_concurrently(script, http_response, stream, threads):
    together = threading.Barrier(THREADS, timeout=10)

    def once_all_are_here(response):
        def respond():
            together.wait()
            return response

        return respond

    for _ in range(THREADS - 2):
        script.on(A, once_all_are_here(http_response(OK)))
    script.on(B, once_all_are_here(stream(CREATED)), script.silence)
    script.on(B, once_all_are_here(http_response('{"key":"aw=="}')))
    with Client([A]) as client:
        calls = [threads.submit(client.put, "k", "v") for _ in range(THREADS - 2)]
        other = client.clone([B])
        watching = threads.submit(other.watch, "k")
        # The script serves B's connections in order, so the watch must be the first.
        while together.n_waiting < THREADS - 1 and not watching.done():
            wait([watching], timeout=0.001)
        locked = threads.submit(other.lock, "l")
        assert [call.result(10).header.revision for call in calls] == [7] * (THREADS - 2)
        assert locked.result(10).key == b"k"
        watching.result(10).close()
        other.close()


def test_connection_serves_one_request_at_a_time_and_is_reused(script, http_response, threads):
    # Each connection can serve all requests, so it does not matter which thread gets which.
    for _ in range(THREADS):
        script.on(A, *[http_response(OK)] * 200)
    with Client([A]) as client:
        responses = list(threads.map(lambda _: client.put("k", "v"), range(200)))
        found = [response.header.revision for response in responses if response.header is not None]
    assert found == [7] * 200
    assert len(script._sockets) <= THREADS


def test_pool_is_bounded_and_a_timed_out_waiter_sends_nothing(script, http_response, monkeypatch):
    monkeypatch.setattr(endpoint, "CONNECTIONS_MAX", 2)
    script.on(A, http_response(OK))
    script.on(A, http_response(OK))
    with Client([A], timeout=0.01) as client:
        (place,) = client.transport.endpoints
        with place.borrow(1), place.borrow(1), pytest.raises(KvError, match="all 2 connections"):
            client.put("k", "v")
        monkeypatch.setattr(client.transport, "timeout_seconds", 60)
        client.put("k", "v")
    assert len(script.requests) == 1


def test_threads_share_one_login(script, http_response, threads):
    script.on(A, http_response('{"token":"t1"}'), *[http_response(OK)] * THREADS)
    for _ in range(THREADS):
        script.on(A, *[http_response(OK)] * THREADS)
    with Client([A], user="ann", password="pw") as client:
        list(threads.map(lambda _: client.put("k", "v"), range(THREADS)))
    assert [path for _, path, _ in script.requests].count(LOGIN) == 1
    tokens = [sent.get("Authorization") for sent in script.headers]
    assert sorted(tokens, key=str) == [None] + ["t1"] * THREADS


def test_token_refreshed_by_another_thread_is_reused():
    login = Login("ann", "pw")
    login.token = "t2"
    assert login.obtain(pytest.fail, "t1", 1) == "t2"


def test_wrong_password_is_sent_once_for_all_threads(threads, monkeypatch):
    login = Login("ann", "wrong")
    waits = threading.Event()
    asked = []
    others: list[Future[str]] = []

    class Done(threading.Event):
        def wait(self, timeout: float | None = None) -> bool:
            waits.set()
            return super().wait(timeout)

    def authenticate():
        asked.append(1)
        others.append(threads.submit(login.obtain, authenticate, None, 10))
        assert waits.wait(10)
        raise ErrorKind.AUTH_FAILED.error()

    monkeypatch.setattr(login_module, "threading", SimpleNamespace(Event=Done))
    with pytest.raises(KvError, match="invalid user ID or password"):
        login.obtain(authenticate, None, 10)
    assert others[0].exception(10) == ErrorKind.AUTH_FAILED.error()
    assert len(asked) == 1


def test_waiting_for_another_threads_login_respects_the_timeout():
    login = Login("ann", "pw")

    def authenticate():
        with pytest.raises(UnreachableError, match="timed out logging in as 'ann'"):
            login.obtain(pytest.fail, None, 0)
        return "t1"

    assert login.obtain(authenticate, None, 10) == "t1"


def test_close_lets_requests_finish_and_later_ones_reconnect(script, http_response, threads):
    arrived, closed = threading.Event(), threading.Event()

    def late():
        arrived.set()
        assert closed.wait(10)
        return http_response(OK)

    script.on(A, late)
    script.on(A, http_response(OK))
    client = Client([A])
    writing = threads.submit(client.put, "k", "v")
    assert arrived.wait(10)
    client.close()
    closed.set()
    assert writing.result(10)
    (endpoint,) = client.transport.endpoints
    assert not endpoint._idle
    client.put("k", "v")
    assert len(endpoint._idle) == 1
    client.close()


def test_forked_child_does_not_use_the_parents_connections(script, http_response):
    script.on(A, http_response(OK))
    script.on(A, http_response(OK))
    with Client([A], user="ann", password="pw") as client:
        login, (endpoint,) = client.transport.login, client.transport.endpoints
        assert login is not None
        login.token = "t1"
        client.put("k", "v")
        kept = endpoint._idle
        # Another thread held the locks during the fork, and does not exist in the child.
        endpoint._changed.acquire()
        login._lock.acquire()
        _after_fork()
        client.put("k", "v")
        assert len(script._sockets) == 2
        assert kept[0].socket.fileno() >= 0, "open, as the parent has it"
        kept[0].close()
