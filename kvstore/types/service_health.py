"""The status of a service instance, and the rule for which instances may receive traffic."""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final

from kvstore.types.base import KeyValue
from kvstore.types.prefixes import SERVICES
from kvstore.types.service_instance import CACHED_BYTES_MAX, CACHED_MAX, stored_instance

PASSING: Final = "passing"
"""It passes its health check, or has none."""
STARTING: Final = "starting"
FAILING: Final = "failing"
UNCHECKED: Final = "unchecked"
"""It has a health check, but nobody reports the result."""
DRAINING: Final = "draining"
"""It is draining, or has weight 0."""
INVALID: Final = "invalid"
KEPT: Final = "kept"
"""It is no longer registered, but passes its check, and its service has no other usable one."""

HEALTHY: Final = "healthy"
DEGRADED: Final = "degraded"
DOWN: Final = "down"
"""With ``UNCHECKED``, the verdicts on a whole service."""
NEEDS_ATTENTION: Final = (DOWN, DEGRADED)

KEEP_SECONDS: Final = 60.0
"""The longest that an instance is kept: enough for the next heartbeat at a TTL of three minutes."""

READY: Final = frozenset({PASSING, UNCHECKED})
_TIERS: Final = (READY, READY | {KEPT}, READY | {KEPT, STARTING})
_UNDRAINED: Final = _TIERS[-1] | {FAILING}


def registered_status(key: bytes, value: bytes) -> str:
    """Return the status that follows from the registration alone, without any gateway."""
    return (_cached_status if len(key) + len(value) <= CACHED_BYTES_MAX else _status)(key, value)


def _status(key: bytes, value: bytes) -> str:
    instance = stored_instance(key, value)
    if instance is None:
        return INVALID
    if instance.draining or not instance.weight:
        return DRAINING
    return UNCHECKED if instance.health else PASSING


_cached_status: Final = lru_cache(CACHED_MAX)(_status)


def passing_statuses(present: Iterable[str], *, or_failing: bool = False) -> frozenset[str]:
    """Return the statuses that receive traffic, given those of a service's instances.

    Every reader decides with this function. Kept instances receive traffic only if no registered
    one is ready, and starting ones only if none is kept either.

    Args:
        present: The statuses of the service's instances.
        or_failing: Whether failing instances are the last resort. The check itself may be wrong, so
            a proxy tries them rather than reject every request.
    """
    statuses = set(present)
    for tier in _TIERS:
        if not tier.isdisjoint(statuses):
            return tier
    return _UNDRAINED if or_failing else _TIERS[-1]


def select_passing[T](
    instances: Iterable[T], statuses: Sequence[str], *, or_failing: bool = False
) -> list[T]:
    """Return those of a service's instances that may receive traffic."""
    wanted = passing_statuses(statuses, or_failing=or_failing)
    return [each for each, status in zip(instances, statuses, strict=True) if status in wanted]


def service_prefix(key: bytes) -> bytes:
    """Return the prefix that an instance's key shares with the others of its service."""
    return key[: key.find(b"/", len(SERVICES)) + 1] or key + b"/"


def by_service(items: Iterable[KeyValue]) -> dict[bytes, list[KeyValue]]:
    """Group instances by the prefix of their service."""
    services: dict[bytes, list[KeyValue]] = {}
    for item in items:
        services.setdefault(service_prefix(item.key), []).append(item)
    return services


def displaced_key(key: bytes, address: str) -> bytes:
    """Return the key under which to keep an instance after a restore gave its name to another."""
    return b"%b@%b" % (key, address.encode())
