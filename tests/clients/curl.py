"""Requests to the real programs that read rendered files."""

import subprocess
from pathlib import Path

SECONDS = 180.0


def curl(*arguments: str | Path) -> str:
    command = ["curl", "-fsg", "--noproxy", "*", "--max-time", "60", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout
