"""The stored definitions of services, parsed and indexed by their layers."""

from contextlib import suppress

from kvstore import types as t
from kvstore.errors import ConfigError
from kvstore.member.rpc.followed_keys import FollowedKeys
from kvstore.member.rpc.prefix_index import PrefixIndex
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.store.watch.hub import WatchHub
from kvstore.types.definitions import (
    DEFINITIONS,
    Definition,
    read_definition,
    service_name_problem,
)


class DefinitionIndex:
    """The valid definitions in this member's store. It does not authorize."""

    def __init__(self, access: SystemAccess, hub: WatchHub, tasks: Tasks) -> None:
        self._definitions: dict[bytes, Definition] = {}
        """By the service's name."""
        self._folders = PrefixIndex()
        self._followed = FollowedKeys(access, hub, tasks, (DEFINITIONS,), self._clear, self._set)

    def current_layers(self) -> PrefixIndex | None:
        """Return the folders of the defined layers, or None while they are being read."""
        return self._folders if self._followed.is_current() else None

    async def under(self, prefix: bytes) -> dict[str, Definition]:
        """Return the definitions that may have a layer above or below a prefix, by name.

        Raises:
            KvError: The definitions cannot be read or watched.
        """
        if not self._followed.is_current():
            await self._followed.catch_up()
        names = self._folders.overlapping(prefix)
        return {name.decode(): self._definitions[name] for name in names}

    async def stop(self) -> None:
        """End the watch at shutdown."""
        self._followed.stop()

    def _clear(self) -> None:
        self._definitions, self._folders = {}, PrefixIndex()

    def _set(self, record: t.KeyValue) -> None:
        name = record.key.removeprefix(DEFINITIONS)
        if old := self._definitions.pop(name, None):
            self._folders.remove(name, old.folders())
        # No instance can start from an invalid definition.
        if record.value and not service_name_problem(name.decode(errors="replace")):
            with suppress(ConfigError):
                self._definitions[name] = definition = read_definition(record.value)
                self._folders.add(name, definition.folders())
