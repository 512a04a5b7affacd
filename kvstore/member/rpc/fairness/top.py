"""The Top RPC, which reports the heaviest clients and prefixes of this member."""

from typing import Final

from kvstore import types as t
from kvstore.errors import Code, KvError
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.fairness.scheduler import Scheduler
from kvstore.member.rpc.fairness.usage import DEPTH_MAX, Tally, largest_prefixes
from kvstore.member.rpc.space import SpaceMeter
from kvstore.store.auth.authorize import Identity
from kvstore.util.time_slicing import Budget, Sliced

LIMIT_DEFAULT: Final = 10
LIMIT_MAX: Final = 100
DEPTH_DEFAULT: Final = 2


class TopHandlers:
    """The handler for Top. It needs no leader, and never waits behind other clients."""

    def __init__(self, backend: Backend, scheduler: Scheduler) -> None:
        self._backend = backend
        self._scheduler = scheduler
        self._space = SpaceMeter(lambda: backend.machine.store, backend.loop.time)

    def top(self, request: t.TopRequest, caller: CallContext, reply: Reply[t.TopResponse]) -> None:
        """Report recent usage and, on request, the largest prefixes."""
        if not (0 <= request.limit <= LIMIT_MAX and 0 <= request.depth <= DEPTH_MAX):
            message = f"kvstore: limit must be 1 to {LIMIT_MAX}, and depth 1 to {DEPTH_MAX}"
            reply(KvError(Code.INVALID_ARGUMENT, message))
            return

        def admitted(identity: Identity) -> None:
            budget = self._backend.round_robin.new_budget()
            self._backend.run_sliced(self._report(request, budget), budget, reply, identity)

        self._backend.admit(request, caller, reply, admitted)

    def _report(self, request: t.TopRequest, budget: Budget) -> Sliced[t.TopResponse]:
        limit, depth = request.limit or LIMIT_DEFAULT, request.depth or DEPTH_DEFAULT
        scheduler, now = self._scheduler, self._backend.loop.time()
        usage = scheduler.usage
        usage.advance(now)
        response = t.TopResponse(window_ms=max(round((now - usage.since) * 1000), 1))
        response.clients = [
            t.ClientUsage(name[0], tally.address, *_figures(tally), scheduler.clients.queued(name))
            for name, tally in usage.clients.top(limit)
        ]
        response.busiest = [
            t.PrefixUsage(prefix, *_figures(tally))
            for prefix, tally in usage.prefixes[depth - 1].top(limit)
        ]
        if request.sizes:
            work = largest_prefixes(self._backend.machine.store, depth, limit, budget)
            response.largest, response.sampled = yield from work
        if request.space:
            rows, age_seconds = yield from self._space.measure(budget)
            response.space, response.measuring = rows[: limit + 1], not rows
            response.space_age_ms = round(age_seconds * 1000)
        return response


def _figures(tally: Tally) -> tuple[int, int, int, int]:
    return tally.reads, tally.writes, tally.size_bytes, round(tally.cost * 1e6)
