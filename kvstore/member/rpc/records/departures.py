"""Why an instance is gone. One that expired may be kept; one that somebody removed may not."""

from collections.abc import Iterator
from typing import Final

from kvstore import types as t
from kvstore.member.rpc.records.rollouts import mod_revision
from kvstore.store.apply import StateMachine
from kvstore.store.apply.expiries import Expiry
from kvstore.store.auth.identity import name_of
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.prefixes import SERVICES
from kvstore.types.service_health import DRAINING, READY, registered_status, service_prefix
from kvstore.types.service_instance import stored_address
from kvstore.util.time_slicing import Budget, Sliced

RENEWAL_MARGIN_SECONDS: Final = 60
"""Added to a TTL to bound the time of the last renewal, because a new leader extends leases."""


class Departures:
    """A member's knowledge of the instances that are gone at one revision."""

    def __init__(self, machine: StateMachine, revision: int) -> None:
        self._store = machine.store
        self._auth = machine.auth
        self._log = machine.expiries
        self._revision = revision
        self._restored = mod_revision(machine.store, t.RESTORED_KEY)

    def expiry(self, key: bytes) -> Expiry | None:
        """Return the expiry of a key, if that is the last change to it."""
        expiry = self._log.instances.get(key)
        if not expiry or expiry.revision > self._revision or self._store.get(key, self._revision):
            return None
        return expiry if self._last(key) in (None, expiry.item) else None

    def expired_after(self, revision: int) -> Iterator[Expiry]:
        """Yield the expiries after a revision, newest first."""
        for key, expiry in reversed(self._log.instances.items()):
            if expiry.revision <= revision:
                return
            if self.expiry(key):
                yield expiry

    def is_removed(self, key: bytes) -> bool:
        """Return whether an instance is known to be replaced, drained, deregistered or revoked."""
        store, log = self._store, self._log
        if current := store.get(key, self._revision):
            # A value from a backup is older than the one that the caller knows.
            return current.mod_revision > self._restored
        if expiry := self.expiry(key):
            is_drained = registered_status(key, expiry.item.value) not in READY
            return is_drained or log.is_deleted(key, expiry.revision) or self._is_revoked(expiry)
        if last := self._last(key):
            known_from = max(log.since, store.compacted_revision, last.mod_revision)
            is_drained = registered_status(key, last.value) not in READY
            if store.get(key, known_from) or (is_drained and last.mod_revision > self._restored):
                return True
        return log.is_deleted(key, 0)

    def manner(self, key: bytes) -> str:
        """Return how a missing instance left, as in ``InstanceReport.departure``."""
        last = self._last(key)
        if last is not None and registered_status(key, last.value) == DRAINING:
            return t.DEPARTURE_DRAINED
        is_removed = last is not None and not self.expiry(key) and self.is_removed(key)
        return t.DEPARTURE_REMOVED if is_removed else ""

    def report(
        self, request: t.ExpiriesRequest, now: int, budget: Budget
    ) -> Sliced[t.ExpiriesResponse]:
        """Describe the instances that are gone under a prefix. ``now`` is in Unix milliseconds."""
        response = t.ExpiriesResponse(known_since=self._log.since)
        asked = {each.key: each for each in request.missing if each.key.startswith(request.prefix)}
        listed = [] if request.only_missing else self._log.instances
        others = [key for key in listed if key.startswith(request.prefix)][-t.KEPT_MAX :]
        registered: dict[str, list[t.KeyValue]] | None = None
        for key in dict.fromkeys((*asked, *others)):
            if budget.spent():
                yield
            expiry = self.expiry(key)
            if (expiry or key in asked) and not self.is_removed(key):
                if registered is None:
                    registered = yield from self._by_address(budget)
                address = stored_address(key, expiry.item.value) if expiry else asked[key].address
                if not any(
                    self._replaces(each, key, expiry) for each in registered.get(address, ())
                ):
                    if expiry:
                        item, age = expiry.item, max(now - expiry.time, 0)
                        described = t.ExpiredInstance(
                            key, item.value, item.mod_revision, item.lease, age
                        )
                        response.expired.append(described)
                    continue
            if key in asked:
                response.removed.append(key)
        return response

    def _last(self, key: bytes) -> t.KeyValue | None:
        return self._store.get_deleted(key, self._revision, -1)

    def _by_address(self, budget: Budget) -> Sliced[dict[str, list[t.KeyValue]]]:
        read = t.RangeRequest(SERVICES, prefix_end(SERVICES), revision=self._revision)
        by_address: dict[str, list[t.KeyValue]] = {}
        for item in (yield from self._store.range(read, budget, 2**63)).kvs:
            if budget.spent():
                yield
            by_address.setdefault(stored_address(item.key, item.value), []).append(item)
        return by_address

    def _replaces(self, other: t.KeyValue, key: bytes, expiry: Expiry | None) -> bool:
        """Return whether a registration has taken over the address of an instance that is gone."""
        if other.key.startswith(service_prefix(key)):
            return True
        # One program may have registered as two services. Without an expiry, the address is the
        # caller's claim, which must reveal nothing about other services.
        return expiry is not None and (
            self._store.time_of(other.mod_revision) > expiry.time - 1000 * expiry.lease.ttl_seconds
        )

    def _is_revoked(self, expiry: Expiry) -> bool:
        """Return whether the registrant lost its access. If it is unknown, anyone's loss counts."""
        owner, lease = expiry.owner, expiry.lease
        later = [each for each in self._log.revocations if each.entry_index > lease.granted_index]
        if not later or not self._auth.enabled:
            return False
        if not owner:
            seconds = lease.ttl_seconds + RENEWAL_MARGIN_SECONDS
            return later[-1].time > expiry.time - 1000 * seconds
        if any(each.name == name_of(owner) for each in later):
            return True
        auth = self._auth
        return not (auth.is_root(owner) or auth.access(owner).write.covers_key(expiry.item.key))
