"""Keyboard input for full-screen terminal commands."""

import importlib
import os
import select
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final
lazy import termios
lazy import tty

from kvstore.shared.runtime.portable import is_posix

_POLL_SECONDS: Final = 0.05


@contextmanager
def single_keys() -> Iterator[None]:
    """Read single key presses without echo. Ctrl-C works as usual.

    The terminal's settings are restored on exit.
    """
    if not is_posix():
        yield
        return
    saved_mode = termios.tcgetattr(sys.stdin)
    tty.setcbreak(sys.stdin)
    try:
        yield
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, saved_mode)


def was_typed(key: str, seconds: float) -> bool:
    """Wait for a key press. Return True if this key was pressed or the terminal was closed."""
    deadline = time.monotonic() + seconds
    if not is_posix():
        return _typed_on_windows(key, deadline)
    while select.select([sys.stdin], [], [], max(deadline - time.monotonic(), 0.0))[0]:
        typed = os.read(sys.stdin.fileno(), 64)
        if not typed or key.encode() in typed:
            return True
    return False


def _typed_on_windows(key: str, deadline: float) -> bool:
    """Poll the console, because select() accepts only sockets on Windows."""
    console = importlib.import_module("msvcrt")
    while True:
        while console.kbhit():
            if console.getwch() == key:
                return True
        if time.monotonic() >= deadline:
            return False
        time.sleep(_POLL_SECONDS)
