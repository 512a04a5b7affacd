"""Runs coroutine tests against a cluster in virtual time, once per seed."""

import os
from collections.abc import Callable
from typing import Any

import pytest

from tests.support.cluster import Cluster, Scenario
from tests.support.length import only_long
from tests.support.virtual_loop import VirtualLoop, run_virtual

SECONDS_MAX = 600.0
"""The time limit of a scenario, in virtual seconds."""


def run_scenario(scenario: Scenario, seed: int, *, size: int = 3, **settings: Any) -> None:
    """Start a cluster, run a scenario on it and stop it gracefully."""

    async def work(loop: VirtualLoop) -> None:
        cluster = Cluster(loop, seed, size, **settings)
        await cluster.start()
        await scenario(cluster)
        await cluster.stop()

    print(f"seed {seed}")  # noqa: T201 - shown with a failure: it replays the run
    run_virtual(work, SECONDS_MAX)


def scenario(
    *seeds: int, size: int = 3, **settings: Any
) -> Callable[[Scenario], Callable[[int], None]]:
    """Turn a coroutine function that takes a running ``Cluster`` into a test.

    Args:
        seeds: The seeds to run; all but the first are marked ``long``. The environment
            variable KVSTORE_SEEDS adds that many more.
        size: The number of members.
        settings: Fields of ``ServerConfig``.
    """
    first, *others = seeds or (1,)
    more = range(1000, 1000 + int(os.environ.get("KVSTORE_SEEDS", "0")))

    def decorate(function: Scenario) -> Callable[[int], None]:
        @pytest.mark.parametrize("seed", [first, *only_long(others), *more])
        def test(seed: int) -> None:
            run_scenario(function, seed, size=size, **settings)

        test.__doc__ = function.__doc__
        return test

    return decorate
