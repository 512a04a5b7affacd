"""The status of a service instance, and the rule for which instances may receive traffic."""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final, TypeVar

from kvstore.types.service_instance import stored_instance

T = TypeVar("T")

PASSING: Final = "passing"
"""It passes its health check, or has none."""
STARTING: Final = "starting"
FAILING: Final = "failing"
UNCHECKED: Final = "unchecked"
"""It has a health check, but no gateway reports the result."""
DRAINING: Final = "draining"
"""It is draining, or has weight 0."""
INVALID: Final = "invalid"

CACHED_MAX: Final = 16_384
CACHED_BYTES_MAX: Final = 1024

_READY: Final = frozenset({PASSING, UNCHECKED})
_READY_OR_STARTING: Final = _READY | {STARTING}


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


def passing_statuses(present: Iterable[str]) -> frozenset[str]:
    """Return the statuses that receive traffic, given those of a service's instances.

    As in the proxy and DNS, starting instances receive it only if no other instance can.
    """
    return _READY_OR_STARTING if _READY.isdisjoint(present) else _READY


def select_passing(instances: Iterable[T], statuses: Sequence[str]) -> list[T]:
    """Return those of a service's instances that may receive traffic."""
    wanted = passing_statuses(statuses)
    return [each for each, status in zip(instances, statuses, strict=True) if status in wanted]
