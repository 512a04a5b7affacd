"""The RPCs Lookup, ReportHealth and Expiries."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import Code, KvError
from kvstore.member.node.peer_notes import PeerNotes
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.discovery.health_reports import store_report
from kvstore.member.rpc.discovery.statuses import Statuses
from kvstore.member.rpc.discovery.summaries import ServiceSummaries, Summarizer
from kvstore.member.rpc.document_reads.views import SharedResult
from kvstore.member.rpc.kv import KvHandlers
from kvstore.member.rpc.records.departures import Departures
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.store.mvcc.key_index import size_of
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.health_rule import Verdicts

INSTANCES_MAX: Final = 1000
"""The limit on a response's instances, whose statuses are computed without a pause."""
POLL_SECONDS: Final = 0.2
CACHED_PAGES_MAX: Final = 128
CACHED_PAGE_BYTES_MAX: Final = 128 * 1024


class LookupHandlers:
    """The handlers for the statuses of instances.

    Attributes:
        verdicts: Returns the verdicts on a range at a revision.
        states: Returns the current states of registered instances.
        admit: Authorizes a read.
    """

    def __init__(
        self,
        access: SystemAccess,
        kv: KvHandlers,
        tasks: Tasks,
        statuses: Statuses,
        notes: PeerNotes,
    ) -> None:
        self._access = access
        self._backend = access.backend
        self._kv = kv
        self._tasks = tasks
        self._subscribers: dict[Callable[[object], None], None] = {}
        self._pages: dict[bytes, tuple[tuple[list[t.KeyValue], Verdicts], list[str]]] = {}
        self._version: object = None
        self._timer: asyncio.TimerHandle | None = None
        self._statuses = statuses
        self._summarizer = Summarizer(access, statuses, notes)
        self.verdicts = statuses.verdicts
        self.states = statuses.states
        self.admit = access.admit

    def lookup(
        self, request: t.LookupRequest, caller: CallContext, reply: Reply[t.LookupResponse]
    ) -> None:
        """Read service instances with their statuses."""

        def on_read(page: t.RangeResponse | KvError) -> None:
            if isinstance(page, KvError):
                reply(page)
                return
            assert page.header is not None, "the handler sets the header"
            end = page.kvs[-1].key + b"\0" if page.more else request.range_end
            verdicts = self.verdicts(read.revision or page.header.revision, request.key, end)
            statuses = self._statuses_of(page.kvs, verdicts)
            reply(t.LookupResponse(page.header, page.kvs, statuses, page.more, [*verdicts.kept]))

        limit = request.limit if 0 < request.limit < INSTANCES_MAX else INSTANCES_MAX
        read = t.RangeRequest(request.key, request.range_end, limit, max(request.revision, 0))
        self._kv.range(read, caller, on_read)

    def _statuses_of(self, items: list[t.KeyValue], verdicts: Verdicts) -> list[str]:
        """Return a page's statuses. Polls repeat pages, whose records compare by identity."""
        first = items[0].key if items else b""
        cached = self._pages.get(first)
        if cached is not None and cached[0] == (items, verdicts):
            return cached[1]
        statuses = list(map(verdicts.status_of, items))
        if len(self._pages) >= CACHED_PAGES_MAX:
            self._pages.clear()
        if size_of(items) <= CACHED_PAGE_BYTES_MAX:
            self._pages[first] = (list(items), verdicts), statuses
        return statuses

    def health_report(
        self,
        request: t.HealthReportRequest,
        caller: CallContext,
        reply: Reply[t.HealthReportResponse],
    ) -> None:
        """Store or renew the result of an instance's own check."""
        self._tasks.start(store_report(self._access, request, caller), reply)

    def expiries(
        self, request: t.ExpiriesRequest, caller: CallContext, reply: Reply[t.ExpiriesResponse]
    ) -> None:
        """Tell the instances that expired from those that were removed."""
        self._tasks.start(self._expiries(request, caller), reply)

    async def _expiries(
        self, request: t.ExpiriesRequest, caller: CallContext
    ) -> t.ExpiriesResponse:
        await self._access.admit_current(request, caller)
        if len(request.missing) > t.KEPT_MAX:
            raise KvError(
                Code.INVALID_ARGUMENT, f"ask about at most {t.KEPT_MAX} instances per call"
            )
        backend, revision = self._backend, self._access.store.readable(request.revision)
        now = int(1000 * backend.authorizer.wall_clock())
        departures = Departures(backend.machine, revision)
        response = await self._access.sliced(partial(departures.report, request, now))
        response.header = backend.header(revision)
        if not request.only_missing:
            verdicts = self.verdicts(revision, request.prefix, prefix_end(request.prefix))
            response.kept = list(verdicts.kept)
            log, prefix = backend.machine.failures, request.prefix
            response.failed = [e.key for e in log.services.values() if e.key.startswith(prefix)]
            is_listed = prefix in (*response.failed, *(each.key for each in response.expired))
            if prefix in log.expired and not (is_listed or self._access.store.get(prefix)):
                response.failed.append(prefix)
        return response

    def summaries(
        self, request: t.ChildrenRequest, caller: CallContext, reply: Reply[ServiceSummaries]
    ) -> None:
        """Summarize the services under a prefix, with the permissions of a listing."""
        self._tasks.start(self._summarizer.summaries(request, caller), reply)

    def service_health(
        self,
        request: t.ServiceHealthRequest,
        caller: CallContext,
        reply: Reply[t.ServiceHealthResponse],
    ) -> None:
        """Judge the health of each service under a prefix."""
        self._tasks.start(self._summarizer.health(request, caller), reply)

    def start_read[T](
        self, request: t.RangeRequest, convert: Callable[[list[t.KeyValue]], T]
    ) -> SharedResult[T]:
        """Read instances at a revision, or else at the oldest one. It does not authorize."""

        async def work() -> T:
            revision = max(request.revision, self._access.store.compacted_revision)
            return convert((await self._access.read(replace(request, revision=revision))).kvs)

        return SharedResult(self._tasks, work())

    def subscribe(self, callback: Callable[[object], None]) -> None:
        """Call back periodically, with the same object as long as the verdicts are unchanged."""
        self._subscribers[callback] = None
        self._timer = self._timer or self._backend.loop.call_later(POLL_SECONDS, self._poll)

    def unsubscribe(self, callback: Callable[[object], None]) -> None:
        """End a subscription, if it exists."""
        self._subscribers.pop(callback, None)
        if self._timer is not None and not self._subscribers:
            self._timer.cancel()
            self._timer = None

    def _poll(self) -> None:
        self._timer = self._backend.loop.call_later(POLL_SECONDS, self._poll)
        if (version := self._statuses.version()) != self._version:
            self._version = version
        for callback in list(self._subscribers):
            callback(self._version)
