"""A clock that advances in steps, for all processes that load ``clock.c``."""

import os
import struct
import subprocess
from pathlib import Path
from typing import Final

HOUR: Final = 3600
DAY: Final = 24 * HOUR
_OFFSET: Final = struct.Struct("q")


def build(directory: Path) -> dict[str, str]:
    """Compile the library, and return the environment variables that load it."""
    library, offset = directory / "clock.so", directory / "clock.offset"
    source = Path(__file__).with_suffix(".c")
    options = ("-std=c23", "-shared", "-fPIC", "-O")
    subprocess.run(["cc", *options, "-o", library, source, "-ldl"], check=True)
    offset.write_bytes(_OFFSET.pack(0))
    return {"LD_PRELOAD": str(library), "CLOCK_OFFSET_FILE": str(offset)}


def advance(seconds: int) -> None:
    """Advance the wall and monotonic clocks of all processes, including this one."""
    with Path(os.environ["CLOCK_OFFSET_FILE"]).open("r+b", buffering=0) as file:
        [offset] = _OFFSET.unpack(file.read())
        file.seek(0)
        file.write(_OFFSET.pack(offset + seconds))
