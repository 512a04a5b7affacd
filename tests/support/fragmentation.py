"""Measures the memory of a store that is refilled with values of other sizes.

``python -m tests.support.fragmentation QUOTA_MIB KEPT_FRACTION VALUE_BYTES...`` fills a store with
each size in turn. In between, it deletes all but a random fraction of the keys, and compacts. It
prints the growth of the process after each fill, as a multiple of the quota.

With quotas of 24 to 72 MiB, Python 3.11 and glibc 2.36 on x86-64, the last fill gave::

    kept    value sizes                         growth
    0.3     1000 400                            1.51 (with 32 MiB)
    0.1     2000 400 250 120                    2.03
    0.02    1 2000                              2.47
    0.05    2000 1000 450 350 250 120 1 2000    2.96
"""

import random
import sys

from kvstore.member.heap_trimming import resident_bytes, trim_heap
from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import CountedBudget, finish


def _fill(store: Store, quota_bytes: int, value_bytes: int) -> None:
    while store.size_bytes < quota_bytes:
        store.put(b"key/%012d" % store.revision, b"v" * value_bytes, 0)
        store.publish()


def _thin_out(store: Store, kept_fraction: float) -> None:
    chance, budget = random.Random(1), CountedBudget(1000)
    keys = store.known_keys(b"", True, None, sys.maxsize)
    chance.shuffle(keys)
    del keys[: int(len(keys) * kept_fraction)]
    while keys:
        if store.delete(keys.pop()):
            store.publish()
    store.compact(store.revision)
    finish(store.sweep(budget), budget)


def main(quota_bytes: int, kept_fraction: float, sizes: list[int]) -> None:
    """Print the growth after each fill."""
    store, start = Store(), resident_bytes()
    for value_bytes in sizes:
        _thin_out(store, kept_fraction)
        trim_heap()
        _fill(store, quota_bytes, value_bytes)
        print(round((resident_bytes() - start) / quota_bytes, 2))  # noqa: T201


if __name__ == "__main__":
    main(int(sys.argv[1]) << 20, float(sys.argv[2]), [int(each) for each in sys.argv[3:]])
