"""The last change of a failing service, which is the first suspect in an incident."""

from collections.abc import Iterable
from operator import attrgetter
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.shared.runtime.json_log import timestamp
from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.store.mvcc.store import Store
from kvstore.util.quoting import escape_text
from kvstore.util.time_slicing import Budget, Sliced

RESTART_SECONDS: Final = 300
"""An instance that registers this soon after a change has probably restarted because of it."""
LAYER_KEYS_MAX: Final = 20_000
"""Only this many keys of a layer are considered."""

_STEP: Final = 256
_revision_of: Final = attrgetter("mod_revision")


class LastChange(msgspec.Struct):
    """The latest change of a service's layers or routes, or a later registration.

    Attributes:
        time: Empty if the member does not know it.
        key: Empty if the caller may not read it, as are ``user`` and ``message``.
    """

    revision: int
    time: str = ""
    key: str = ""
    user: str = ""
    message: str = ""

    def __str__(self) -> str:
        parts = {"revision": self.revision, "at": self.time, "by": self.user, "to": self.key}
        return escape_text(" ".join(f"{word} {value}" for word, value in parts.items() if value))


class LastChanges:
    """Finds last changes for one request, and reads each layer once."""

    def __init__(self, store: Store, revision: int, readable: Coverage) -> None:
        self._store = store
        self._revision = revision
        self._readable = readable
        self._layers: dict[bytes, t.KeyValue] = {}

    def find(
        self,
        layers: Iterable[bytes],
        routes: Iterable[t.KeyValue],
        instances: Iterable[t.KeyValue],
        budget: Budget,
    ) -> Sliced[LastChange | None]:
        """Return the last change of a service that has these layers, routes and instances."""
        records = [t.KeyValue(), *routes]
        for layer in layers:
            if layer not in self._layers:
                self._layers[layer] = yield from self._newest_in(layer, budget)
            records.append(self._layers[layer])
        changed = max(records, key=_revision_of)
        newest = max(instances, key=attrgetter("create_revision"), default=t.KeyValue())
        time_of = self._store.time_of
        restart_until = time_of(changed.mod_revision) + 1000 * RESTART_SECONDS
        if not changed.mod_revision or time_of(newest.create_revision) > restart_until:
            return self._describe(newest.key, newest.create_revision)
        return self._describe(changed.key, changed.mod_revision)

    def _newest_in(self, layer: bytes, budget: Budget) -> Sliced[t.KeyValue]:
        """Return the newest version or deletion. Leased and reserved keys are not configuration."""
        (start, end), newest = prefix_area(layer), t.KeyValue()
        for step in range(LAYER_KEYS_MAX // _STEP):
            keys = self._store.known_keys(start, not step, end, _STEP)
            for key in keys:
                record = self._store.version_at(key, self._revision)
                if record and not record.lease and not key.startswith(t.SYSTEM_PREFIX):
                    newest = max(newest, record, key=_revision_of)
            if budget.spent():
                yield
            if len(keys) < _STEP:
                break
            start = keys[-1]
        return newest

    def _describe(self, key: bytes, revision: int) -> LastChange | None:
        if not revision:
            return None
        time = self._store.time_of(revision)
        change = LastChange(revision, timestamp(time) if time else "")
        if self._readable.covers_key(key):
            change.key = key.decode(errors="replace")
            if attribution := self._store.attribution_of(revision):
                change.user, change.message = attribution.author, attribution.message
        return change
