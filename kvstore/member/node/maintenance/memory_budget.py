"""Divides a memory limit between the data and everything else, by lowering the quota to fit.

The quota counts the memory of each version, so it bounds the process. Measuring the process instead
would not work: freed memory is reused but rarely returned, so the alarm would never clear.
"""

import logging
import math
import sys
from typing import Final

import msgspec

from kvstore.member.config.server import ServerConfig
from kvstore.schemas import layer_cache
from kvstore.shared.runtime.memory_limit import MemoryLimit
from kvstore.util.sizes import format_size

log = logging.getLogger("kvstore.server")

MIB: Final = 1 << 20
RESERVE_BYTES: Final = 384 * MIB
"""The interpreter, the end of the log, and requests in flight."""
RESERVE_FRACTION_MAX: Final = 0.7
MEMORY_PER_QUOTA: Final = 1.25
"""Covers the allocator's overhead and ``catch_up_bytes``, but not every case of fragmentation.

``heap_trimming.py`` warns about the rest, which a restart undoes.
"""
TAIL_BYTES_MAX: Final = 64 * MIB


def needed_bytes(quota_bytes: int) -> int:
    """Return the memory that a member needs for a quota."""
    return math.ceil(quota_bytes * MEMORY_PER_QUOTA) + RESERVE_BYTES


def capacity_bytes(limit: MemoryLimit) -> int:
    """Return the largest quota that fits a limit, in whole MiB."""
    usable = limit.usable_bytes
    room = usable - min(RESERVE_BYTES, RESERVE_FRACTION_MAX * usable)
    return max(1, int(room / MEMORY_PER_QUOTA / MIB)) * MIB


def fit_quota(config: ServerConfig, limit: MemoryLimit | None) -> ServerConfig:
    """Return the settings with a quota that fits the limit, and warn if it had to be lowered."""
    quota = config.quota_bytes
    if limit is None:
        return config
    capacity = capacity_bytes(limit)
    if quota is not None and quota <= capacity:
        # A replica's store follows the voters' quota, and may be too large to load.
        log.info(
            "the memory limit of %s (%s) fits %s of data",
            format_size(limit.size_bytes),
            limit.source,
            format_size(capacity),
        )
        return config
    advice = "set --quota-backend-bytes"
    if quota is not None:
        needed_mib = math.ceil((needed_bytes(quota) + limit.unusable_bytes) / 2**20)
        advice = f"raise the limit to {needed_mib} MiB, or lower --quota-backend-bytes"
    log.warning(
        "the memory limit of %s (%s) is too small for %s, so NOSPACE is raised at %s of data: %s. "
        "A read replica raises no alarm, and runs out of memory if the store is much larger",
        format_size(limit.size_bytes),
        limit.source,
        "an unlimited store" if quota is None else f"the quota of {format_size(quota)}",
        format_size(capacity),
        advice,
    )
    return msgspec.structs.replace(config, quota_backend_bytes=capacity)


def states_bytes(limit: MemoryLimit | None) -> int:
    """Return how large a follower's state and a received one may be together."""
    # A follower has no use for the leader's ``catch_up_bytes``.
    return sys.maxsize if limit is None else capacity_bytes(limit) * 6 // 5


def tail_bytes(limit: MemoryLimit | None) -> int:
    """Return the most applied log to keep in memory for slow followers, however large the store."""
    if limit is None:
        return TAIL_BYTES_MAX
    return max(MIB, min(TAIL_BYTES_MAX, limit.usable_bytes // 16))


def layer_cache_bytes(limit: MemoryLimit | None) -> int:
    """Return the limit on the estimated size of the parsed layers."""
    if limit is None:
        return layer_cache.BYTES_MAX
    return min(layer_cache.BYTES_MAX, limit.usable_bytes // 8)


def catch_up_bytes(config: ServerConfig) -> int:
    """Return how much log a leader may keep for a follower that is catching up.

    A transfer takes longer for a larger store, and is in vain if the log moves on in the meantime.
    """
    return (config.quota_bytes or 8 << 30) // 8
