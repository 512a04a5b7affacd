"""An index of the registered instances by address."""

from collections import Counter
from collections.abc import Collection, Iterable
from typing import Final

from kvstore import types as t
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
from kvstore.types.prefixes import SERVICES
from kvstore.util.time_slicing import Budget, Sliced
lazy from kvstore.routes.ownership.instances import canonical_address

_STEP: Final = 256
"""Versions read from the log at a time."""
_VERSIONS_PER_INSTANCE: Final = 16
"""With a longer log to read, it is quicker to start over."""


def service_of(key: bytes) -> str:
    """Return the service of an instance's key."""
    return key.split(b"/", 2)[1].decode(errors="replace")


class AddressIndex:
    """The services at each address. Readers bring it up to date, so writes cost nothing extra."""

    def __init__(self) -> None:
        self._revision = 0
        """The index has all changes up to this revision. It is 0 until the index is complete."""
        self._addresses: dict[str, dict[bytes, str]] = {}
        """The address of each valid instance, by service and key."""
        self._holders: dict[str, Counter[str]] = {}
        """The number of instances, by address and service."""

    def services(self) -> Collection[str]:
        """Return the services that have a valid instance."""
        return self._addresses.keys()

    def holders(self, address: str) -> Collection[str]:
        """Return the services that have an instance at a canonical address."""
        return self._holders.get(address, ())

    def update(self, store: Store, budget: Budget) -> Sliced[None]:
        """Catch up with the store. Only one update may run at a time."""
        revision, stop, end = store.revision, store.log_end, prefix_end(SERVICES)
        start = store.log_position(self._revision + 1)
        is_recent = stop - start <= _STEP + _VERSIONS_PER_INSTANCE * store.count_keys(SERVICES, end)
        has_log = max(store.compacted_revision, 1) <= self._revision <= revision
        pin = store.pin()
        try:
            if has_log and is_recent:
                while start < stop:
                    records, start = store.log_slice(start, _STEP, stop)
                    yield from self._apply(records, budget)
            else:
                self._revision, self._addresses, self._holders = 0, {}, {}
                stored = yield from store.range(t.RangeRequest(SERVICES, end), budget, 2**63)
                yield from self._apply(stored.kvs, budget)
        finally:
            store.unpin(pin)
        self._revision = revision

    def _apply(self, records: Iterable[t.KeyValue], budget: Budget) -> Sliced[None]:
        for record in records:
            if record.key.startswith(SERVICES):
                service = service_of(record.key)
                self._remove(service, record.key)
                if record.version and (address := canonical_address(record.key, record.value)):
                    self._addresses.setdefault(service, {})[record.key] = address
                    self._holders.setdefault(address, Counter())[service] += 1
            if budget.spent():
                yield

    def _remove(self, service: str, key: bytes) -> None:
        address = self._addresses.get(service, {}).pop(key, None)
        if address is None:
            return
        self._holders[address] -= Counter([service])
        if not self._holders[address]:
            del self._holders[address]
        if not self._addresses[service]:
            del self._addresses[service]
