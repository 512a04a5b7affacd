"""The synchronous transport."""

import contextlib
import os
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from typing import Any, Final
from weakref import WeakSet

from kvstore.client.transport.address import Address, OpenStream
from kvstore.client.transport.background import mark_background
from kvstore.client.transport.base import Connection, DedicatedConnection, Failover, Rest, headers
from kvstore.client.transport.duplex import BlockingDuplex, BlockingSignal
from kvstore.client.transport.order import PAUSE_SECONDS_MAX
from kvstore.client.transport.pool import Endpoint
from kvstore.client.transport.retry import UnreachableError
from kvstore.client.transport.sync_bridge import run
from kvstore.client.transport.tls import TlsOption
from kvstore.client.transport.token import Login

__all__ = ["PAUSE_SECONDS_MAX", "Endpoint", "Transport", "UnreachableError", "headers"]


class Transport(Failover[Endpoint]):
    """A thread-safe blocking transport. See ``Failover``; ``pause`` is the sleep function."""

    def __init__(
        self,
        endpoints: Sequence[str] | None,
        timeout_seconds: float,
        login: Login | None = None,
        tls: TlsOption | None = None,
        *,
        clock: Callable[[], float] = time.monotonic,
        pause: Callable[[float], None] = time.sleep,
    ) -> None:
        super().__init__(endpoints, Endpoint, timeout_seconds, login, tls, clock)
        self._pause = pause
        self._streams: dict[Address, OpenStream] = {}
        track_forks(self)

    @property
    def streams(self) -> dict[Address, OpenStream]:
        """The shared watch streams of all threads."""
        detect_fork()
        return self._streams

    def call(self, path: str, body: bytes, *, safe: bool, only: Endpoint | None = None) -> bytes:
        """Send a request and block until its response body arrives."""
        return run(self.request(path, body, safe=safe, only=only))

    def token(self, *, stale: str | None = None) -> str:
        """Return the token, blocking to log in if necessary."""
        return run(self.obtain_token(stale))

    def rest(self) -> None:
        """Sleep briefly before retrying an endpoint."""
        self._pause(self.jitter(PAUSE_SECONDS_MAX))

    def close(self) -> None:
        """Close idle connections now, and busy ones after use. A later request reconnects."""
        detect_fork()
        self._end_member_check()
        self.release(self.endpoints)

    def release(self, endpoints: Sequence[Endpoint]) -> None:
        """Close these endpoints' idle connections, and forget those that are retired."""
        for endpoint in endpoints:
            endpoint.close()
            if endpoint.is_retired:
                self._streams.pop(endpoint, None)

    def trim(self, endpoint: Endpoint, idle_seconds: float, *, is_preferred: bool) -> None:
        """Close an endpoint's spare connections."""
        endpoint.trim(idle_seconds, is_preferred=is_preferred)

    def refresh(self, *, after_failure: bool = False) -> None:
        """Apply any change of the tracker's settings."""
        # A change closes connections, which must not be those of a parent process.
        detect_fork()
        super().refresh(after_failure=after_failure)

    def forget(self) -> None:
        """Abandon the parent process's connections after a fork."""
        super().forget()
        for endpoint in self.endpoints:
            endpoint.forget()
        while self._streams:
            self._streams.popitem()[1].forget()

    @contextlib.asynccontextmanager
    async def borrow(
        self, endpoint: Endpoint, seconds: float, path: str = ""
    ) -> AsyncIterator[Connection]:
        """Borrow a pooled connection for one request."""
        detect_fork()
        with endpoint.borrow(seconds, path) as connection:
            yield connection

    async def dial(
        self, endpoint: Endpoint, seconds: float, handshake_seconds: float = 0.0
    ) -> DedicatedConnection:
        """Open a dedicated connection."""
        return endpoint.reconnect(seconds, handshake_seconds)

    async def dial_duplex(self, endpoint: Endpoint, seconds: float) -> BlockingDuplex:
        """Open a duplex connection."""
        return BlockingDuplex(endpoint.reconnect(seconds).socket)

    def signal(self) -> BlockingSignal:
        """Create a signal."""
        return BlockingSignal()

    async def pause(self, seconds: float) -> None:
        """Sleep."""
        self._pause(seconds)

    async def log_in(
        self,
        authenticate: Callable[[], Coroutine[Any, Any, str]],
        stale: str | None,
        seconds: float,
    ) -> str:
        """Return a valid token. One thread logs in while the others wait for its result."""
        assert self.login is not None, "no credentials"
        return self.login.obtain(lambda: run(authenticate()), stale, seconds)

    def start(self, work: Callable[[Rest], Coroutine[Any, Any, None]]) -> Callable[[], None]:
        """Run ``work`` in a daemon thread, and return a function that stops it."""
        ended = threading.Event()

        async def rest(seconds: float) -> bool:
            return not ended.wait(seconds)

        def loop() -> None:
            mark_background()
            run(work(rest))

        name = getattr(work, "__qualname__", "kvstore")
        threading.Thread(target=loop, name=name, daemon=True).start()
        return ended.set

    def interruption(self) -> NoInterruption:
        """Return a no-op interruption, because threads cannot be interrupted."""
        return NoInterruption()


class NoInterruption:
    """The interruption for threads, which must check for a lost lease themselves."""

    def fire(self) -> None:
        """Do nothing."""

    def caused(self, error: BaseException | None) -> bool:
        """Return False."""
        del error
        return False


_TRANSPORTS: Final[WeakSet[Failover[Any]]] = WeakSet()
_DETECTING: Final[dict[int, threading.RLock]] = {}
"""A lock per process ID, because an inherited lock may be held."""
_pid = os.getpid()


def track_forks(transport: Failover[Any]) -> None:
    """Reset the transport and call its fork handlers in the child of every fork."""
    detect_fork()
    _TRANSPORTS.add(transport)


def detect_fork() -> None:
    """Handle a fork once. uWSGI bypasses Python's fork handlers, so readers also call this."""
    if (pid := os.getpid()) != _pid:
        with _DETECTING.setdefault(pid, threading.RLock()):
            if pid != _pid:
                _after_fork()


def _after_fork() -> None:
    """Drop inherited connections, whose responses could reach either process."""
    global _pid
    transports = list(_TRANSPORTS)
    for transport in transports:
        transport.forget()
    _pid = os.getpid()
    for transport in transports:
        for handler in list(transport.fork_handlers):
            handler()


def _hook_uwsgi(uwsgi: Any) -> None:
    """Resume in each uWSGI worker as it starts, rather than when it first uses the client."""
    previous = getattr(uwsgi, "post_fork_hook", None)

    def hook() -> None:
        detect_fork()
        if previous is not None:
            previous()

    uwsgi.post_fork_hook = hook


if "uwsgi" in sys.modules:
    _hook_uwsgi(sys.modules["uwsgi"])
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=detect_fork)
