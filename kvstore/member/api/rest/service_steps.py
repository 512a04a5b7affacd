"""The work of a service watch that needs all instances, which its watchers share."""

from functools import partial
from typing import Final, NamedTuple

from kvstore.errors import KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.request import Range
from kvstore.member.api.rest.service_selection import Filter
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.document_reads.views import SharedResult
from kvstore.member.rpc.service import Service
from kvstore.shared.runtime.result_cache import ResultCache
from kvstore.store.mvcc.key_index import size_of
from kvstore.types import KeyValue, RangeRequest
from kvstore.types.health_rule import Verdicts
from kvstore.types.service_health import UNCHECKED, registered_status

CACHE_BYTES_MAX: Final = 4 * 1024 * 1024
STEPS_MAX: Final = 64
"""A watcher that is this many revisions behind the others may have to repeat their work."""
_RECORD_BYTES: Final = 200


class Step(NamedTuple):
    """A watcher's move to a revision, with everything that determines the result."""

    watched: Range
    filter: Filter
    revision: int
    old: Verdicts
    new: Verdicts
    old_wanted: frozenset[str] | None


class StepResult(NamedTuple):
    """A service after a step.

    Attributes:
        wanted: The statuses to select, or None for all.
        newest: The last revision that created an instance with a health check.
        changed: The instances with a new status, which is None if they are no longer selected.
    """

    wanted: frozenset[str] | None
    newest: int
    changed: list[tuple[KeyValue, str | None]]


class SharedSteps:
    """Computes each step once, as the member, so that no watcher depends on another's access."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._results: ResultCache[StepResult] = ResultCache(CACHE_BYTES_MAX)
        self._running: dict[Step, SharedResult[StepResult]] = {}
        self._watcher_count = 0

    def add_watcher(self) -> None:
        """Count a watcher."""
        self._watcher_count += 1

    def remove_watcher(self) -> None:
        """Stop counting a watcher, and free the results after the last one."""
        self._watcher_count -= 1
        if not self._watcher_count:
            self._results = ResultCache(CACHE_BYTES_MAX)

    async def result(self, step: Step, caller: CallContext) -> StepResult:
        """Return the result of a step to a caller who has a watch on its range.

        Raises:
            KvError: The read failed, or the caller may no longer read the changed instances.
        """
        handlers = self._service.handlers
        read = RangeRequest(*step.watched, revision=step.revision, serializable=True)
        result = self._results.get(_name(step), step)
        if result is None:
            if step not in self._running:
                self._running[step] = handlers.lookups.start_read(read, partial(_judge, step))
                self._running[step].then(partial(self._keep, step))
            running = self._running[step]
            result = await response_to(lambda _, __, reply: running.then(reply), read, caller)
        assert result is not None, "a step has a result or fails"
        if result.changed:
            # Unlike events, these instances do not come from the caller's own watch.
            await handlers.lookups.admit(read, caller)
        return result

    def _keep(self, step: Step, result: StepResult | KvError) -> None:
        del self._running[step]
        if isinstance(result, StepResult):
            self._results.put(_name(step), step, result, _size_bytes(step, result))


def is_checked(item: KeyValue) -> bool:
    """Return whether an instance's status depends on its health checks."""
    return registered_status(item.key, item.value) == UNCHECKED


def _name(step: Step) -> tuple[Range, Filter, int]:
    return step.watched, step.filter, step.revision % STEPS_MAX


def _judge(step: Step, items: list[KeyValue]) -> StepResult:
    wanted, shown = step.filter.wanted(items, step.new), step.filter.shown
    checked = list(filter(is_checked, items))
    changed = []
    if (step.old, step.old_wanted) != (step.new, wanted):
        for item in checked:
            status = shown(item, step.new, wanted)
            if status != shown(item, step.old, step.old_wanted):
                changed.append((item, status))
    return StepResult(wanted, max((item.create_revision for item in checked), default=0), changed)


def _size_bytes(step: Step, result: StepResult) -> int:
    records = [*step.old.kept, *step.new.kept, *(item for item, _ in result.changed)]
    count = len(records)
    for each in (step.old, step.new):
        count += len(each.failing) + len(each.starting) + len(each.tied) + len(each.last_failing)
        count += len(each.own_passing) + len(each.own_failing)
    return size_of(records) + count * _RECORD_BYTES + len(repr(_name(step)))
