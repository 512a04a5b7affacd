"""A member counts its own failures and limits as failed calls, but not its callers' errors."""

import asyncio
import base64
import json

import pytest
from prometheus_client.parser import text_string_to_metric_families

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.rpc_failures import WAITING_METHODS, is_client_error
from kvstore.member.metrics.definition import families
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.lock_waiters import wrap_error
from kvstore.member.rpc.request_size import message_exceeds, too_large
from kvstore.member.server.client_metrics import CALLS as METRICS
from kvstore.types.calls import CALLS
from kvstore.util.prometheus import render
from tests.e2e.sockets import request as http_request
from tests.kvstore.member.api import rest_wire
from tests.kvstore.member.rpc.keyring import add_user, enable, log_in
from tests.kvstore.member.server.grpc.peers import Rig, in_virtual_time, prefixed
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

NAME = base64.b64encode(b"job").decode()
IMPATIENT = CallContext(timeout_seconds=0.5)
WAITS = {"Lock": "lock/lock", "Campaign": "election/campaign"}


class Member:
    """A member's JSON API, with its metrics."""

    def __init__(self, host):
        self._host = host
        self._server = rest_wire.server_of(host.service)

    async def post(self, path, caller=ANONYMOUS_CALLER, **fields):
        raw = http_request("POST", f"/v3/{path}", json.dumps(fields).encode())
        exchange = rest_wire.exchange(self._server, caller, "1.1", raw)
        status = (await self._host.process.spawn(exchange)).status
        # The lock service has a timer of its own, which may expire just after the response.
        await asyncio.sleep(0.1)
        return status

    def errors(self, metric="kvstore_grpc_failures_total"):
        """Return a metric's nonzero counts of errors, by method and code."""
        text = render(families(METRICS, self._server.counted()))
        return {
            (sample.labels["grpc_method"], sample.labels["grpc_code"]): sample.value
            for family in text_string_to_metric_families(text)
            for sample in family.samples
            if sample.name == metric and sample.value and sample.labels["grpc_code"] != "OK"
        }


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (ErrorKind.PERMISSION_DENIED.error(), True),
        (ErrorKind.INVALID_AUTH_TOKEN.error(), True),
        (ErrorKind.LEASE_NOT_FOUND.error(), True),
        (ErrorKind.POLICY_VIOLATION.detailed("not a number"), True),
        (ErrorKind.ELECTION_NOT_LEADER.error(), True),
        (ErrorKind.MUTEX_SESSION_EXPIRED.unknown_outcome(), True),
        (too_large(2000, 1000), True),
        (ErrorKind.NO_SPACE.error(), False),
        (ErrorKind.PREFIX_QUOTA_EXCEEDED.detailed("a/ uses 9 of 10 bytes"), False),
        (ErrorKind.TOO_MANY_REQUESTS.error(), False),
        (ErrorKind.NO_LEADER.error(), False),
        (ErrorKind.TIMEOUT.unknown_outcome(), False),
        (ErrorKind.DISK_FULL.error(), False),
        (ErrorKind.CORRUPT.error(), False),
        (KvError(Code.INTERNAL, "kvstore: internal error"), False),
    ],
    ids=str,
)
def test_error_has_the_same_cause_when_a_lock_reports_it(error, expected):
    assert is_client_error(error) is expected
    assert is_client_error(wrap_error(error)) is expected


def test_oversized_messages_are_client_errors():
    assert is_client_error(too_large(5_000_000, 1000))
    assert is_client_error(message_exceeds(1000))


def test_waiting_methods_exist():
    assert {row.rpc.rpartition("/")[2] for row in CALLS} >= WAITING_METHODS


@scenario()
async def test_errors_of_callers_keep_their_codes_but_are_not_failures(cluster: Cluster):
    host = await cluster.wait_leader()
    member = Member(host)
    assert await member.post("election/leader", name=NAME) == 500
    assert await member.post("lock/lock", name=NAME) == 200
    for path in WAITS.values():
        assert await member.post(path, IMPATIENT, name=NAME) == 504
    await member.post("election/observe", IMPATIENT, name=NAME)
    assert await member.post("kv/put", key=NAME, value="A" * 5_000_000) == 429
    await add_user(host, "guest")
    await enable(host)
    guest = await log_in(host, "guest")
    assert await member.post("lock/lock", guest, name=NAME) == 500
    await member.post("election/observe", guest, name=NAME)
    assert member.errors("grpc_server_handled_total").keys() >= {
        ("Leader", "Unknown"),
        ("Lock", "DeadlineExceeded"),
        ("Campaign", "DeadlineExceeded"),
        ("Put", "ResourceExhausted"),
        ("Lock", "Unknown"),
        ("Observe", "Unknown"),
    }
    assert member.errors() == {}


@scenario()
async def test_timeouts_without_a_quorum_are_failures(cluster: Cluster):
    member = Member(await cluster.wait_leader())
    followers = await cluster.followers()
    for host in followers:
        host.crash()
    for path in WAITS.values():
        assert await member.post(path, IMPATIENT, name=NAME) == 504
    assert await member.post("lock/lock", name=NAME) == 500
    assert member.errors() == {
        ("Lock", "DeadlineExceeded"): 1,
        ("Campaign", "DeadlineExceeded"): 1,
        ("Lock", "Unknown"): 1,
    }
    for host in followers:
        await host.start()


@scenario(max_watch_streams=1)
async def test_waiter_beyond_the_stream_limit_is_a_failure(cluster: Cluster):
    member = Member(await cluster.wait_leader())
    assert await member.post("lock/lock", name=NAME) == 200
    waiter = asyncio.create_task(
        member.post("lock/lock", CallContext(timeout_seconds=5), name=NAME)
    )
    await asyncio.sleep(1)
    assert await member.post("lock/lock", IMPATIENT, name=NAME) == 500
    assert await waiter == 504
    assert member.errors() == {("Lock", "Unknown"): 1}


@pytest.mark.parametrize("path", ["/a.B/Echo", "/a.B/Chat"])
@in_virtual_time
async def test_oversized_grpc_message_is_a_client_error(path):
    rig = Rig()
    client = rig.connect()
    client.call(path, prefixed(bytes(5_000_000))[:100])
    await client.settled()
    counts = rig.counters.http2.calls[path]
    assert counts.handled[Code.RESOURCE_EXHAUSTED] == 1
    assert counts.client_errors == counts.handled
