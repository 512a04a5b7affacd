"""A fake DNS for the process's resolver."""

import socket
import threading

from kvstore.resolver import RESOLVER, STALE_SECONDS


class Names:
    """Names and a clock that the test controls. A name without addresses fails temporarily."""

    def __init__(self) -> None:
        self.now = 0.0
        self.records: dict[str, tuple[str, ...]] = {}
        self.lookups: list[str] = []
        self.gates: dict[str, threading.Event] = {}

    def lookup(self, host: str) -> tuple[str, ...]:
        self.lookups.append(host)
        if host in self.gates:
            self.gates[host].wait(60)
        if host not in self.records:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        if not self.records[host]:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return self.records[host]

    def hold(self, host: str, *addresses: str) -> threading.Event:
        """Define a name whose lookups wait for the returned event."""
        self.records[host] = addresses
        return self.gates.setdefault(host, threading.Event())

    def set(self, host: str, *addresses: str) -> None:
        """Define a name, and wait until the resolver has looked it up."""
        self.records[host] = addresses
        self.refresh(host)

    def refresh(self, host: str) -> None:
        self.now += STALE_SECONDS
        lookup = RESOLVER.peek(host)[1]
        assert lookup is not None
        lookup.result(60)
