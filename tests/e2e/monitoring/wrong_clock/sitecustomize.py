"""A startup hook that sets the wall clock ahead by the seconds in the file ``CLOCK_FILE``."""

import contextlib
import os
import time
from pathlib import Path

_file, _time = Path(os.environ["CLOCK_FILE"]), time.time


def _wrong_time() -> float:
    with contextlib.suppress(OSError, ValueError):
        return _time() + float(_file.read_text())
    return _time()


time.time = _wrong_time
