"""The number of services whose instances have all crashed or expired, for an alert.

Usually such a service has no instances, and ``store/apply/failures.py`` has the reason. But a
sidecar that registers a program outlives its crash, and reports a failing check instead. Judging
those services needs their registrations, which a scrape must not read, so the member counts them in
the background.
"""

from collections.abc import Iterable
from typing import Final

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.node.status import NodeStatus
from kvstore.member.rpc.discovery.health_reports import change_stamp
from kvstore.member.rpc.discovery.statuses import Statuses
from kvstore.member.rpc.discovery.summaries import EXPIRED_SECONDS
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.store.apply import StateMachine
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.service_health import FAILING, READY, service_prefix
from kvstore.util.time_slicing import Budget, Sliced

COUNT_SECONDS: Final = 5.0

_STEP: Final = 64


def count_emptied(machine: StateMachine, unix_seconds: float) -> int:
    """Count the services that a recent failure or expiry has left without instances."""
    since_ms = 1000 * (unix_seconds - EXPIRED_SECONDS)
    notes = (*machine.failures.services.values(), *machine.failures.expired.values())
    prefixes = {service_prefix(each.key) for each in notes if each.time >= since_ms}
    return sum(not machine.store.count_keys(each, prefix_end(each)) for each in prefixes)


class DeadServices:
    """Counts dead services. Each of them is ``down`` in the summaries."""

    def __init__(
        self, access: SystemAccess, view: NodeStatus, statuses: Statuses, tasks: Tasks
    ) -> None:
        self._access = access
        self._statuses = statuses
        self._tasks = tasks
        self._stamp = 0, 0
        self._suspects: list[bytes] = []
        """The services with a failing result of an instance's own check, as of ``_stamp``."""
        self._failing: list[bytes] = []
        """Those of them that had no serving instance at the last count."""
        self._next_count: float | None = 0.0
        """None during a count."""
        view.on_tick(self._tick)

    def count(self) -> int:
        """Return the number of dead services, without reading a registration."""
        backend, store = self._access.backend, self._access.store
        failing = sum(bool(store.count_keys(each, prefix_end(each))) for each in self._failing)
        return failing + count_emptied(backend.machine, backend.authorizer.wall_clock())

    def _tick(self, now: float) -> None:
        if self._next_count is None or now < self._next_count:
            return
        self._next_count = now + COUNT_SECONDS
        if self._suspects or change_stamp(self._access.store) != self._stamp:
            self._next_count = None
            self._tasks.start(self._access.sliced(self._find_failing), self._on_count)

    def _on_count(self, result: list[bytes] | KvError) -> None:
        self._next_count = self._access.backend.loop.time() + COUNT_SECONDS
        if not isinstance(result, KvError):
            self._failing = result

    def _find_failing(self, budget: Budget) -> Sliced[list[bytes]]:
        if (stamp := change_stamp(self._access.store)) != self._stamp:
            results = yield from self._read(t.HEALTH_PREFIX, budget)
            self._suspects = yield from _with_failing_results(results, budget)
            self._stamp = stamp
        failing = []
        for service in self._suspects:
            if (yield from self._is_failing(service, budget)):
                failing.append(service)
            if budget.spent():
                yield
        return failing

    def _is_failing(self, service: bytes, budget: Budget) -> Sliced[bool]:
        verdicts = self._statuses.verdicts(
            self._access.store.revision, service, prefix_end(service)
        )
        has_failure = False
        for count, item in enumerate((yield from self._read(service, budget)), 1):
            status = verdicts.status_of(item)
            if status in READY:
                return False
            has_failure |= status == FAILING
            if not count % _STEP and budget.spent():
                yield
        return has_failure

    def _read(self, prefix: bytes, budget: Budget) -> Sliced[list[t.KeyValue]]:
        request = t.RangeRequest(prefix, prefix_end(prefix))
        return (yield from self._access.store.range(request, budget, 2**63)).kvs


def _with_failing_results(results: Iterable[t.KeyValue], budget: Budget) -> Sliced[list[bytes]]:
    services: dict[bytes, None] = {}
    for count, result in enumerate(results, 1):
        if result.value == FAILING.encode():
            services[service_prefix(result.key.removeprefix(t.HEALTH_PREFIX))] = None
        if not count % _STEP and budget.spent():
            yield
    return list(services)
