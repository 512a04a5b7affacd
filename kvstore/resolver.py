"""The host name resolver for every outgoing connection of a process.

Each name has at most one lookup in flight, on a thread of its own, so that no name delays another.
A lookup outlives a caller that times out, and the next caller gets its result. While DNS fails, a
name keeps its last addresses (RFC 8767). It loses them only if DNS reports that it does not exist,
or, for one port, if a caller knows that the server there is new (``Resolver.expire``).
"""

import contextlib
import encodings.idna  # noqa: F401 - its first use may find no free file descriptor
import ipaddress
import math
import os
import re
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
lazy import asyncio
lazy import ssl
lazy from concurrent import futures

REFRESH_SECONDS: Final = 5.0
"""The age at which addresses are refreshed in the background."""
RETRY_SECONDS: Final = 1.0
"""The same, for a name that has no address or whose address has failed."""
STALE_SECONDS: Final = 30.0
"""The age at which a caller waits briefly for the refresh."""
STALE_WAIT_SECONDS: Final = 0.25
ADDRESS_SECONDS: Final = 1.0
"""The time limit for connecting to an address while others remain to be tried."""
HOSTS_MAX: Final = 65_536
"""Above this many names, the oldest is forgotten."""
FAILURES_MAX: Final = 64
"""The number of failed addresses that are remembered per name."""
THREADS_MAX: Final = 256
"""Further lookups are queued."""

_NO_SUCH_NAME: Final = (socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME))
_NSSWITCH: Final = Path("/etc/nsswitch.conf")
_SOURCE_AFTER_DNS: Final = re.compile(rb"(?m)^[ \t]*hosts\b[^#\n]*\bdns\b[ \t]*[^#\s]")
# From <arpa/nameser.h> and <netdb.h>.
_CLASS_IN, _TYPE_A, _TYPE_AAAA = 1, 1, 28
_HOST_NOT_FOUND, _NO_DATA = 1, 4

type _Lookup = futures.Future[None]
"""An alias, so that ``dataclass`` reads the annotation without loading the module."""


class DnsUnavailableError(socket.gaierror):
    """A lookup failed, although the name may exist."""


class SlowLookupError(DnsUnavailableError):
    """A lookup is still in flight."""


@dataclass(slots=True)
class Name:
    """The cached state of one host name."""

    host: str
    addresses: tuple[str, ...] = ()
    error: tuple[int | None, str] | None = None
    """The number and text of the last lookup's error."""
    is_reported: bool = False
    """Whether a caller has logged that the name has no address."""
    is_expired: bool = False
    """Whether ``Resolver.expire`` was called since the last lookup began."""
    checked_at: float = -math.inf
    refresh_seconds: float = REFRESH_SECONDS
    lookup: _Lookup | None = None
    """The lookup in flight."""
    failures: tuple[tuple[str, int], ...] = ()
    """The addresses and ports that have failed, oldest first."""
    moved_ports: dict[int, object] = field(default_factory=dict)
    """The ports for which ``addresses`` are too old, each with a token for its latest move."""

    @property
    def may_have_moved(self) -> bool:
        """Whether it has only the addresses from before a call of ``Resolver.expire``."""
        return bool(self.addresses) and self.checked_at == -math.inf

    def addresses_for(self, port: int) -> tuple[str, ...]:
        """Return the addresses, unless they are from before the server on this port arrived."""
        return () if port in self.moved_ports else self.addresses

    def ordered(self, port: int, preferred: str) -> list[str]:
        """Return the addresses, with the preferred one first and the latest failure last.

        Raises:
            socket.gaierror: The name has no address.
        """
        if addresses := self.addresses_for(port):
            ranks = {each: rank for rank, each in enumerate(self.failures, 1)}
            return sorted(addresses, key=lambda a: (a != preferred, ranks.get((a, port), 0)))
        if self.error is None:
            raise SlowLookupError(socket.EAI_AGAIN, f"cannot resolve {self.host}: DNS timed out")
        number, text = self.error
        kind = socket.gaierror if number in _NO_SUCH_NAME else DnsUnavailableError
        raise kind(number, f"cannot resolve {self.host}: {text}")


def system_lookup(host: str) -> tuple[str, ...]:
    """Resolve a name with the operating system's resolver. This blocks, and raises ``OSError``."""
    try:
        results = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except ValueError as error:
        raise socket.gaierror(socket.EAI_NONAME, f"invalid host name ({error})") from None
    except socket.gaierror as error:
        if error.errno in _NO_SUCH_NAME and _hides_outages() and not _dns_denies(host):
            raise socket.gaierror(socket.EAI_AGAIN, "the name server is failing") from None
        raise
    # A link-local IPv6 address needs its scope, which is the fourth field.
    addresses = (f"{a[0]!s}%{a[-1]!s}" if a[3:] and a[-1] else str(a[0]) for *_, a in results)
    return tuple(dict.fromkeys(addresses))


