"""Tests that recovered data is made durable, even if the last process left it unsynced."""

import errno
from contextlib import suppress
from random import Random

import pytest

from tests.support.memory_disk import MemoryDisk, PowerCutError
from tests.wal.support import Node, entries

SEEDS = range(20)


def _recovered_indexes(node: Node) -> list[int]:
    return [entry.index for entry in node.recovered.entries]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("data", [b"small", b"large" * 300])
def test_batch_whose_sync_failed_is_rewritten_on_open(seed: int, data: bytes) -> None:
    """Its pages are marked clean, so no later sync would write them."""
    first = Node(MemoryDisk())
    first.write(entries(1, 3))
    first.disk.failures["sync"] = OSError(errno.EIO, "input/output error")
    first.write(entries(4, 5, data=data))
    assert first.failures
    first.disk.kill(Random(seed))
    second = Node(first.disk, metadata=None)
    assert _recovered_indexes(second) == [1, 2, 3, 4, 5]
    second.disk.crash(Random(seed))
    assert _recovered_indexes(Node(second.disk, metadata=None)) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("seed", SEEDS)
def test_power_failure_during_the_rewrite_is_safe(seed: int) -> None:
    rng = Random(seed)
    first = Node(MemoryDisk())
    first.write(entries(1, 3))
    first.disk.failures["sync"] = OSError(errno.EIO, "input/output error")
    first.write(entries(4, 5, data=b"large" * 300))
    first.disk.kill(rng)
    first.disk.steps_left = rng.randrange(6)
    with suppress(PowerCutError):
        Node(first.disk, metadata=None)
    first.disk.crash(rng)
    assert _recovered_indexes(Node(first.disk, metadata=None)) in ([1, 2, 3], [1, 2, 3, 4, 5])


@pytest.mark.parametrize("steps", range(30))
def test_data_from_a_killed_process_is_durable_after_open(steps: int) -> None:
    """Kill the process at every disk operation, including segment rolls, then cut the power."""
    for seed in SEEDS:
        rng = Random(seed)
        first = Node(MemoryDisk())
        first.write(entries(1, 2, data=b"v" * 5000))
        first.disk.steps_left = steps
        with suppress(PowerCutError):
            for index in range(3, 9):
                first.write(entries(index, index, data=b"v" * 5000))
        first.disk.kill(rng)
        second = Node(first.disk, metadata=None)
        indexes = _recovered_indexes(second)
        second.write(entries(indexes[-1] + 1, indexes[-1] + 6, data=b"w" * 5000))
        assert second.persisted
        second.disk.crash(rng)
        third = Node(second.disk, metadata=None)
        assert _recovered_indexes(third) == list(range(1, indexes[-1] + 7))
