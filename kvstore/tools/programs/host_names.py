"""Finds the instances' host names that this machine cannot resolve.

nginx and HAProxy reject a whole file because of one such name, so a template can omit them.
"""

import ipaddress
import socket
import threading
import time
from collections.abc import Callable, Collection
from typing import Final

WAIT_SECONDS: Final = 2.0
"""How long a template waits for new names. A slower one is omitted until its lookup ends."""
REFRESH_SECONDS: Final = 10.0
"""The interval between lookups of the names that have failed."""
LOOKUPS_MAX: Final = 32
"""The limit on concurrent lookups, each of which needs a thread."""


def _resolves(host: str) -> bool:
    try:
        return bool(socket.getaddrinfo(host, None, type=socket.SOCK_STREAM))
    except OSError, UnicodeError:
        return False


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return False
    return True


class HostNames:
    """Looks names up in daemon threads, so that a hanging resolver blocks no change and no exit."""

    def __init__(self, resolves: Callable[[str], bool] = _resolves) -> None:
        self._resolves = resolves
        self._changed = threading.Condition()
        self._results: dict[str, bool] = {}
        """The last result for each name of the current file."""
        self._pending: dict[str, None] = {}
        """The names that await a thread, in order."""
        self._running: set[str] = set()
        self._omitted: set[str] = set()
        """The names that were reported as unresolved for the current file."""
        self._recovered: set[str] = set()
        """The omitted names that have resolved since."""
        self._refresh_at = 0.0

    def reset(self) -> None:
        """Begin a new file, for which the names are looked up again.

        A name that has just resolved in the background is kept, since it may be too slow to await.
        """
        with self._changed:
            self._results = dict.fromkeys(self._recovered, True)
            self._omitted, self._recovered, self._pending = set(), set(), {}

    def unresolved(self, hosts: Collection[str]) -> set[str]:
        """Return the hosts that do not resolve."""
        names = {host for host in hosts if not _is_ip_address(host)}
        with self._changed:
            self._look_up(names - self._results.keys())
            self._changed.wait_for(lambda: names <= self._results.keys(), WAIT_SECONDS)
            failed = {name for name in names if not self._results.setdefault(name, False)}
            self._omitted |= failed
        self._refresh_at = time.monotonic() + REFRESH_SECONDS
        return failed

    def poll(self) -> bool:
        """Look the omitted names up again if that is due, and return whether one has resolved."""
        with self._changed:
            resolved = {name for name in self._omitted if self._results[name]}
            self._omitted -= resolved
            self._recovered |= resolved
            if time.monotonic() >= self._refresh_at:
                self._refresh_at = time.monotonic() + REFRESH_SECONDS
                self._look_up(self._omitted)
        return bool(resolved)

    def _look_up(self, names: set[str]) -> None:
        self._pending |= dict.fromkeys(sorted(names - self._running))
        while self._pending and len(self._running) < LOOKUPS_MAX:
            name = next(iter(self._pending))
            del self._pending[name]
            self._running.add(name)
            threading.Thread(target=self._run, args=(name,), daemon=True).start()

    def _run(self, name: str) -> None:
        result = self._resolves(name)
        with self._changed:
            self._results[name] = result
            self._running.remove(name)
            self._look_up(set())
            self._changed.notify_all()
