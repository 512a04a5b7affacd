"""A minimal fake service, backed by a dict instead of a cluster."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.checks.gate import Gate
from kvstore.member.rpc.context import unaccounted
from kvstore.member.rpc.renewal_batches import RenewalBatches
from kvstore.shared.http.intake import Intake
from kvstore.store.auth.store import AuthStore
from kvstore.types import (
    AlarmMember,
    AlarmResponse,
    AlarmType,
    CampaignResponse,
    ChangeResponse,
    CompactionResponse,
    CompareResult,
    CompareTarget,
    DefragmentResponse,
    DeleteRangeResponse,
    Event,
    EventType,
    KeyValue,
    LeaderKey,
    LeaderResponse,
    LeaseGrantResponse,
    LeaseKeepAliveResponse,
    LeaseLeasesResponse,
    LeaseRevokeResponse,
    LeaseStatus,
    LeaseTimeToLiveResponse,
    LockResponse,
    Member,
    MemberListResponse,
    MoveLeaderResponse,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RangeStreamResponse,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    SearchHit,
    SearchResponse,
    SnapshotResponse,
    StatusResponse,
    TxnResponse,
    WatchResponse,
)
from kvstore.types.calls import CALLS

CLUSTER_ID = 14841639068965178418
MEMBER_ID = 10276657743932975437


SIMPLE = {row.method: row.response for row in CALLS if not row.shape.is_stream}
"""The response type of each unary service method."""


WITHOUT_HEADER = (DefragmentResponse, MoveLeaderResponse)
"""Responses that have no header, as in etcd."""


class FakeWatch:
    """A fake watch whose ``take`` returns queued responses, ``at_once`` at a time."""

    def __init__(self, service, on_ready):
        self.service = service
        self.on_ready = on_ready
        self.requests = []
        self.waiting = []
        self.at_once = 10
        self.closed = False

    def request(self, request):
        self.requests.append(request)
        create = request.create_request
        if create is not None:
            header = self.service.header()
            self.waiting.append(WatchResponse(header, create.watch_id, created=True))

    def push(self, *responses):
        self.waiting += responses
        self.on_ready()

    def event(self, key, value, revision):
        item = KeyValue(key, revision, revision, 1, value)
        self.push(WatchResponse(self.service.header(), events=[Event(EventType.PUT, item)]))

    def take(self, budget, bytes_max):
        assert bytes_max > 0
        taken = self.waiting[: self.at_once]
        del self.waiting[: self.at_once]
        return taken

    def close(self):
        self.closed = True


class FakeService(Any):  # type: ignore[misc]  # it stands for the real service
    def __init__(self):
        self.cluster_id = CLUSTER_ID
        self.member_id = MEMBER_ID
        self.version = "3.7.1"
        self.cluster_version = "3.7.0"
        self.needs_details = False
        self.sending = unaccounted
        self.lanes = ()
        backend = SimpleNamespace(config=SimpleNamespace(max_txn_ops=128))
        self.handlers = SimpleNamespace(waiters=SimpleNamespace(entry_timeouts={}), backend=backend)
        self.user_of = lambda _: ""
        self.revision = 1
        self.items = {}
        self.callers = []
        self.calls = []
        self.watches = []
        self.sick = ""
        self.health_asked = None
        self.held = None
        """If set to a list, replies are held in it instead of being sent."""
        self.fails_with = None
        self.left = []
        """Calls whose client disconnected."""
        self.proclaimed = [KeyValue(b"e/4d", 5, 5, 1, b"one"), KeyValue(b"e/4d", 5, 6, 2, b"two")]
        self.waiting_for_leader = []
        self.renewal_batches = RenewalBatches()
        """Callbacks that are subscribed to leader loss."""
        self.failing = {}
        """Failure reasons by check name."""
        self.machine = SimpleNamespace(auth=AuthStore())
        self.now = lambda: 0.0
        self.issuers = SimpleNamespace(sessions=SimpleNamespace(use=bool, end=bool))
        self.authorizer = None
        self.gate = Gate(lambda: cast("Any", SimpleNamespace(state_format=0)), [])
        self.types = SimpleNamespace(
            may_have_type=bool,
            check=lambda _, __, reply: reply([]),
        )

    @property
    def intake(self):
        """A new one for each server, because some tests use a service on several event loops."""
        loop = asyncio.get_running_loop()
        return Intake(loop, loop.time)

    def header(self):
        return ResponseHeader(self.cluster_id, self.member_id, self.revision, 7)

    def _reply(self, name, request, caller, reply, work):
        self.calls.append((name, request))
        self.callers.append(caller)
        if self.fails_with is not None:
            reply(self.fails_with)
        elif self.held is not None:
            self.held.append(lambda: reply(work()))
        else:
            try:
                outcome = work()
            except KvError as error:
                outcome = error
            reply(outcome)

    def range(self, request, caller, reply):
        self._reply("range", request, caller, reply, lambda: self._headed(self._range(request)))

    def get(self, key, caller, reply, *, is_serializable):
        self.range(RangeRequest(key, serializable=is_serializable), caller, reply)

    def put(self, request, caller, reply):
        self._reply("put", request, caller, reply, lambda: self._written(self._put(request)))

    def delete_range(self, request, caller, reply):
        self._reply(
            "delete_range", request, caller, reply, lambda: self._written(self._delete(request))
        )

    def txn(self, request, caller, reply):
        def work():
            before = dict(self.items)
            changed: list[RequestOp] = []
            response = self._txn(request, before, changed)
            if changed:
                self.revision += 1
            return self._headed(response)

        self._reply("txn", request, caller, reply, work)

    def change(self, request, caller, reply):
        def work():
            response = ChangeResponse()
            operations = request.batch.success if request.batch else []
            if operations and (put := operations[0].request_put) and put.key:
                written = ResponseOp(response_put=self._written(self._put(put)))
                response.result = TxnResponse(self.header(), True, [written])
            return self._headed(response)

        self._reply("change", request, caller, reply, work)

    def compact(self, request, caller, reply):
        self._simple("compact", request, caller, reply, CompactionResponse())

    def lease_grant(self, request, caller, reply):
        response = LeaseGrantResponse(None, request.ID or 77, request.TTL)
        self._simple("lease_grant", request, caller, reply, response)

    def lease_revoke(self, request, caller, reply):
        self._simple("lease_revoke", request, caller, reply, LeaseRevokeResponse())

    def lease_keep_alive(self, request, caller, reply):
        response = LeaseKeepAliveResponse(None, request.ID, 10)
        self._simple("lease_keep_alive", request, caller, reply, response)

    def lease_time_to_live(self, request, caller, reply):
        response = LeaseTimeToLiveResponse(None, request.ID, -1)
        self._simple("lease_time_to_live", request, caller, reply, response)

    def lease_leases(self, request, caller, reply):
        response = LeaseLeasesResponse(None, [LeaseStatus(5), LeaseStatus(6)])
        self._simple("lease_leases", request, caller, reply, response)

    def member_list(self, request, caller, reply):
        member = Member(MEMBER_ID, "one", ("http://a:2380",), ("http://a:2379",))
        self._simple("member_list", request, caller, reply, MemberListResponse(None, [member]))

    def status(self, request, caller, reply):
        response = StatusResponse(None, self.version, 100, MEMBER_ID, 5, 7, 5)
        self._simple("status", request, caller, reply, response)

    def alarm(self, request, caller, reply):
        response = AlarmResponse(None, [AlarmMember(MEMBER_ID, AlarmType.NOSPACE)])
        self._simple("alarm", request, caller, reply, response)

    def lock(self, request, caller, reply):
        response = LockResponse(None, request.name + b"/4d")
        self._simple("lock", request, caller, reply, response)
        return lambda: self.left.append("lock")

    def campaign(self, request, caller, reply):
        leader = LeaderKey(request.name, request.name + b"/4d", 5, 77)
        self._simple("campaign", request, caller, reply, CampaignResponse(None, leader))
        return lambda: self.left.append("campaign")

    async def observe(self, request, caller):
        self.calls.append(("observe", request))
        self.callers.append(caller)
        try:
            if self.fails_with is not None:
                raise self.fails_with
            for kv in self.proclaimed:
                yield self._headed(LeaderResponse(None, kv))
            if self.held is not None:
                await asyncio.Event().wait()
        finally:
            self.left.append("observe")

    async def snapshot(self, request, caller):
        self.calls.append(("snapshot", request))
        self.callers.append(caller)
        for left in (2, 1, 0):
            yield SnapshotResponse(None, left, bytes([left]), "3.7.0")

    async def search(self, request, caller):
        self.calls.append(("search", request))
        self.callers.append(caller)
        hit = SearchHit(b"k", 5, in_value=True, excerpt=b"text")
        try:
            yield SearchResponse(self.header(), 5, total=1)
            if self.held is not None:
                await asyncio.Event().wait()
            yield SearchResponse(None, 5, [hit], 1, 1, done=True)
        finally:
            self.left.append("search")

    async def range_stream(self, request, caller):
        self.calls.append(("range_stream", request))
        self.callers.append(caller)
        try:
            if self.fails_with is not None:
                raise self.fails_with
            response = self._headed(self._range(request))
            for item in response.kvs[:-1]:
                yield RangeStreamResponse(RangeResponse(None, [item]))
            response.kvs = response.kvs[-1:]
            yield RangeStreamResponse(response)
        finally:
            self.left.append("range_stream")

    def when_leaderless(self, lost):
        self.waiting_for_leader.append(lost)

        def leave():
            if lost in self.waiting_for_leader:
                self.waiting_for_leader.remove(lost)

        return leave

    def catch_up(self, caller, reply):
        reply(None)

    def checks(self, names, reply):
        reply({name: self.failing.get(name, "") for name in names})

    def open_watch(self, caller, on_ready):
        self.callers.append(caller)
        if self.fails_with is not None:
            raise self.fails_with
        watch = FakeWatch(self, on_ready)
        self.watches.append(watch)
        return watch

    def health(self, serializable, exclude, reply):
        self.health_asked = (serializable, exclude)
        reply(self.sick)

    # ----

    def __getattr__(self, name):
        """Serve any other RPC with an empty response."""
        response = SIMPLE.get(name)
        if response is None:
            raise AttributeError(name)
        return lambda request, caller, reply: self._simple(name, request, caller, reply, response())

    def _simple(self, name, request, caller, reply, response):
        self._reply(name, request, caller, reply, lambda: self._headed(response))

    def _headed(self, response):
        if not isinstance(response, WITHOUT_HEADER):
            response.header = self.header()
        return response

    def _written(self, response):
        if not isinstance(response, DeleteRangeResponse) or response.deleted:
            self.revision += 1
        return self._headed(response)

    def _matching(self, request):
        end = request.range_end
        if not end:
            return [request.key] if request.key in self.items else []
        return sorted(
            key for key in self.items if key >= request.key and (end == b"\0" or key < end)
        )

    def _range(self, request):
        if not request.key:
            raise ErrorKind.EMPTY_KEY.error()
        keys = self._matching(request)
        shown = keys[: request.limit] if request.limit else keys
        result = [self.items[key] for key in shown]
        if request.keys_only:
            result = [
                KeyValue(kv.key, kv.create_revision, kv.mod_revision, kv.version) for kv in result
            ]
        return RangeResponse(None, result, len(shown) < len(keys), len(keys))

    def _put(self, request, revision=None):
        if not request.key:
            raise ErrorKind.EMPTY_KEY.error()
        revision = revision or self.revision + 1
        old = self.items.get(request.key)
        created, version = (old.create_revision, old.version + 1) if old else (revision, 1)
        self.items[request.key] = KeyValue(
            request.key, created, revision, version, request.value, request.lease
        )
        return PutResponse(None, old if request.prev_kv else None)

    def _delete(self, request):
        keys = self._matching(request)
        old = [self.items.pop(key) for key in keys]
        return DeleteRangeResponse(None, len(keys), old if request.prev_kv else [])

    def _txn(self, request, before, changed):
        holds = all(_holds(compare, before.get(compare.key)) for compare in request.compare)
        responses = []
        for op in request.success if holds else request.failure:
            if op.request_put is not None:
                changed.append(op)
                response = self._put(op.request_put)
                responses.append(ResponseOp(response_put=response))
            elif op.request_range is not None:
                responses.append(ResponseOp(response_range=self._range(op.request_range)))
            elif op.request_delete_range is not None:
                response = self._delete(op.request_delete_range)
                if response.deleted:
                    changed.append(op)
                responses.append(ResponseOp(response_delete_range=response))
            elif op.request_txn is not None:
                response = self._txn(op.request_txn, before, changed)
                responses.append(ResponseOp(response_txn=response))
        return TxnResponse(None, holds, responses)


def _holds(compare, item):
    actual = {
        CompareTarget.VERSION: item.version if item else 0,
        CompareTarget.CREATE: item.create_revision if item else 0,
        CompareTarget.MOD: item.mod_revision if item else 0,
        CompareTarget.VALUE: item.value if item else None,
    }[compare.target]
    wanted = {
        CompareTarget.VERSION: compare.version,
        CompareTarget.CREATE: compare.create_revision,
        CompareTarget.MOD: compare.mod_revision,
        CompareTarget.VALUE: compare.value,
    }[compare.target]
    return {
        CompareResult.EQUAL: actual == wanted,
        CompareResult.NOT_EQUAL: actual != wanted,
        CompareResult.GREATER: actual > wanted,
        CompareResult.LESS: actual < wanted,
    }[compare.result]
