"""The last change of a failing service, which is the first suspect in an incident.

A change is a write to its layers or routes, or the release of a version. A restart is no change,
but without a version it looks like a release, so it is named beside the change.
"""

from collections.abc import Iterable
from operator import attrgetter
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.member.rpc.discovery.releases import Start, version_of, version_starts
from kvstore.shared.runtime.json_log import timestamp
from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.store.mvcc.store import Store
from kvstore.types.service_health import service_prefix
from kvstore.util.quoting import escape_text
from kvstore.util.time_slicing import Budget, Sliced

LAYER_KEYS_MAX: Final = 20_000
"""Only this many keys of a layer are considered."""

_STEP: Final = 256
_revision_of: Final = attrgetter("mod_revision")


class LastChange(msgspec.Struct):
    """A write to a service's layers or routes, or a registration.

    Attributes:
        time: Empty if the member does not know it.
        key: Empty if the caller may not read it, as are ``user``, ``message`` and ``version``.
        version: The new version, if the change is known to be a release.
    """

    revision: int
    time: str = ""
    key: str = ""
    user: str = ""
    message: str = ""
    version: str = ""

    def __str__(self) -> str:
        parts = {"revision": self.revision, "at": self.time, "by": self.user, "to": self.key}
        text = " ".join(f"{word} {value}" for word, value in parts.items() if value)
        return escape_text(f"{text} (release of {self.version})" if self.version else text)


def describe_changes(last: LastChange | None, other: LastChange | None) -> str:
    """Name the results of ``LastChanges.find`` for a verdict's reason."""
    text = f"last change: {last or 'unknown'}"
    if last is None or other is None:
        return text
    label = "previous change" if other.revision < last.revision else "then a restart or release"
    return f"{text}, {label}: {other}"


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
    ) -> Sliced[tuple[LastChange | None, LastChange | None]]:
        """Return the last change of a service, and the other suspect if there is one.

        That is the write before a release, or a later registration that may be a release.
        """
        records = [t.KeyValue(), *routes]
        for layer in layers:
            if layer not in self._layers:
                self._layers[layer] = yield from self._newest_in(layer, budget)
            records.append(self._layers[layer])
        record = max(records, key=_revision_of)
        written = self._describe(record.key, record.mod_revision)
        starts = yield from self._starts(instances, budget)
        later = [each for each in starts if each.revision > record.mod_revision]
        if not later:
            return written, None
        start = max(later, key=lambda each: (bool(each.released), each.revision))
        started = self._describe(start.key, start.revision, start.released)
        return (started, written) if start.released or not written else (written, started)

    def _starts(self, instances: Iterable[t.KeyValue], budget: Budget) -> Sliced[list[Start]]:
        """Return the start of each instance's version, or else its own registration."""
        versions: dict[str, Start] | None = None
        starts = []
        for item in instances:
            start = Start(item.create_revision, item.key)
            if version := version_of(item):
                if versions is None:
                    prefix = service_prefix(item.key)
                    versions = yield from version_starts(
                        self._store, prefix, self._revision, budget
                    )
                start = versions.get(version, start)
            starts.append(start)
            if budget.spent():
                yield
        return starts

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

    def _describe(self, key: bytes, revision: int, version: str = "") -> LastChange | None:
        if not revision:
            return None
        time = self._store.time_of(revision)
        change = LastChange(revision, timestamp(time) if time else "")
        if self._readable.covers_key(key):
            change.key, change.version = key.decode(errors="replace"), version
            if attribution := self._store.attribution_of(revision):
                change.user, change.message = attribution.author, attribution.message
        return change
