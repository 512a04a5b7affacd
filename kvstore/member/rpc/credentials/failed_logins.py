"""Logs, counts and slows failed logins.

Only the rejection is delayed. A correct password is never delayed or rejected because of earlier
failures, so nobody can lock out another user, even from the same address.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials.tokens import PREFIX

log = logging.getLogger("kvstore.auth")

UNDELAYED_FAILURES: Final = 3
FIRST_DELAY_SECONDS: Final = 0.25
DELAY_SECONDS_MAX: Final = 2.0
TIMEOUT_SHARE_MAX: Final = 1 / 8
"""How much of the caller's timeout a delay may use, so that a wrong password is reported as such.

etcdctl tries the login on every endpoint within one timeout of 2 s.
"""
FORGET_SECONDS: Final = 900.0
"""How long after its last failure an address or a name starts over."""
TRACKED_MAX: Final = 10_000
"""The limit on remembered addresses and names. The one that failed longest ago is forgotten."""
DELAYED_MAX: Final = 10_000
"""The limit on rejections that are being delayed. Further ones are sent immediately."""
LINES_MAX: Final = 20
LINES_SECONDS: Final = 60.0
"""At most ``LINES_MAX`` failures are logged in this time, and then the number of the others."""
NAME_CHARACTERS_MAX: Final = 128


class FailedLogins:
    """One member's record of recent failures.

    Attributes:
        total: The number of failed or abandoned logins.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._failures: dict[tuple[str, str], tuple[int, float]] = {}
        """The count and the time of the last failure, oldest first."""
        self._delayed = 0
        self._in_period = 0
        self.total = 0

    def record(self, name: str, address: str, outcome: str = "failed") -> int:
        """Log and count a failure, and return the recent failures of its address or name."""
        self.total += 1
        name = "(a token)" if PREFIX in name else name[:NAME_CHARACTERS_MAX]
        self._log(outcome, name, address)
        # Counting both covers one client that tries many names, and many that try one name.
        return max(self._count(("address", address)), self._count(("name", name)))

    def record_abandoned(self, name: str, address: str) -> None:
        """Record a login that ended before its check, whether or not its password was correct."""
        self.record(name, address, "abandoned")

    def reject(self, name: str, caller: CallContext, respond: Callable[[], None]) -> None:
        """Record a failure, and call ``respond`` after its delay."""
        count = self.record(name, caller.address)
        if count <= UNDELAYED_FAILURES or self._delayed >= DELAYED_MAX:
            respond()
            return
        doublings = min(count - UNDELAYED_FAILURES - 1, 16)
        seconds = min(FIRST_DELAY_SECONDS * 2**doublings, DELAY_SECONDS_MAX)
        if caller.timeout_seconds is not None:
            seconds = min(seconds, caller.timeout_seconds * TIMEOUT_SHARE_MAX)
        self._delayed += 1
        self._loop.call_later(seconds, self._release, respond)

    def _release(self, respond: Callable[[], None]) -> None:
        self._delayed -= 1
        respond()

    def _count(self, key: tuple[str, str]) -> int:
        now = self._loop.time()
        count, last = self._failures.pop(key, (0, now))
        count = count + 1 if now - last < FORGET_SECONDS else 1
        self._failures[key] = (count, now)
        if len(self._failures) > TRACKED_MAX:
            del self._failures[next(iter(self._failures))]
        return count

    def _log(self, outcome: str, name: str, address: str) -> None:
        if not self._in_period:
            self._loop.call_later(LINES_SECONDS, self._end_period)
        self._in_period += 1
        if self._in_period <= LINES_MAX:
            log.warning("%s login as %r from %s", outcome, name, address or "a Unix socket")

    def _end_period(self) -> None:
        if self._in_period > LINES_MAX:
            log.warning("%d more failed logins in the last minute", self._in_period - LINES_MAX)
        self._in_period = 0
