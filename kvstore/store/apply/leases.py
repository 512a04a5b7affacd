"""Apply-time validation of the leader's lease expiries and checkpoints."""

from collections.abc import Iterable, Iterator
from itertools import zip_longest
from typing import TYPE_CHECKING

from kvstore.store.commands import LeaseCheckpoint
from kvstore.types import LeaseId

if TYPE_CHECKING:
    from kvstore.store.lease.lessor import Lessor


def matches_grant(lessor: Lessor, number: int | None, granted: int | None) -> bool:
    """Return whether the lease exists and was granted at index ``granted``.

    This keeps an in-flight command from affecting a newer lease that reuses the same ID.
    """
    lease = None if number is None else lessor.get(LeaseId(number))
    return lease is not None and granted in (None, lease.granted_index)


def matching_leases(
    lessor: Lessor, numbers: Iterable[int], granted: Iterable[int]
) -> Iterator[LeaseId]:
    """Lazily yield the leases that still exist and match their grant index."""
    for number, index in zip_longest(numbers, granted):
        if matches_grant(lessor, number, index):
            yield LeaseId(number)


def take_checkpoint(lessor: Lessor, request: LeaseCheckpoint, term: int) -> None:
    """Record the remaining TTLs measured by the leader of ``term``.

    A checkpoint from another term is ignored, because it could shorten a lease that has since been
    renewed.
    """
    if request.term != term:
        return
    rows = zip_longest(request.ids, request.remaining_seconds, request.granted)
    for number, remaining, granted in rows:
        if remaining is not None and matches_grant(lessor, number, granted):
            lessor.checkpoint(LeaseId(number), remaining)
