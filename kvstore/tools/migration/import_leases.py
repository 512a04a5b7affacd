"""Leases during a live import, which exist on both sides with the same IDs.

A lease is renewed at the destination whenever a client has renewed it at the source, so it expires
at the same time or up to a third of its TTL later. Once it expires at the source, the import stops
renewing it: either a client that has switched over renews it, or it expires.
"""

import math
import threading
import time
from collections.abc import Callable
from typing import Final

import msgspec

from kvstore.client import Client, is_transient
from kvstore.errors import ErrorKind, KvError

POLL_SECONDS: Final = 0.5
"""The interval between checks of the leases that are due."""

LIST_SECONDS: Final = 5.0
"""The interval between listings, which find leases without keys."""

CHECKS_PER_TTL: Final = 3

ROUNDED_SECONDS: Final = 1.0
"""Remaining time is reported in whole seconds, so an expiry can appear this much later."""


class _TrackedLease(msgspec.Struct):
    """An imported lease: when to check it next, and its last known expiry at the source."""

    ttl_seconds: int
    check_at: float
    expires_at: float


class ImportedLeases:
    """Copies leases to the destination and keeps them alive.

    Args:
        source: The cluster to read leases from.
        destination: The cluster to grant them in.
        report: Called with warnings.
        clock: A monotonic clock.
    """

    def __init__(
        self,
        source: Client,
        destination: Client,
        report: Callable[[str], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._source = source
        self._destination = destination
        self._report = report
        self._clock = clock
        self._tracked: dict[int, _TrackedLease] = {}
        self._expired: set[int] = set()
        self._list_at = 0.0

    def ensure(self, lease: int) -> bool:
        """Grant a lease at the destination, and return whether it still exists at the source.

        Raises:
            KvError: A request to either side failed.
        """
        if lease in self._tracked:
            return True
        remaining = self._source.lease_time_to_live(lease)
        if remaining.TTL < 0:
            return False
        try:
            self._destination.lease_grant(remaining.grantedTTL, lease)
        except KvError as error:
            # An earlier import or a snapshot already created it.
            if error != ErrorKind.LEASE_EXIST.error():
                raise
            self._destination.lease_keep_alive(lease)
        now = self._clock()
        check_at = now + remaining.grantedTTL / CHECKS_PER_TTL
        self._expired.discard(lease)
        self._tracked[lease] = _TrackedLease(remaining.grantedTTL, check_at, now + remaining.TTL)
        return True

    def has_ended(self, lease: int) -> bool:
        """Check whether a lease has expired or been revoked at the source.

        Raises:
            KvError: The request failed.
        """
        # Cache the result, because all of the lease's keys are deleted together.
        if lease not in self._expired and self._source.lease_time_to_live(lease).TTL < 0:
            self._expired.add(lease)
        return lease in self._expired

    def forget(self) -> None:
        """Clear the cache after the destination has lost a lease."""
        self._tracked.clear()

    def keep(self, stopped: threading.Event) -> None:
        """Mirror the source's renewals until ``stopped`` is set."""
        while not stopped.wait(POLL_SECONDS):
            self.poll()

    def poll(self) -> None:
        """Check the leases that are due."""
        now = self._clock()
        if now >= self._list_at:
            self._list_at = now + LIST_SECONDS
            self._import_listed()
        for lease, tracked in list(self._tracked.items()):
            if tracked.check_at <= now:
                tracked.check_at = now + tracked.ttl_seconds / CHECKS_PER_TTL
                self._check(lease, tracked)

    def _import_listed(self) -> None:
        try:
            for status in self._source.lease_list().leases:
                self.ensure(status.ID)
        except KvError as error:
            if not is_transient(error):
                self._list_at = math.inf
                self._report(f"leases without keys are not imported: {error.message}")

    def _check(self, lease: int, tracked: _TrackedLease) -> None:
        try:
            remaining = self._source.lease_time_to_live(lease)
        except KvError:
            # Keep the lease alive while the source is unavailable.
            pass
        else:
            if remaining.TTL < 0:
                self._tracked.pop(lease, None)
                return
            if remaining.TTL == 0 and tracked.ttl_seconds > 2 * ROUNDED_SECONDS:
                # An overdue lease reports 0 until it is revoked, which is not a renewal.
                return
            expires_at = self._clock() + remaining.TTL
            # Scale the margin down for a short lease, which could expire before a renewal is
            # certain.
            if expires_at <= tracked.expires_at + min(ROUNDED_SECONDS, tracked.ttl_seconds / 10):
                return
            tracked.expires_at = expires_at
        try:
            exists = self._destination.lease_keep_alive(lease).TTL > 0
        except KvError as error:
            exists = error != ErrorKind.LEASE_NOT_FOUND.error()
        if not exists:
            self._tracked.pop(lease, None)
            self._report(f"lease {lease:x} expired at the destination: restart the import")
