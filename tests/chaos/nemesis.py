"""The fault injection loop of the client and gateway chaos runs."""

import contextlib
import random
import time
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from tests.chaos.members import hold
from tests.chaos.report import say

CALM_SECONDS: Final = (0.2, 2.0)
AWAY_SECONDS: Final = (0.0, 4.0)


class Fault(NamedTuple):
    """A fault that is active during its ``with`` block, and its probability per round."""

    name: str
    share: float
    block: Callable[[], contextlib.AbstractContextManager[None]]


def run_nemesis(
    faults: Sequence[Fault], settle: Callable[[], None], rng: random.Random, seconds: float
) -> None:
    """Repeatedly inject random faults, heal them and let the system settle."""
    began = time.monotonic()
    while (at := time.monotonic() - began) < seconds:
        hold(rng, *CALM_SECONDS)
        chosen = [fault for fault in faults if rng.random() < fault.share]
        say(f"{at:6.1f} s  {', '.join(fault.name for fault in chosen) or 'nothing'}")
        with contextlib.ExitStack() as blocks:
            for fault in rng.sample(chosen, len(chosen)):
                blocks.enter_context(fault.block())
            hold(rng, *AWAY_SECONDS)
        settle()