def _hides_outages() -> bool:
    """Return whether ``getaddrinfo`` reports a DNS outage as a name that does not exist.

    glibc returns only the last source's error, and RHEL has ``hosts: files dns myhostname``.
    """
    try:
        return _SOURCE_AFTER_DNS.search(_NSSWITCH.read_bytes()) is not None
    except FileNotFoundError, PermissionError:
        return False


def _dns_denies(host: str) -> bool:
    """Ask only glibc's DNS source, and return whether it confirms that a name has no address."""
    try:
        import ctypes  # noqa: PLC0415 - some builds of Python lack it

        library = ctypes.CDLL("libresolv.so.2")
        # The function has had its documented name only since glibc 2.34.
        search = getattr(library, "res_search", None) or library["__res_search"]
        h_errno = library["__h_errno_location"]
    except ImportError, OSError, AttributeError:
        return True  # Without glibc, the result of getaddrinfo stands.
    h_errno.restype = ctypes.POINTER(ctypes.c_int)
    response = ctypes.create_string_buffer(4096)
    for kind in (_TYPE_A, _TYPE_AAAA):
        if search(host.encode("idna"), _CLASS_IN, kind, response, len(response)) >= 0:
            return False
        if (code := int(h_errno()[0])) != _NO_DATA:
            return code == _HOST_NOT_FOUND
    return True


def _is_simulated() -> bool:
    """Return whether the caller runs on a simulated network, which connects by name."""
    try:
        return getattr(sys.modules["asyncio"].get_running_loop(), "has_own_network", False)
    except KeyError, AttributeError, RuntimeError:
        return False


