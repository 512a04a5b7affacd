"""The service instances that ``render`` passes to a template, with their health.

**The problem.** ``render`` follows the keys under ``services/`` through its feed (``feed.py``). The
feed does not show that an instance fails its health check, because that changes no registration.
Also, many registrations can expire together during an outage of the store. Rendering that state
would give a proxy an empty list of servers, although the programs still run.

**The method.** As long as no instance has had a health check, the feed's keys are rendered as they
are. From then on, a lookup replaces them, once per second and after each change. A lookup has each
instance's status, and includes *kept* instances: expired ones that a gateway still routes to.

Gateways need time to reconnect after an outage, so the first lookups may lack the kept instances.
For ``RECOVERY_SECONDS``, a service without a usable instance is therefore *held*: it keeps the
instances that were usable before the outage, except those that a member knows were removed.

**An example.** ``shop/a`` and ``shop/b`` pass their checks when the store becomes unreachable::

    the lookups fail                     render warns once, and still lists a and b
    the store returns; both expire       the lookup has neither, so a and b are held
    a registers again, and passes        the service has a usable instance; render lists only a
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

from kvstore import types as t
from kvstore.client.discovery.kept import KeptInstance, KeptState, ask_departures
from kvstore.client.lowlevel import Failover, Lookup, run
from kvstore.client.models import range_of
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
"""The timeout of a lookup. It is short, because ``render`` handles no signal during a request."""
RECOVERY_SECONDS: Final = 10.0
"""How long gateways may need to reconnect after an outage, and to publish what they keep."""


class ServiceStatuses:
    """The registered and kept instances under some prefixes, with their statuses.

    Attributes:
        statuses: The status of each instance that a lookup returned, by key.
    """

    def __init__(self, transport: Failover[Any], prefixes: Sequence[bytes]) -> None:
        self._transport = transport
        self._prefixes = prefixes
        self._registered: Mapping[bytes, bytes] | None = None
        """The registrations in the feed's last view."""
        self._values: dict[bytes, bytes] | None = None
        """The instances from the last successful lookup, including kept and held ones."""
        self._has_checks = False
        """Whether any instance has had a health check, or has been kept. It never resets."""
        self._is_stale = False
        """Whether the last lookup failed."""
        self._position = 0, 0
        """The cluster ID and revision of the last lookup."""
        self._poll_at = self._recovered_at = -math.inf
        self.statuses: dict[bytes, str] = {}

    def instances(self, registered: Mapping[bytes, bytes]) -> Mapping[bytes, bytes]:
        """Return the values to render, given those in the feed's view."""
        if registered != self._registered:
            is_first, self._registered = self._registered is None, registered
            # Judged by its registration alone, an instance with a health check is UNCHECKED.
            if any(registered_status(key, value) == UNCHECKED for key, value in registered.items()):
                self._has_checks = True
            # A service may have only kept instances, which the first lookup finds.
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
        """Look the instances up. If that fails, leave them as they are."""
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
        """Return the instances' values and statuses, with the held ones after an outage."""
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
            # A request retries through a short outage, so a slow one counts as an outage too.
            if self._is_stale or is_restored or clock() - began > POLL_SECONDS:
                self._recovered_at = clock()
        deadline = self._recovered_at + RECOVERY_SECONDS
        if clock() < deadline:
            self._hold(values, statuses, deadline)
        return values, statuses

    def _hold(
        self, values: dict[bytes, bytes], statuses: dict[bytes, str], deadline: float
    ) -> None:
        """Leave a service as it was during the outage, until one of its instances passes.

        This changes ``values`` and ``statuses``, which are the result of the latest lookup.
        """
        usable = {service_prefix(key) for key, each in statuses.items() if each in (PASSING, KEPT)}
        # The instances that have a health check, and were usable in the previous result.
        last = [
            t.KeyValue(key, value=value)
            for key, value in (self._values or {}).items()
            if self.statuses[key] in (PASSING, KEPT) and registered_status(key, value) == UNCHECKED
        ]
        for prefix, items in by_service(last).items():
            if prefix not in usable and (held := self._not_removed(prefix, items, deadline)):
                # Unchecked newcomers may come from a backup.
                for key in [key for key in values if key.startswith(prefix)]:
                    if statuses[key] == UNCHECKED and self.statuses.get(key) not in (PASSING, KEPT):
                        del values[key], statuses[key]
                values |= {each.key: each.value for each in held}
                statuses |= {each.key: self.statuses[each.key] for each in held}

    def _not_removed(
        self, prefix: bytes, items: list[t.KeyValue], deadline: float
    ) -> list[t.KeyValue]:
        """Return the instances that may be held. ``render`` relies on their last checks."""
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
