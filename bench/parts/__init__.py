"""The benchmark parts. Each module provides ``measure(options, base_dir) -> Section``."""

import msgspec


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """Settings that control the length of a benchmark."""

    rounds: int
    """Number of rounds; each round runs every system once."""
    seconds: int
    """Duration of each steady-load run."""
    quick: bool = False
    """Run a smoke test with less data and fewer clients."""
    fleet_percent: int = 100
    """Scales the sizes of the fleets, for a machine that cannot hold them."""


def plural(count: int, noun: str) -> str:
    """Return a count with its noun, such as ``1 round`` or ``3 rounds``."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def say(line: str) -> None:
    """Print a progress message."""
    print(line, flush=True)
