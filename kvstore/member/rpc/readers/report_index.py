"""An index of reports by prefix, so that listing one service does not read the whole fleet."""

from kvstore import types as t
from kvstore.member.rpc.followed_keys import FollowedKeys
from kvstore.member.rpc.prefix_index import PrefixIndex
from kvstore.member.rpc.records.rollouts import EXITS, REPORTS, report_in
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.store.watch.hub import WatchHub
from kvstore.types.prefixes import SERVICES


def layers_among(prefixes: list[bytes]) -> list[bytes]:
    """Return the layers among a report's prefixes. A template also follows services."""
    return [each for each in prefixes if not each.startswith(SERVICES)]


class ReportIndex:
    """The keys of reports and exits. It is built once there are reports."""

    def __init__(self, access: SystemAccess, hub: WatchHub, tasks: Tasks) -> None:
        self._prefixes: dict[bytes, list[bytes]] = {}
        self._readers = PrefixIndex()
        self._layers = PrefixIndex()
        """The layers of the running instances, without those that have exited."""
        self._rejections: set[bytes] = set()
        """The keys of the reports with an error."""
        self._followed = FollowedKeys(access, hub, tasks, (REPORTS, EXITS), self._clear, self._set)

    def follow(self) -> None:
        """Bring the index up to date in the background, because writes consult its layers."""
        self._followed.follow()

    def current_layers(self) -> PrefixIndex | None:
        """Return the layers of the running instances, or None while they are being read."""
        return self._layers if self._followed.is_current() else None

    async def has_rejections(self) -> bool:
        """Return whether any report has an error. Raises ``KvError`` as ``keys`` does."""
        await self._followed.catch_up()
        return bool(self._rejections)

    async def keys(self, prefix: bytes) -> list[bytes]:
        """Return the keys that overlap a prefix, as of the store's revision on return.

        Raises:
            KvError: The reports cannot be read or watched.
        """
        await self._followed.catch_up()
        return self._readers.overlapping(prefix)

    def stop(self) -> None:
        """Stop watching, and start no more work in the background."""
        self._followed.stop()

    def _clear(self) -> None:
        self._prefixes, self._rejections = {}, set()
        self._readers, self._layers = PrefixIndex(), PrefixIndex()

    def _set(self, record: t.KeyValue) -> None:
        report, key = report_in(record) if record.lease else None, record.key
        self._rejections.discard(key)
        if report is not None and report.error:
            self._rejections.add(key)
        old, new = self._prefixes.pop(key, []), [] if report is None else report.prefixes
        if new:
            self._prefixes[key] = new
        if new != old:
            self._readers.remove(key, old)
            self._readers.add(key, new)
            if key.startswith(REPORTS):
                self._layers.remove(key, layers_among(old))
                self._layers.add(key, layers_among(new))
