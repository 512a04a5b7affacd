"""Helpers that free large containers incrementally, to avoid blocking the event loop.

Dropping a store of 300,000 keys frees a million objects and takes 100 ms. These helpers free a few
hundred objects at a time, leaving only the empty containers.
"""

from collections.abc import Iterable
from typing import Final

from kvstore.util.time_slicing import Budget, Sliced

FREE_STEP: Final = 256
"""Items freed between budget checks (about 0.1 ms)."""


def empty_list[V](items: list[V], budget: Budget) -> Sliced[None]:
    """Empty a list in slices."""
    while items:
        del items[-FREE_STEP:]
        if budget.spent():
            yield


def empty_dict[K, V](items: dict[K, V], budget: Budget) -> Sliced[None]:
    """Empty a dict in slices."""
    yield from empty_dicts((items,), budget)


def empty_dicts[K, V](dicts: Iterable[dict[K, V]], budget: Budget) -> Sliced[None]:
    """Empty several dicts in slices.

    Budget checks depend only on the total item count, because the distribution across hash shards
    differs between processes.
    """
    remaining = FREE_STEP
    for items in dicts:
        while items:
            count = min(remaining, len(items))
            for _ in range(count):
                items.popitem()
            remaining -= count
            if not remaining:
                remaining = FREE_STEP
                if budget.spent():
                    yield
    if remaining < FREE_STEP and budget.spent():
        yield
