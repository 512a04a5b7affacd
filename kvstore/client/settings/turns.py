"""An instance's side of restart turns, which travel in its reports."""

import hashlib
import logging
import math
import random
import threading
import time
from collections.abc import Callable
from typing import Final

import kvstore.types as t

log = logging.getLogger("kvstore.client")

__all__ = ["Turns"]

OUTAGE_SECONDS: Final = 15.0
"""How long to wait for the cluster before the rounds of restarts without it begin."""
OUTAGE_ROUNDS: Final = 4
POLL_SECONDS_MIN: Final = 0.2
POLL_SECONDS_MAX: Final = 1.0
POLL_LATENCIES_MIN: Final = 10
"""The pause is at least this many response times, so that a waiting fleet backs off."""


class Turns:
    """The turns of an instance that restarts for a change. Pass it to the instance's feed.

    No method blocks, and all are thread-safe.

    Args:
        program: Identifies the program, such as its command line. Only a hash is sent.
        hold_seconds: The longest time that a restart may take.
        max_down: How many instances may be down at a time, as a count or a percentage.
        service: The registration that the instance will name once it has started, if any.

    Raises:
        ValueError: ``max_down`` is invalid.
    """

    def __init__(
        self,
        program: str = "",
        hold_seconds: float = t.TURN_SECONDS,
        max_down: str = t.MAX_DOWN,
        service: str = "",
    ) -> None:
        if problem := t.max_down_problem(max_down):
            raise ValueError(problem)
        text = program.encode(errors="backslashreplace")
        self._program = hashlib.blake2b(text, digest_size=8).hexdigest()
        self._hold_seconds = math.ceil(min(max(hold_seconds, 1), t.TURN_SECONDS_MAX))
        self._max_down = max_down
        self._service = service
        self._lock = threading.Lock()
        self._wake: Callable[[], None] | None = None
        self._clock: Callable[[], float] = time.monotonic
        self._turn = ""
        self._must_release = False
        """Whether the cluster may still know the previous turn, which the next must not inherit."""
        self._is_stopping = False
        self._round = 0
        self._sent_at = math.inf
        self._fallback_round = random.Random().randint(1, OUTAGE_ROUNDS)
        self._requested_at = self._heard_at = 0.0

    @property
    def is_paced(self) -> bool:
        """Whether the member that responded last grants turns."""
        return self._round > 0

    def request(self, *, failing: bool = False) -> bool:
        """Ask for a turn, and return whether it has come. Call this until it has.

        Args:
            failing: Whether the program is failing, so that it should go first.
        """
        with self._lock:
            if self._wake is None or self._turn == t.TURN_DOWN:
                return True
            now = self._clock()
            if not self._turn:
                self._requested_at = self._heard_at = now
            timeout = OUTAGE_SECONDS + (self._round or self._fallback_round) * self._hold_seconds
            if now - self._heard_at < timeout:
                self._set(t.TURN_FAILING if failing else t.TURN_WANTED)
                return False
            self._set(t.TURN_DOWN)
        log.warning("restarting without a turn: no member has responded for %ds", timeout)
        return True

    def take(self) -> None:
        """Count as down without waiting, because the program has crashed or is starting."""
        with self._lock:
            self._set(t.TURN_DOWN)

    def leave(self) -> None:
        """Count as down from now on, because the instance is about to drain and exit."""
        self._is_stopping = True
        if self._wake is not None:
            self._wake()

    def release(self) -> None:
        """End the turn or the wait for it, if there is one."""
        with self._lock:
            self._must_release |= bool(self._turn)
            self._set("")

    def _set(self, turn: str) -> None:
        is_new, self._turn = turn != self._turn, turn
        if is_new and self._wake is not None:
            self._wake()

    # --- For the sender of reports ---

    def attach(self, wake: Callable[[], None], clock: Callable[[], float]) -> None:
        """Start taking turns. ``wake`` is called when a report must be sent."""
        self._wake, self._clock = wake, clock

    def fill(self, report: t.ConfigReportRequest) -> None:
        """Add the fields about turns to a report that is about to be sent."""
        self._sent_at = self._clock()
        report.reload, report.program = t.RELOAD_RESTART, self._program
        report.hold_seconds, report.max_down = self._hold_seconds, self._max_down
        report.stopping = self._is_stopping
        report.pending_service = "" if report.service else self._service
        with self._lock:
            report.turn = "" if self._must_release or report.remove else self._turn

    def accept(self, report: t.ConfigReportRequest, response: t.ConfigReportResponse) -> float:
        """Process the response to a report, and return the most seconds until the next one."""
        with self._lock:
            self._round, self._heard_at = response.outage_round, self._clock()
            if not report.turn:
                self._must_release = False
                return 0 if self._turn else math.inf
            if self._must_release:
                return 0
            if response.turn != t.TURN_WAITING:
                self._turn = t.TURN_DOWN
                return math.inf
            waited = self._heard_at - self._requested_at
        seconds = min(max(waited / 4, POLL_SECONDS_MIN), POLL_SECONDS_MAX)
        seconds = max(seconds, POLL_LATENCIES_MIN * (self._clock() - self._sent_at))
        seconds = max(seconds, response.pause_ms / 1000)
        # A member grants a service one turn at a time, so requests must not arrive together.
        return seconds * random.Random().uniform(0.5, 1)
