"""When a member returns free memory to the operating system."""

import platform
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kvstore.member import heap_trimming
from kvstore.member.heap_trimming import STEP_BYTES, BudgetWarning, TrimRule
from kvstore.member.node.maintenance.memory_budget import MEMORY_PER_QUOTA, RESERVE_BYTES
from kvstore.store.mvcc.revision_log import VERSION_OVERHEAD_BYTES

WORST_PER_QUOTA = 3.0
"""The bound in docs/operations/space.md for large values that follow small ones."""


def store(size_bytes: int, log_end: int = 0, swept_revision: int = 0) -> Any:
    return SimpleNamespace(
        size_bytes=size_bytes, log_end=log_end, swept_revision=swept_revision, sweep_due=False
    )


def test_heap_is_trimmed_once_per_step_below_the_peak() -> None:
    rule = TrimRule(store(0))
    sizes = [3 * STEP_BYTES, 2 * STEP_BYTES + 1, 2 * STEP_BYTES, 2 * STEP_BYTES, 0]
    assert [rule.is_due(store(size)) for size in sizes] == [False, False, True, False, True]


def test_heap_is_trimmed_when_small_versions_replace_compacted_ones() -> None:
    rule, versions = TrimRule(store(STEP_BYTES)), STEP_BYTES // VERSION_OVERHEAD_BYTES
    assert not rule.is_due(store(STEP_BYTES, versions))
    assert rule.is_due(store(STEP_BYTES, versions, swept_revision=9))
    assert not rule.is_due(store(STEP_BYTES, 2 * versions - 1, swept_revision=10))


async def test_member_warns_after_a_compaction_that_leaves_it_over_its_budget(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    warning = BudgetWarning(store(0))

    async def warns(swept_revision: int, excess: int) -> bool:
        caplog.clear()
        monkeypatch.setattr(heap_trimming, "resident_bytes", lambda: RESERVE_BYTES + excess)
        await warning.check(store(0, swept_revision=swept_revision))
        return "restart it before the store grows" in caplog.text

    assert not await warns(0, 1), "nothing was compacted"
    assert not await warns(1, 0)
    assert await warns(2, 1)
    assert not await warns(3, 1 + STEP_BYTES)
    assert await warns(4, 2 + STEP_BYTES)
    assert not await warns(5, 0)
    assert await warns(6, 1)


@pytest.mark.long
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
@pytest.mark.parametrize(
    ("sizes", "growth_max"), [("1000 1000", MEMORY_PER_QUOTA), ("1000 400 2000", WORST_PER_QUOTA)]
)
def test_memory_stays_within_its_bound_with_scattered_survivors(
    sizes: str, growth_max: float
) -> None:
    """The reserve has the share that it has of the default quota."""
    command = [sys.executable, "-m", "tests.support.fragmentation", "32", "0.3", *sizes.split()]
    output = subprocess.check_output(command, cwd=Path(__file__).parents[3], text=True)
    reserve = RESERVE_BYTES / (2 << 30)
    assert 1 <= float(output.split()[-1]) <= growth_max + reserve
