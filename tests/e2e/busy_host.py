"""Separates ``doctor``'s findings about the test machine's load from those about a test.

Test files share one disk, which an image build can really make slow. A member reports that for
five minutes, so a test cannot wait for it to pass.
"""

import re
from typing import Final

SLOW_DISK_IDS: Final = ("disk-slow", "disk-stalled")
_PAST_STALL: Final = re.compile(r"^info: The disk of \S+ stalled for", re.MULTILINE)
_SLOW_DISK: Final = re.compile(r"^(?:warning|critical): The disk of \S+ is slow:", re.MULTILINE)


def is_healthy(exit_code: int, output: str) -> bool:
    """Return whether the text output of ``doctor`` has no problem other than slow disks."""
    if slow_disks := len(_SLOW_DISK.findall(output)):
        return exit_code == 1 and f"\n{slow_disks} problem" in output
    return exit_code == 0


def check_healthy(exit_code: int, output: str) -> str:
    """Assert ``is_healthy``, and return the output."""
    assert is_healthy(exit_code, output), f"exit code {exit_code}:\n{output}"
    return output


def reports_nothing(output: str) -> bool:
    """Return whether a healthy report has no informational finding either."""
    if _SLOW_DISK.search(output) or _PAST_STALL.search(output):
        return "\ninfo: " not in _PAST_STALL.sub("", output)
    return "no problems found" in output
