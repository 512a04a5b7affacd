"""When a member returns free memory to the operating system."""

from types import SimpleNamespace
from typing import Any

from kvstore.member.heap_trimming import STEP_BYTES, TrimRule
from kvstore.store.mvcc.revision_log import VERSION_OVERHEAD_BYTES


def store(size_bytes: int, log_end: int = 0, swept_revision: int = 0) -> Any:
    return SimpleNamespace(size_bytes=size_bytes, log_end=log_end, swept_revision=swept_revision)


def test_heap_is_trimmed_once_per_step_below_the_peak() -> None:
    rule = TrimRule(store(0))
    sizes = [3 * STEP_BYTES, 2 * STEP_BYTES + 1, 2 * STEP_BYTES, 2 * STEP_BYTES, 0]
    assert [rule.is_due(store(size)) for size in sizes] == [False, False, True, False, True]


def test_heap_is_trimmed_when_small_versions_replace_compacted_ones() -> None:
    rule, versions = TrimRule(store(STEP_BYTES)), STEP_BYTES // VERSION_OVERHEAD_BYTES
    assert not rule.is_due(store(STEP_BYTES, versions))
    assert rule.is_due(store(STEP_BYTES, versions, swept_revision=9))
    assert not rule.is_due(store(STEP_BYTES, 2 * versions - 1, swept_revision=10))
