"""Listeners that accept connections and give each its protocol.

``create_server`` is not used because it accepts every pending connection, which can exhaust file
descriptors, and it does not report failed TLS handshakes.
"""

import asyncio
import contextlib
import errno
import logging
import socket
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Final, Protocol

from kvstore.shared.http.addresses import Address, by_address, is_https
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.h2.frames import PREFACE, settings
from kvstore.shared.http.incoming_connection import IncomingConnection, closed_by_peer
from kvstore.shared.http.intake import DEPARTED_SECONDS, Intake
from kvstore.shared.http.open_queue import Open
from kvstore.shared.http.sockets import SocketFile, dual_stack, open_tcp
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.server import IncomingTls
from kvstore.waiting import wait_done

log = logging.getLogger("kvstore.listener")

ACCEPT_BATCH_MAX: Final = 16
"""Connections accepted per loop iteration."""
INTAKE_BATCH_MAX: Final = 256
"""The same with an intake, in which accepted connections wait at little cost."""
ACCEPT_RETRY_SECONDS: Final = 1.0
"""The pause after a transient error, such as running out of file descriptors."""
SWEEP_SECONDS: Final = 0.25
"""How often the connections that wait in the intake are checked for clients that have left."""
REJECTING_MAX: Final = 8
"""The maximum number of rejected connections that wait for a request before being closed."""
REJECTING_SECONDS: Final = 0.1
_UNREAD_BYTES: Final = 64 * 1024
_PEEKED_BYTES: Final = 1024


class Closable(Protocol):
    """A listener that can be closed."""

    def close(self) -> None:
        """Stop accepting connections."""


Listen = Callable[
    [Sequence[str], Callable[[], asyncio.Protocol], ConnectionLimit, Port | None],
    Awaitable[Sequence[Closable]],
]
"""The signature of ``open_listeners``."""


async def open_listeners(
    urls: Sequence[str],
    new_protocol: Callable[[], asyncio.Protocol],
    connection_limit: ConnectionLimit,
    tls: Port | None,
    *,
    intake: Intake | None = None,
) -> list[Listener]:
    """Listen on each URL. An address listed with both ``http`` and ``https`` serves both.

    Args:
        urls: The URLs to listen on.
        new_protocol: Creates the protocol of a connection.
        connection_limit: Counts connections and rejects excess ones.
        tls: The TLS configuration for ``https`` URLs.
        intake: Decides when to open each connection. By default, it is opened immediately.

    Raises:
        OSError: An address is in use or not local.
        ValueError: A URL has no address.
    """
    opened: list[Listener] = []
    try:
        for address, shared in by_address(urls).items():
            secure = [is_https(url) for url in shared]
            assert tls is not None or not any(secure), f"{shared} without a certificate"
            incoming = tls.incoming() if tls is not None and any(secure) else None
            has_plain = not all(secure)
            opened.append(
                Listener(
                    new_protocol, connection_limit, incoming, has_plain=has_plain, intake=intake
                )
            )
            await opened[-1].open(address)
    except OSError, ValueError:
        for listener in opened:
            listener.close()
        raise
    configured = [*listener.sockets for listener in opened]
    for listener in opened:
        listener.adopt(dual_stack(listener.sockets, configured))
    return opened


