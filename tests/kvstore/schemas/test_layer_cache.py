"""The cache keeps the layers that have readers, and degrades gradually at its limit."""

from kvstore.schemas.layer_cache import LayerCache, ResultKind
from kvstore.shared.runtime.result_cache import ENTRY_BYTES

PARSED = ResultKind[str]()


def misses(cache: LayerCache, layers: int) -> int:
    """Visit each layer in turn, as a shared change does."""
    count = 0
    for prefix in (b"%d/" % number for number in range(layers)):
        if cache.get(prefix, PARSED, 1) is None:
            cache.put(prefix, PARSED, 1, "result", 0)
            count += 1
    return count


def test_most_layers_stay_cached_just_above_the_limit() -> None:
    cache = LayerCache(1000 * ENTRY_BYTES)
    assert [misses(cache, 1000) for _ in range(2)] == [1000, 0]
    assert max(misses(cache, 1100) for _ in range(5)) < 300
    assert cache.size_bytes <= 1000 * ENTRY_BYTES


def test_layer_is_dropped_once_nobody_follows_or_reads_it() -> None:
    cache = LayerCache()
    misses(cache, 3)
    cache.sweep({b"1/"})
    assert misses(cache, 1) == 0
    cache.sweep({b"1/"})
    assert cache.size_bytes == 2 * ENTRY_BYTES
    cache.sweep(())
    assert cache.size_bytes == 0
