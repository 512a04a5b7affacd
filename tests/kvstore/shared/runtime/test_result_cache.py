"""The result cache compares sources, and stays within its limits."""

from kvstore.shared.runtime.result_cache import ENTRY_BYTES, ResultCache


def test_name_keeps_the_results_of_its_last_two_sources() -> None:
    cache: ResultCache[int] = ResultCache(100 * ENTRY_BYTES)
    for number in range(3):
        cache.put("a", [number], number, 0)
    assert [cache.get("a", [number]) for number in range(4)] == [None, 1, 2, None]
    assert cache.size_bytes == 2 * ENTRY_BYTES


def test_least_recently_used_result_makes_room_unless_the_new_one_is_too_large() -> None:
    cache: ResultCache[str] = ResultCache(2 * ENTRY_BYTES)
    for name in "abc":
        cache.put(name, None, name, 0)
        cache.get("a", None)
    cache.put("d", None, "d", ENTRY_BYTES + 1)
    assert [cache.get(name, None) for name in "abcd"] == ["a", None, "c", None]
    cache.put("d", None, "d", ENTRY_BYTES)
    assert [cache.get(name, None) for name in "abcd"] == [None, None, None, "d"]
