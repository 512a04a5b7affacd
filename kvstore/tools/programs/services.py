"""The instances that ``render`` lists, whose statuses change without a write to their keys."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

from kvstore import types as t
from kvstore.client.lowlevel import Failover, Lookup, run
from kvstore.client.models import range_of
from kvstore.client.recipes.kept import KeptInstance, KeptState, ask_departures
from kvstore.errors import KvError
from kvstore.tools.programs.feed import log
from kvstore.types.service_health import (
    KEPT,
    PASSING,
    UNCHECKED,
    by_service,
    registered_status,
    service_prefix,
)
from kvstore.types.service_instance import stored_instance

POLL_SECONDS: Final = 1.0
REQUEST_SECONDS: Final = 2.0
"""Signals wait for a request in flight."""
RECOVERY_SECONDS: Final = 10.0
"""How long gateways may need to reconnect after an outage, and to publish what they keep."""


class ServiceStatuses:
    """The registered and kept instances under some prefixes, with their statuses.

    Services without health checks need no lookup, so their instances come from the feed.

    Attributes:
        statuses: The status of each instance that a lookup returned, by key.
    """

    def __init__(self, transport: Failover[Any], prefixes: Sequence[bytes]) -> None:
        self._transport = transport
        self._prefixes = prefixes
        self._registered: Mapping[bytes, bytes] | None = None
        self._values: dict[bytes, bytes] | None = None
        self._has_checks = self._is_stale = False
        self._position = 0, 0
        """The cluster ID and revision of the last lookup."""
        self._poll_at = self._recovered_at = -math.inf
        self.statuses: dict[bytes, str] = {}

    def instances(self, registered: Mapping[bytes, bytes]) -> Mapping[bytes, bytes]:
        """Return the values to render, given those in the feed's view."""
        if registered != self._registered:
            is_first, self._registered = self._registered is None, registered
            self._has_checks |= UNCHECKED in map(registered_status, registered, registered.values())
            if self._has_checks or is_first:
                self._refresh()
        return self._values if self._has_checks and self._values is not None else registered

    def poll(self) -> bool:
        """Look the instances up if that is due, and return whether anything changed."""
        if not self._has_checks or self._transport.clock() < self._poll_at:
            return False
        before = self._values, self.statuses
        self._refresh()
        return (self._values, self.statuses) != before

    def _refresh(self) -> None:
        try:
            values, statuses = self._look_up()
        except KvError as error:
            if not self._is_stale:
                log(f"warning: the instances' statuses may be outdated: {error.message}")
            self._is_stale = True
        else:
            for key, status in statuses.items():
                if status == KEPT and self.statuses.get(key) != KEPT:
                    log(f"keeping {key.decode()}: its service has no other usable instance")
                    self._has_checks = True
            if self._has_checks:
                self._values, self.statuses = values, statuses
            self._is_stale = False
        self._poll_at = self._transport.clock() + POLL_SECONDS

    def _look_up(self) -> tuple[dict[bytes, bytes], dict[bytes, str]]:
        values: dict[bytes, bytes] = {}
        statuses: dict[bytes, str] = {}
        clock = self._transport.clock
        for prefix in self._prefixes:
            began, (cluster_id, revision) = clock(), self._position
            lookup = Lookup(self._transport, *range_of(prefix), seconds=REQUEST_SECONDS)
            values |= {each.key_bytes: each.value for each in run(lookup.with_kept())}
            statuses |= lookup.statuses
            self._position = lookup.cluster_id, lookup.revision
            is_restored = cluster_id not in (0, lookup.cluster_id) or lookup.revision < revision
            # A request retries through a short outage.
            if self._is_stale or is_restored or clock() - began > POLL_SECONDS:
                self._recovered_at = clock()
        deadline = self._recovered_at + RECOVERY_SECONDS
        if clock() < deadline:
            self._hold(values, statuses, deadline)
        return values, statuses

    def _hold(
        self, values: dict[bytes, bytes], statuses: dict[bytes, str], deadline: float
    ) -> None:
        """Leave a service as it was during the outage, until one of its instances passes."""
        usable = {service_prefix(key) for key, each in statuses.items() if each in (PASSING, KEPT)}
        last = [
            t.KeyValue(key, value=value)
            for key, value in (self._values or {}).items()
            if self.statuses[key] in (PASSING, KEPT) and registered_status(key, value) == UNCHECKED
        ]
        for prefix, items in by_service(last).items():
            if prefix not in usable and (held := self._kept(prefix, items, deadline)):
                # Unchecked newcomers may come from a backup.
                for key in [key for key in values if key.startswith(prefix)]:
                    if statuses[key] == UNCHECKED and self.statuses.get(key) not in (PASSING, KEPT):
                        del values[key], statuses[key]
                values |= {each.key: each.value for each in held}
                statuses |= {each.key: self.statuses[each.key] for each in held}

    def _kept(self, prefix: bytes, items: list[t.KeyValue], deadline: float) -> list[t.KeyValue]:
        """Return the instances that may be kept. ``render`` relies on their last checks."""
        candidates = [
            KeptInstance(item, instance, KeptState.PASSING, deadline)
            for item in items[: t.KEPT_MAX]
            if (instance := stored_instance(item.key, item.value))
        ]
        missing = [each.missing for each in candidates]
        request = t.ExpiriesRequest(prefix, missing, only_missing=True, revision=self._position[1])
        report = run(ask_departures(self._transport, request, REQUEST_SECONDS))
        if report is None:
            return []
        for each in candidates:
            # After a restore, the member knows nothing of the instances that are running.
            each.on_departure(has_expired=report.has_expired(each.missing) is not False)
        now = self._transport.clock()
        return [each.item for each in candidates if each.state(now) is KeptState.PASSING]
