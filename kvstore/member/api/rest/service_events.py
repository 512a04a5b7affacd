"""The events of a service watch, which include status changes without a write to the instance."""

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from kvstore.member.api.rest.request import Range
from kvstore.member.api.rest.service_selection import Filter
from kvstore.member.api.rest.service_steps import SharedSteps, Step, is_checked
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import Event, EventType, KeyValue
from kvstore.types.health_rule import Verdicts
from kvstore.types.service_health import KEPT


class ServiceEvents:
    """The state of one watch: the verdicts and the selection as of its last revision.

    Args:
        encode: Encodes a change, given the status, or None if the instance is gone or not selected.
    """

    def __init__(
        self,
        service: Service,
        steps: SharedSteps,
        watched: Range,
        caller: CallContext,
        selection: Filter,
        encode: Callable[[Event, str | None], bytes],
    ) -> None:
        self._service = service
        self._steps = steps
        self._lookups = service.handlers.lookups
        self._watched = watched
        self._caller = caller
        self._filter = selection
        self._encode = encode
        self._verdicts = Verdicts()
        self._wanted: frozenset[str] | None = None
        self._version: object = None
        """The version of the verdicts that was last found to change nothing."""
        self._newest = 0
        """No instance with a health check was created after this revision."""

    async def open(self, revision: int, request_progress: Callable[[], None]) -> None:
        """Start after a revision. Progress is requested whenever a status may have changed."""
        self._steps.add_watcher()
        self._request_progress, self._newest = request_progress, revision
        if revision >= self._service.machine.store.compacted_revision:
            self._verdicts = self._verdicts_at(revision)
        if self._filter.passing:
            await self._step(revision, self._verdicts)
        self._lookups.subscribe(self._poll)

    def close(self) -> None:
        """Stop following the verdicts."""
        self._lookups.unsubscribe(self._poll)
        self._steps.remove_watcher()

    async def advance(self, revision: int, events: list[Event]) -> Iterator[bytes]:
        """Move to a revision, and encode its events and the status changes since the last one."""
        old, old_wanted = self._verdicts, self._wanted
        new, changed = self._verdicts_at(revision), []
        if self._differs(new) or (events and self._filter.passing):
            changed = await self._step(revision, new)
        self._verdicts, self._version = new, None
        for item in (each.kv for each in events):
            if item is not None and item.version and is_checked(item):
                self._newest = max(self._newest, item.create_revision)

        def encoded() -> Iterator[bytes]:
            shown = self._filter.shown
            was_kept = {each.key: each for each in old.kept if shown(each, old, old_wanted)}
            kept = {each.key: each for each in new.kept if shown(each, new, self._wanted)}
            # Additions come first, so that a client's list is never empty in between.
            for key, item in kept.items():
                if was_kept.pop(key, None) != item:
                    yield self._encode(Event(EventType.PUT, item), KEPT)
            for each in events:
                assert each.kv is not None, "an event has a key"
                is_put = each.type is not EventType.DELETE
                was_kept.pop(each.kv.key, None)
                if each.kv.key not in kept:
                    yield self._encode(each, shown(each.kv, new, self._wanted) if is_put else None)
            for item, status in changed:
                if not events or item.mod_revision < revision:
                    yield self._encode(Event(EventType.PUT, item), status)
            for item in was_kept.values():
                yield self._encode(Event(EventType.PUT, item), None)

        return encoded()

    def _verdicts_at(self, revision: int) -> Verdicts:
        verdicts = self._lookups.verdicts(revision, *self._watched)
        return (
            replace(verdicts, kept=()) if verdicts.kept and not self._filter.passing else verdicts
        )

    def _poll(self, version: object) -> None:
        if version is self._version:
            return
        if self._differs(self._verdicts_at(self._service.machine.store.revision)):
            self._request_progress()
        else:
            self._version = version

    def _differs(self, verdicts: Verdicts) -> bool:
        if verdicts is self._verdicts or not self._newest:
            return verdicts.kept != self._verdicts.kept
        scope = self._watched[0], self._newest
        return verdicts.within(*scope) != self._verdicts.within(*scope)

    async def _step(self, revision: int, new: Verdicts) -> list[tuple[KeyValue, str | None]]:
        """Update the selection, and return the instances whose status has changed."""
        # Watchers that last advanced at different times then have equal steps.
        old = self._verdicts.within(self._watched[0], self._newest)
        step = Step(self._watched, self._filter, revision, old, new, self._wanted)
        self._wanted, self._newest, changed = await self._steps.result(step, self._caller)
        return changed
