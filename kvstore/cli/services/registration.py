"""The registration lifecycle for ``kvstore service register``."""

from __future__ import annotations

import socket
import threading
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import Any, Final

from kvstore.client import Registration
from kvstore.client.lowlevel import Failover
from kvstore.client.recipes.drain import DNS_CACHES
from kvstore.clientutil.retry import print_status
from kvstore.errors import Code, KvError
from kvstore.types.service_instance import is_wildcard

DRAIN_SECONDS: Final = 8.0
"""The default drain timeout: longer than DNS records are cached, shorter than Docker waits."""
DEREGISTER_SECONDS: Final = 3.0
"""The time limit for deregistering if no member responds, in addition to the drain timeout."""
POLL_SECONDS: Final = 0.1
CONNECT_SECONDS: Final = 1.0


class InstanceRegistration:
    """Registers an instance at most once, and deregisters it at most once."""

    def __init__(self, registration: Registration) -> None:
        self._registration = registration
        self._exit_stack = ExitStack()
        self._lock = threading.Lock()
        self._stopped = threading.Event()

    def begin(self) -> None:
        """Register the instance now."""
        self._exit_stack.enter_context(self._registration)

    def begin_when_ready(self, address: tuple[str, int]) -> None:
        """Register the instance from a thread once its address accepts connections."""
        threading.Thread(target=self._wait_ready, args=(address,), daemon=True).start()

    def end(self, drain_seconds: float = 0.0) -> None:
        """Drain the instance, then deregister it."""
        self._stopped.set()
        # Process supervisors kill programs that are slow to stop, so bound the wait for the
        # cluster.
        thread = threading.Thread(target=self._deregister, args=(drain_seconds,), daemon=True)
        thread.start()
        thread.join(drain_seconds + DEREGISTER_SECONDS)

    def _wait_ready(self, address: tuple[str, int]) -> None:
        last_error = ""
        while not self._stopped.wait(POLL_SECONDS):
            try:
                socket.create_connection(address, CONNECT_SECONDS).close()
                with self._lock:
                    if not self._stopped.is_set():
                        self.begin()
                return
            except OSError:
                continue
            except KvError as error:
                if error.message != last_error:
                    last_error = error.message
                    print_status(f"cannot register the instance yet: {last_error}")

    def _deregister(self, drain_seconds: float) -> None:
        with self._lock:
            if drain_seconds and not self._registration.lost:
                try:
                    report_busy(self._registration.leave(drain_seconds))
                except KvError as error:
                    print_status(f"the instance may still have requests in flight: {error.message}")
            self._exit_stack.close()


def report_busy(pending: Sequence[str]) -> None:
    """Report the gateways and DNS caches that may still send requests to an instance."""
    if gateways := [each for each in pending if each != DNS_CACHES]:
        print_status(f"gateways that did not drain the instance in time: {', '.join(gateways)}")
    if DNS_CACHES in pending:
        print_status("DNS caches may still have the instance's address; raise --drain-timeout")


def parse_address(address: str) -> tuple[str, int]:
    """Return the host and port of an instance address, which may be a URL.

    Raises:
        ValueError: The address has no port.
    """
    host, _, port = address.rpartition("//")[2].partition("/")[0].rpartition(":")
    if not host or not port.isdecimal():
        raise ValueError(f"--when-ready requires an address with a port, not {address!r}")
    return host.strip("[]"), int(port)


def without_wildcard(
    transport: Failover[Any], address: str, health: str | None
) -> tuple[str, str | None]:
    """Replace a wildcard host with the local address that reaches the cluster.

    Returns:
        The address and the health check, whose URL may have the same host.

    Raises:
        KvError: There is no route to any member. Retrying may help.
    """
    scheme, slashes, rest = address.rpartition("//")
    host, colon, port = rest.rpartition(":")
    if not colon or (host and not is_wildcard(host)):
        return address, health
    # A listener on [::] usually accepts IPv4 too, but one on 0.0.0.0 never accepts IPv6.
    families = [socket.AF_INET, socket.AF_INET6]
    if host.startswith("["):
        families.reverse()
    elif host.startswith("0"):
        families.pop()
    local = _local_host(transport, families)
    if local is None:
        raise KvError(
            Code.UNAVAILABLE,
            f"cannot replace the wildcard in {address}: no route to the cluster from that address",
            hint="Check --endpoints, or pass this machine's own address to --address.",
            retryable=True,
        )
    replaced = f"{scheme}{slashes}{local}:{port}"
    print_status(f"registering {replaced} in place of the wildcard address {address}")
    return replaced, health and health.replace(f"//{host}:", f"//{local}:", 1)


def _local_host(transport: Failover[Any], families: Sequence[socket.AddressFamily]) -> str | None:
    """Return the source address of the route to a member, with IPv6 in brackets."""
    for family in families:
        for endpoint in transport.ordered_endpoints():
            # Connecting a UDP socket selects a route and sends nothing.
            with suppress(OSError, UnicodeError), socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.connect((endpoint.host, endpoint.port))
                host: str = probe.getsockname()[0]
                return f"[{host}]" if family == socket.AF_INET6 else host
    return None
