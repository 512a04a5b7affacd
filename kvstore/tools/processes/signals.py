"""The signals that commands handle themselves."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from queue import SimpleQueue
from typing import Final

from kvstore.shared.runtime.portable import is_posix


def _available(*names: str) -> tuple[signal.Signals, ...]:
    """Return those of the signals that this system has."""
    return tuple(getattr(signal, name) for name in names if hasattr(signal, name))


TERMINATING: Final = frozenset(_available("SIGINT", "SIGQUIT", "SIGTERM", "SIGBREAK"))
"""Signals that ask a program to exit."""
FORWARDED: Final = (*sorted(TERMINATING), *_available("SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH"))
QUIT: Final = _available("SIGQUIT", "SIGBREAK")
"""The signal of Ctrl-Backslash, or of Ctrl-Break on Windows."""
RESIZE: Final = _available("SIGWINCH")
"""The only forwarded signal that does not end a program by default."""
POLL_SECONDS: Final = 0.1
"""The longest wait of the main thread.

Python runs handlers only there, between waits. A signal does not end a wait if another thread
receives it, if it arrives just before the wait, or on Windows.
"""


@contextmanager
def signal_queue() -> Iterator[SimpleQueue[int]]:
    """Divert the forwarded signals and SIGCHLD to a queue, in place of their usual handlers."""
    events: SimpleQueue[int] = SimpleQueue()
    # An ignored signal, as under nohup, stays ignored for the child too.
    numbers = [
        signum
        for signum in FORWARDED
        if signum == signal.SIGTERM or signal.getsignal(signum) is not signal.SIG_IGN
    ]
    for signum in _available("SIGCHLD"):
        numbers.append(signum)
        # Never restore the default, which does nothing either: Python prints an error if the
        # child's signal is still being delivered at that moment.
        if signal.getsignal(signum) is signal.SIG_DFL:
            signal.signal(signum, lambda *_: None)
    previous = [signal.signal(signum, lambda number, _: events.put(number)) for signum in numbers]
    try:
        yield events
    finally:
        for number, handler in zip(numbers, previous, strict=True):
            signal.signal(number, handler)


def name_of(number: int) -> str:
    """Return a signal's name. Most real-time signals have only a number."""
    return signal.Signals(number).name if number in signal.Signals else f"signal {number}"


def is_from_terminal(number: int) -> bool:
    """Check whether the signal came from the terminal (Ctrl-C), so the child received it too.

    Many programs abort their graceful shutdown on a second Ctrl-C.
    """
    if number not in (signal.SIGINT, *QUIT):
        return False
    if not is_posix():
        return True  # On Windows, only the console sends them.
    try:
        with open(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY), "rb") as terminal:
            return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    except OSError:
        return False
