"""The previous release, which the tests and the benchmarks run beside this code."""

from typing import Final

COMMIT: Final = "cc8df42d7"
