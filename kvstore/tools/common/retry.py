"""Retry logic that repeats a request until a member responds."""

import math
import sys
import time
from collections.abc import Callable
from typing import Final

from kvstore.client import is_transient
from kvstore.client.lowlevel import BACKOFF_MAX, jittered
from kvstore.errors import KvError, UnknownOutcomeError

RETRY_SECONDS: Final = 1.0


def print_status(message: str) -> None:
    """Print a status message to standard error."""
    print(message, file=sys.stderr, flush=True)


def with_retries[T](
    call: Callable[[], T],
    on_wait: Callable[[str], None] = print_status,
    pause: Callable[[float], None] = time.sleep,
    seconds: float = math.inf,
) -> T:
    """Retry an idempotent call while the cluster is unreachable or unavailable.

    Args:
        call: The request to make.
        on_wait: Called once, with the reason for waiting.
        pause: Sleeps for a number of seconds.
        seconds: No new attempt starts after this long.

    Raises:
        KvError: The error is permanent, or the time is up.
    """
    reported, backoff = False, 1
    deadline = time.monotonic() + seconds
    while True:
        began = time.monotonic()
        try:
            return call()
        except KvError as error:
            if not may_repeat(error) or time.monotonic() >= deadline:
                raise
            if not reported:
                on_wait(f"waiting: {error.message}")
                reported = True
        # A member that is down fails a call immediately, but one that is overloaded fails it late.
        is_slow = time.monotonic() - began > RETRY_SECONDS
        backoff = min(2 * backoff, BACKOFF_MAX) if is_slow else 1
        pause(jittered(backoff * RETRY_SECONDS))


def may_repeat(error: KvError) -> bool:
    """Return whether an idempotent call that failed with this error should be repeated."""
    return is_transient(error) or isinstance(error, UnknownOutcomeError)