class Listener:
    """A listener on one address. It must be opened and closed on the event loop.

    Args:
        new_protocol: Creates the protocol of a connection.
        connection_limit: Counts connections and rejects excess ones.
        tls: The TLS settings, or None for plaintext only.
        has_plain: Whether plaintext connections are served alongside TLS.
        proxy_from: If set, every connection must begin with a PROXY header, and come from an
            address that this function accepts.
        intake: Decides when to open each connection. By default, it is opened immediately.
    """

    def __init__(
        self,
        new_protocol: Callable[[], asyncio.Protocol],
        connection_limit: ConnectionLimit,
        tls: IncomingTls | None = None,
        *,
        has_plain: bool = True,
        proxy_from: Callable[[str], bool] | None = None,
        intake: Intake | None = None,
    ) -> None:
        self.new_protocol = new_protocol
        self.connection_limit = connection_limit
        self.tls = tls
        self.has_plain = has_plain
        self.proxy_from = proxy_from
        self._loop = asyncio.get_running_loop()
        self._intake = intake
        self._unopened: OrderedDict[socket.socket, tuple[float, Open]] = OrderedDict()
        """The sockets that wait in the intake, oldest first, with their arrival and their job."""
        self._dropped: set[Open] = set()
        """The jobs of the sockets that were closed since the last sweep."""
        self._sweep_timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._file: SocketFile | None = None
        self._paused: dict[socket.socket, asyncio.TimerHandle] = {}
        self._rejecting: dict[socket.socket, asyncio.TimerHandle] = {}
        self._last_error = ""
        self.sockets: tuple[socket.socket, ...] = ()
        """The listening sockets, as in ``asyncio.Server``."""

    def __len__(self) -> int:
        """Return the number of connections that are still being set up."""
        return len(self._tasks) + len(self._unopened)

    async def open(self, address: Address) -> None:
        """Listen on every address of a host, or on a Unix socket.

        Raises:
            OSError: The address is in use, not local or unresolvable, or the socket file cannot be
                created.
        """
        try:
            if isinstance(address, str):
                self._file = SocketFile(address)
                self.adopt([self._file.socket])
                return
            kind, flags = socket.SOCK_STREAM, socket.AI_PASSIVE
            addresses = await self._loop.getaddrinfo(*address, type=kind, flags=flags)
            self.adopt(open_tcp(addresses))
        except OSError as error:
            is_file = isinstance(address, str)
            name = f"the Unix socket {address}" if is_file else "{}:{}".format(*address)
            message = f"cannot listen on {name}: {error.strerror or error}"
            raise OSError(error.errno, message) from error

    def adopt(self, opened: Iterable[socket.socket]) -> None:
        """Accept connections from sockets that are already listening."""
        for each in opened:
            self.sockets += (each,)
            self._loop.add_reader(each, self._accept, each)

    def close(self) -> None:
        """Stop accepting connections, and close those still being set up."""
        for timer in filter(None, (*self._paused.values(), self._sweep_timer)):
            timer.cancel()
        for accepted in list(self._rejecting):
            self._reject(accepted)
        for accepted in list(self._unopened):
            self._drop(accepted)
        self._dropped.clear()
        closing, self.sockets = self.sockets, ()
        for each in closing:
            self._loop.remove_reader(each)
            each.close()
        if self._file is not None:
            self._file.remove()
            self._file = None
        for task in self._tasks:
            task.cancel()

    async def wait_closed(self) -> None:
        """Wait until no connection is being set up."""
        # Unlike `gather`, this also waits for the callbacks of tasks that have just finished.
        if self._tasks:
            await wait_done(self._tasks)

    # --- Accepting --------------------------------------------------------------------------------

    def _accept(self, listening: socket.socket) -> None:
        """Accept a batch of pending connections. The event loop calls again for the rest."""
        for _ in range(ACCEPT_BATCH_MAX if self._intake is None else INTAKE_BATCH_MAX):
            try:
                accepted, address = listening.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in (errno.ECONNABORTED, errno.EPROTO):
                    continue
                self._pause(listening, error)
                return
            self._last_error = ""
            # A Unix socket's clients have no address.
            host = str(address[0]) if address else ""
            if self._take_slot(host):
                self._admit(accepted, host)
            elif self.connection_limit.silent_for and len(self._rejecting) < REJECTING_MAX:
                timer = self._loop.call_later(REJECTING_SECONDS, self._reject, accepted)
                self._rejecting[accepted] = timer
                self._loop.add_reader(accepted, self._reject, accepted)
            else:
                self._reject(accepted)

    def _take_slot(self, address: str) -> bool:
        """Count a new connection. The reserve is not for the crowd, or for long waits."""
        limit = self.connection_limit
        if self._intake is None or not limit.has_only_reserve:
            return limit.take()
        if self._intake.is_in_crowd(address):
            limit.rejected += 1
            return False
        oldest = next(iter(self._unopened), None)
        if oldest and self._loop.time() - self._unopened[oldest][0] >= DEPARTED_SECONDS:
            self._drop(oldest)
        return limit.take()

    def _pause(self, listening: socket.socket, error: OSError) -> None:
        """Pause accepting, because the loop would otherwise spin on the same error."""
        if self._last_error != str(error):
            self._last_error = str(error)
            log.warning("cannot accept connections, retrying: %s", error.strerror)
        self._loop.remove_reader(listening)
        self._paused[listening] = self._loop.call_later(
            ACCEPT_RETRY_SECONDS, self._loop.add_reader, listening, self._accept, listening
        )

    def _reject(self, accepted: socket.socket) -> None:
        if timer := self._rejecting.pop(accepted, None):
            timer.cancel()
            self._loop.remove_reader(accepted)
        with accepted, contextlib.suppress(OSError):
            accepted.setblocking(False)
            if silent_for := self.connection_limit.silent_for:
                with contextlib.suppress(BlockingIOError):
                    if silent_for in accepted.recv(_UNREAD_BYTES):
                        return
            if self.has_plain:
                accepted.send(self.connection_limit.rejection)
                accepted.shutdown(socket.SHUT_WR)
            # Closing a socket with unread bytes would reset it and discard the response.
            accepted.recv(_UNREAD_BYTES)

    def _admit(self, accepted: socket.socket, address: str) -> None:
        intake = self._intake
        if intake is None:
            self._open(accepted, address)
        else:
            job = partial(self._open_admitted, intake, accepted, address)
            self._unopened[accepted] = self._loop.time(), job
            intake.open(address, job)
            if accepted in self._unopened:
                if self.has_plain:
                    self._loop.add_reader(accepted, self._greet, accepted)
                self._schedule_sweep(intake)

    def _schedule_sweep(self, intake: Intake) -> None:
        if self._sweep_timer is None:
            self._sweep_timer = self._loop.call_later(SWEEP_SECONDS, self._sweep, intake)

    def _sweep(self, intake: Intake) -> None:
        """Close the waiting sockets whose clients have left, long before their turn would come."""
        self._sweep_timer, now = None, self._loop.time()
        for accepted in closed_by_peer(self._unopened):
            if _is_abandoned(intake, accepted, now - self._unopened[accepted][0]):
                self._drop(accepted)
        if self._dropped:
            intake.forget_unopened(self._dropped)
            self._dropped = set()
        if self._unopened:
            self._schedule_sweep(intake)

    def _greet(self, accepted: socket.socket) -> None:
        """Send a waiting HTTP/2 client an empty preface (RFC 9113 §3.4), so that it keeps waiting.

        Otherwise, gRPC also dials the other members after 250 ms, and starts over after 20 s.
        """
        self._loop.remove_reader(accepted)
        if _peek(accepted).startswith(PREFACE):
            with contextlib.suppress(OSError):
                accepted.send(settings({}))

    def _open_admitted(
        self, intake: Intake, accepted: socket.socket, address: str, waited_seconds: float
    ) -> bool:
        """Open a connection and return True, unless its client or this listener has gone."""
        if accepted not in self._unopened:
            return False
        if _is_abandoned(intake, accepted, waited_seconds):
            self._drop(accepted)
            return False
        del self._unopened[accepted]
        self._loop.remove_reader(accepted)
        self._open(accepted, address)
        return True

    def _drop(self, accepted: socket.socket) -> None:
        _, job = self._unopened.pop(accepted)
        self._dropped.add(job)
        self._loop.remove_reader(accepted)
        accepted.close()
        self.connection_limit.release()

    def _open(self, accepted: socket.socket, address: str) -> None:
        connection = IncomingConnection(
            self.new_protocol,
            self.connection_limit,
            self.tls,
            accepted,
            address or "a Unix socket",
            has_plain=self.has_plain,
            proxy_from=self.proxy_from,
            intake=self._intake,
        )
        task = self._loop.create_task(connection.open())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(connection.abandon)


def _is_abandoned(intake: Intake, accepted: socket.socket, waited_seconds: float) -> bool:
    """Return whether a waiting socket's client has left, and has sent no renewal."""
    if waited_seconds < DEPARTED_SECONDS or not closed_by_peer([accepted]):
        return False
    return not intake.is_http_renewal(_peek(accepted))


def _peek(accepted: socket.socket) -> bytes:
    """Return the first bytes that a client has sent, without consuming them."""
    try:
        accepted.setblocking(False)
        return accepted.recv(_PEEKED_BYTES, socket.MSG_PEEK)
    except OSError:
        return b""