class Resolver:
    """A thread-safe cache of addresses, for blocking code and any number of event loops."""

    def __init__(
        self,
        lookup: Callable[[str], tuple[str, ...]] = system_lookup,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.lookup = lookup
        self.clock = clock
        self.reset()

    def reset(self) -> None:
        """Forget all names and lookups."""
        self._lock = threading.Lock()
        self._names: dict[str, Name] = {}
        self._queue: deque[Name] = deque()
        self._threads = 0
        self._pid = os.getpid()

    def peek(self, host: str) -> tuple[Name, _Lookup | None]:
        """Start a lookup if one is due. Return the name, and the lookup if the name is stale."""
        if self._pid != os.getpid():
            # Threads do not survive a fork, and uWSGI bypasses Python's fork handlers.
            names = self._names
            self.reset()
            for name in names.values():
                name.lookup = None
            self._names = names
        if host not in self._names:
            with contextlib.suppress(ValueError):
                ipaddress.ip_address(host)
                return Name(host, (host,)), None
        with self._lock:
            name = self._names.get(host) or self._names.setdefault(host, Name(host))
            if len(self._names) > HOSTS_MAX:
                del self._names[next(iter(self._names))]
            age = self.clock() - name.checked_at
            needs_thread = False
            if age >= name.refresh_seconds and name.lookup is None:
                name.lookup = futures.Future()
                # A caller that gives up must not cancel the lookup for the others.
                name.lookup.set_running_or_notify_cancel()
                self._queue.append(name)
                needs_thread = self._threads < THREADS_MAX
                self._threads += needs_thread
            lookup = name.lookup
        if needs_thread:
            try:
                threading.Thread(target=self._work, name="dns", daemon=True).start()
            except RuntimeError:
                # The interpreter is exiting, or the process may not have more threads.
                self._work()
        return name, lookup if age >= STALE_SECONDS else None

    def _work(self) -> None:
        while True:
            with self._lock:
                if not self._queue:
                    self._threads -= 1
                    return
                name = self._queue.popleft()
            self._look_up(name)
            if name.is_expired:
                # The result may predate the move, and callers are waiting for a newer one.
                self._look_up(name)
            with self._lock:
                name.checked_at = -math.inf if name.is_expired else self.clock()
                is_known = name.addresses and not name.moved_ports
                name.refresh_seconds = REFRESH_SECONDS if is_known else RETRY_SECONDS
                lookup, name.lookup = name.lookup, None
            if lookup is not None:
                lookup.set_result(None)

    def _look_up(self, name: Name) -> None:
        with self._lock:
            name.is_expired, moves = False, dict(name.moved_ports)
        try:
            name.addresses, name.error = self.lookup(name.host), None
            name.is_reported = False
        except OSError as error:
            name.error = error.errno, error.strerror or str(error)
            if error.errno in _NO_SUCH_NAME:
                name.addresses = ()
        else:
            with self._lock:
                name.moved_ports = dict(name.moved_ports.items() - moves.items())

    def _begin(self, host: str, port: int, seconds: float) -> tuple[Name, _Lookup | None, float]:
        """Return the name, the lookup to wait for, and how long to wait."""
        name, lookup = self.peek(host)
        if name.addresses_for(port):
            return name, lookup, min(STALE_WAIT_SECONDS, seconds / 4)
        return name, name.lookup, seconds

    def resolve(self, host: str, port: int, seconds: float, preferred: str = "") -> list[str]:
        """Block for at most ``seconds``, and return the addresses in the order to try them.

        Raises:
            socket.gaierror: The name has no address; ``DnsUnavailableError`` if it may exist.
        """
        name, lookup, seconds = self._begin(host, port, seconds)
        if lookup is not None:
            with contextlib.suppress(TimeoutError):
                lookup.result(seconds)
        return name.ordered(port, preferred)

    async def resolve_async(
        self, host: str, port: int, seconds: float = STALE_SECONDS, preferred: str = ""
    ) -> list[str]:
        """Do the same as ``resolve``, without blocking the event loop."""
        if _is_simulated():
            return [host]
        name, lookup, seconds = self._begin(host, port, seconds)
        if lookup is not None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await asyncio.wrap_future(lookup)
        return name.ordered(port, preferred)

    def prefetch(self, hosts: Iterable[str]) -> None:
        """Look up names in the background, so that they have addresses if DNS fails later."""
        if not _is_simulated():
            for host in hosts:
                self.peek(host)

    def known(self, host: str) -> tuple[str, ...]:
        """Return the addresses of a name that was resolved before, and refresh them if due."""
        return self.peek(host)[0].addresses if host in self._names else ()

    def has_moved(self, host: str, address: str) -> bool:
        """Return whether a name now has only other addresses. This never waits."""
        addresses = self.known(host)
        return bool(addresses) and address not in addresses

    def expire(self, host: str, moved_port: int | None = None) -> None:
        """Mark a name that may have moved as stale, so that callers wait briefly for a lookup.

        Callers for ``moved_port`` get only the result of a lookup that begins after this call.
        """
        if name := self._names.get(host):
            with self._lock:
                name.checked_at, name.is_expired = -math.inf, True
                if moved_port is not None:
                    name.moved_ports[moved_port] = object()

    def report_failure(self, host: str, port: int, address: str) -> None:
        """Try this address last from now on, and check soon whether the name has moved."""
        if name := self._names.get(host):
            others = [each for each in name.failures if each != (address, port)]
            name.failures = (*others, (address, port))[-FAILURES_MAX:]
            name.refresh_seconds = RETRY_SECONDS


RESOLVER: Final = Resolver()


async def connect_any[T](
    host: str, port: int, addresses: list[str], connect: Callable[[str], Awaitable[T]]
) -> T:
    """Call ``connect`` with each address until it succeeds. The caller limits the total time.

    Raises:
        OSError: Every address failed.
    """
    errors: list[OSError] = []
    for address in addresses:
        try:
            async with asyncio.timeout(None if address == addresses[-1] else ADDRESS_SECONDS):
                return await connect(address)
        except (OSError, asyncio.CancelledError) as error:
            RESOLVER.report_failure(host, port, address)
            if not isinstance(error, OSError):
                raise
            errors.append(error)
    raise _take_most_relevant(errors)


def open_socket(
    host: str,
    port: int,
    addresses: list[str],
    seconds: float,
    context: ssl.SSLContext | None = None,
    handshake: Callable[[ssl.SSLSocket], None] | None = None,
) -> tuple[socket.socket, str]:
    """Return a blocking socket to the first address that works, and that address.

    The last address gets ``seconds`` to connect and to complete the TLS handshake.
    ``handshake`` performs it in place of the socket's ``do_handshake``.

    Raises:
        OSError: Every address failed.
    """
    errors: list[OSError] = []
    for address in addresses:
        limit = seconds if address == addresses[-1] else min(seconds / 2, ADDRESS_SECONDS)
        try:
            with contextlib.ExitStack() as cleanup:
                sock = socket.create_connection((address, port), limit)
                # Not enter_context, which imports a module and therefore fails at exit.
                cleanup.callback(sock.close)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if context is not None:
                    sock = context.wrap_socket(
                        sock, server_hostname=host, do_handshake_on_connect=handshake is None
                    )
                    cleanup.callback(sock.close)
                    if handshake is not None:
                        handshake(sock)
                cleanup.pop_all()
        except OSError as error:
            RESOLVER.report_failure(host, port, address)
            errors.append(error)
        else:
            sock.settimeout(seconds)
            return sock, address
    raise _take_most_relevant(errors)


def is_ssl_error(error: object) -> bool:
    """Check an error's type without an import, which fails at exit or without a file descriptor."""
    return sys.modules.get("ssl") is not None and isinstance(error, ssl.SSLError)


def _take_most_relevant(errors: list[OSError]) -> OSError:
    """Prefer the error of a server that was reached to that of an unused address family."""
    error = max(errors, key=lambda e: (is_ssl_error(e), isinstance(e, ConnectionError)))
    # The list would form a cycle with the tracebacks, which keeps their TLS sessions alive.
    errors.clear()
    return error
