"""Each limit that etcd clients know, tested at the last accepted and first rejected value.

The listener's own limits (bodies, connections, idle time) are tested in ``tests/e2e``.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from kvstore.errors import ConfigError
from kvstore.member.api.limits import ApiLimits
from kvstore.member.config.server import QUOTA_DEFAULT_BYTES, ServerConfig
from kvstore.types import WatchCreateRequest
from tests.kvstore.member.rpc.json_client import JsonClient, JsonObject, JsonResponse, b64
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario
from tests.support.watching import Watching

KIB = 1024
VALUE_BYTES_MAX = 1_572_838
"""With a three-byte key and the request envelope, this makes 1.5 MiB."""


def on_cluster(
    work: Callable[[JsonClient], Awaitable[Any]], *, size: int = 1, **settings: Any
) -> None:
    async def scenario(cluster: Cluster) -> None:
        await work(JsonClient(cluster, await cluster.wait_leader()))

    run_scenario(scenario, 1, size=size, **settings)


def put(key: bytes, value: bytes = b"") -> JsonObject:
    return {"key": b64(key), "value": b64(value)}


def failed_with(seen: JsonResponse, message: str) -> bool:
    return not seen.ok and seen.body["message"] == f"etcdserver: {message}"


# --- Requests -------------------------------------------------------------------------------------


def test_put_is_limited_to_1_5_mib():
    async def work(client: JsonClient) -> None:
        assert (await client.call("/kv/put", put(b"key", bytes(VALUE_BYTES_MAX)))).ok
        seen = await client.call("/kv/put", put(b"key", bytes(VALUE_BYTES_MAX + 1)))
        assert failed_with(seen, "request is too large")
        assert seen.status == 400

    on_cluster(work, wal_segment_bytes=4 * KIB * KIB)


def test_message_over_the_grpc_limit_gets_etcds_error():
    """The message is 9 bytes longer than the value: tags, lengths and the key."""
    most = 2 * KIB * KIB

    async def work(client: JsonClient) -> None:
        seen = await client.call("/kv/put", put(b"key", bytes(most - 9)))
        assert failed_with(seen, "request is too large")
        seen = await client.call("/kv/put", put(b"key", bytes(most - 8)))
        assert seen.status == 429
        assert seen.body["code"] == 8
        message = f"grpc: received message larger than max ({most + 1} vs. {most})"
        assert seen.body["message"] == message

    on_cluster(work)


def test_request_limit_is_configurable_and_covers_deletes_and_transactions():
    async def work(client: JsonClient) -> None:
        for path, of_size in (
            ("/kv/put", lambda size: put(b"k", bytes(size))),
            ("/kv/deleterange", lambda size: {"key": b64(b"k" * size)}),
            ("/kv/txn", lambda size: {"success": [{"requestPut": put(b"k", bytes(size))}]}),
        ):
            sizes = range(KIB - 60, KIB + 2)
            taken = [(await client.call(path, of_size(size))).ok for size in sizes]
            # Rejection is monotonic in the size, and the limit lies in this range.
            assert taken[0]
            assert not taken[-1]
            assert taken == sorted(taken, reverse=True)

    on_cluster(work, max_request_bytes=KIB)


def test_body_may_exceed_the_request_limit_by_512_kib():
    limits = ApiLimits()
    assert limits.raw_body_bytes_max == 1536 * KIB + 512 * KIB
    # Allow for base64 and the field names.
    assert limits.json_body_bytes_max > limits.raw_body_bytes_max * 4 // 3


@pytest.mark.parametrize("part", ["compare", "success", "failure"])
def test_transaction_allows_128_operations_per_list(part):
    item = {"compare": {"key": b64(b"k")}}.get(part, {"requestRange": {"key": b64(b"k")}})

    async def work(client: JsonClient) -> None:
        assert (await client.call("/kv/txn", {part: [item] * 128})).ok
        seen = await client.call("/kv/txn", {part: [item] * 129})
        assert failed_with(seen, "too many operations in txn request")

    on_cluster(work)


def test_nested_transaction_gets_the_remaining_operations():
    reading = {"requestRange": {"key": b64(b"k")}}

    def nested(outer: int, inner: int) -> JsonObject:
        return {
            "success": [reading] * (outer - 1) + [{"requestTxn": {"success": [reading] * inner}}]
        }

    async def work(client: JsonClient) -> None:
        for outer, inner in ((1, 127), (100, 28), (128, 0)):
            assert (await client.call("/kv/txn", nested(outer, inner))).ok
            seen = await client.call("/kv/txn", nested(outer, inner + 1))
            assert failed_with(seen, "too many operations in txn request"), (outer, inner)

    on_cluster(work)


def test_transactions_nest_64_deep():
    def deep(depth: int) -> JsonObject:
        request: JsonObject = {}
        for _ in range(depth - 1):
            request = {"success": [{"requestTxn": request}]}
        return request

    async def work(client: JsonClient) -> None:
        assert (await client.call("/kv/txn", deep(64))).ok
        seen = await client.call("/kv/txn", deep(65))
        assert failed_with(seen, "too many operations in txn request")

    on_cluster(work)


def test_in_flight_writes_are_limited():
    assert ServerConfig().max_inflight_proposals == 5000

    async def work(client: JsonClient) -> None:
        calls = [client.begin("/kv/put", put(b"k")) for _ in range(6)]
        seen = [await responded for responded in calls]
        assert [one.ok for one in seen] == [True] * 5 + [False]
        assert failed_with(seen[-1], "too many requests")

    on_cluster(work, max_inflight_proposals=5)


# --- The store ------------------------------------------------------------------------------------


def test_quota_defaults_to_2_gib_and_can_be_changed_or_disabled():
    assert ServerConfig().quota_bytes == QUOTA_DEFAULT_BYTES == 2 << 30
    assert ServerConfig(quota_backend_bytes=5).quota_bytes == 5
    assert ServerConfig(quota_backend_bytes=-1).quota_bytes is None


@pytest.mark.parametrize(("beyond", "fits"), [(1, True), (0, False)])
def test_put_costs_its_size_plus_256_bytes_of_quota(beyond, fits):
    cost = 256 + len(b"key") + 1000

    async def work(client: JsonClient) -> None:
        size = client.host.machine.store.size_bytes
        assert size + cost + beyond == quota
        seen = await client.call("/kv/put", put(b"key", bytes(1000)))
        assert seen.ok is fits
        if not fits:
            assert failed_with(seen, "mvcc: database space exceeded")

    quota = _empty_size() + cost + beyond
    on_cluster(work, quota_backend_bytes=quota)


def _empty_size() -> int:
    found: list[int] = []

    async def work(client: JsonClient) -> None:
        found.append(client.host.machine.store.size_bytes)

    on_cluster(work)
    return found[0]


# --- Leases ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("calls", "granted"), [(-5, 2), (0, 2), (1, 2), (2, 2), (3, 3), (9_000_000_000, 9_000_000_000)]
)
def test_minimum_lease_ttl_is_two_seconds(calls, granted):
    async def work(client: JsonClient) -> None:
        assert (await client.call_ok("/lease/grant", {"TTL": calls}))["TTL"] == str(granted)

    on_cluster(work)


def test_minimum_lease_ttl_is_1_5_election_timeouts():
    async def work(client: JsonClient) -> None:
        assert (await client.call_ok("/lease/grant", {"TTL": 1}))["TTL"] == "15"

    on_cluster(work, election_timeout_ms=10_000, heartbeat_interval_ms=1000)


def test_maximum_lease_ttl_is_9_billion_seconds():
    async def work(client: JsonClient) -> None:
        seen = await client.call("/lease/grant", {"TTL": 9_000_000_001})
        assert failed_with(seen, "too large lease TTL")

    on_cluster(work)


# --- Watches --------------------------------------------------------------------------------------


def test_catch_up_response_has_at_most_1000_revisions():
    async def work(client: JsonClient) -> None:
        for number in range(1500):
            await client.host.put(b"k", b"%d" % number)
        watching = Watching(client.host, WatchCreateRequest(b"k", start_revision=2))
        await client.cluster.wait(lambda: len(watching.events) == 1500)
        sizes = [len({event.kv.mod_revision for event in found.events if event.kv})
                 for found in watching.responses if found.events]  # fmt: skip
        assert max(sizes) <= 1000
        watching.check(2, 1501)

    on_cluster(work, snapshot_count=10_000)


def test_fragment_stays_below_the_request_limit_plus_512_kib():
    limit = 64 * KIB + 512 * KIB

    async def work(client: JsonClient) -> None:
        # Create one revision of about 2 MB with puts that keep the existing values.
        for number in range(40):
            await client.call_ok("/kv/put", put(b"k%d" % number, bytes(50 * KIB)))
        renewed = {"success": [{"requestPut": {"key": b64(b"k%d" % number), "ignore_value": True}}
                               for number in range(40)]}  # fmt: skip
        cut = Watching(client.host, WatchCreateRequest(b"k", b"l", fragment=True))
        whole = Watching(client.host, WatchCreateRequest(b"k", b"l"))
        await client.call_ok("/kv/txn", renewed)
        await client.cluster.wait(lambda: len(cut.events) == len(whole.events) == 40)
        assert len([found for found in whole.responses if found.events]) == 1
        chunks = [found for found in cut.responses if found.events]
        assert [found.fragment for found in chunks] == [True] * (len(chunks) - 1) + [False]
        sizes = [sum(len(event.kv.value) for event in found.events if event.kv) for found in chunks]
        assert len(sizes) > 1
        assert max(sizes) <= limit

    on_cluster(work, max_request_bytes=64 * KIB, wal_segment_bytes=4 * KIB * KIB)


def test_requested_watch_id_can_be_any_unused_number():
    async def work(client: JsonClient) -> None:
        for wanted in (-(2**63), -1, 2**63 - 1):
            responses = Watching(client.host, WatchCreateRequest(b"k", watch_id=wanted)).responses
            await client.cluster.wait(responses.copy)
            assert responses[0].watch_id == wanted
            assert responses[0].created

    on_cluster(work)


# --- Users ----------------------------------------------------------------------------------------


def test_password_is_limited_to_72_bytes():
    async def work(client: JsonClient) -> None:
        await client.call_ok("/auth/user/add", {"name": "ann", "password": "ä" * 36})
        seen = await client.call("/auth/user/add", {"name": "bob", "password": "ä" * 36 + "p"})
        assert seen.body["message"] == "bcrypt: password length exceeds 72 bytes"

    on_cluster(work)


def test_token_ttl_counts_from_its_last_use():
    async def work(client: JsonClient) -> None:
        await client.enable_auth()
        for _ in range(2):
            await asyncio.sleep(99.0)
            await client.call_ok("/kv/range", {"key": b64(b"k")})
        await asyncio.sleep(101.0)
        seen = await client.call("/kv/range", {"key": b64(b"k")})
        assert failed_with(seen, "invalid auth token")

    on_cluster(work, auth_token_ttl_seconds=100)


# --- Members --------------------------------------------------------------------------------------


@pytest.mark.parametrize("most", [1, 2])
def test_learner_count_is_limited(most):
    async def work(client: JsonClient) -> None:
        for number in range(most):
            await client.call_ok("/cluster/member/add", learner(number))
        seen = await client.call("/cluster/member/add", learner(most))
        assert failed_with(seen, "too many learner members in cluster")

    on_cluster(work, max_learners=most)


def learner(number: int) -> JsonObject:
    return {"peerURLs": [f"http://learner{number}:2380"], "isLearner": True}


# --- Settings -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("last", "first"),
    [
        ({"election_timeout_ms": 50_000}, {"election_timeout_ms": 50_001}),
        (
            {"heartbeat_interval_ms": 200, "election_timeout_ms": 1000},
            {"heartbeat_interval_ms": 201, "election_timeout_ms": 1000},
        ),
        (
            {"watch_progress_notify_interval_ms": 100},
            {"watch_progress_notify_interval_ms": 99},
        ),
        ({"max_learners": 1}, {"max_learners": 0}),
        ({"bcrypt_cost": 4}, {"bcrypt_cost": 3}),
        ({"bcrypt_cost": 31}, {"bcrypt_cost": 32}),
        ({"auth_token_ttl_seconds": 1}, {"auth_token_ttl_seconds": 0}),
        ({"max_txn_ops": 1}, {"max_txn_ops": 0}),
        ({"snapshot_catchup_entries": 1}, {"snapshot_catchup_entries": 0}),
    ],
    ids=lambda settings: " ".join(f"{name}={value}" for name, value in settings.items()),
)
def test_settings_are_range_checked(last, first):
    assert isinstance(ServerConfig(**last), ServerConfig)
    with pytest.raises(ConfigError):
        ServerConfig(**first)


def test_defaults_match_etcd():
    config = ServerConfig()
    assert config.max_request_bytes == 1_572_864
    assert config.max_txn_ops == 128
    assert (config.heartbeat_interval_ms, config.election_timeout_ms) == (100, 1000)
    assert config.snapshot_catchup_entries == 5000
    assert config.watch_progress_notify_interval_ms == 600_000
    assert config.strict_reconfig_check
    assert config.max_learners == 1
    assert (config.auto_compaction_mode, config.auto_compaction_retention) == ("periodic", "0")
    assert (config.auth_token, config.auth_token_ttl_seconds) == ("simple", 300)
    assert config.bcrypt_cost == 10
    assert config.warning_apply_duration_ms == 100
    assert config.warning_unary_request_duration_ms == 300
    assert not config.enable_distributed_tracing
    assert config.distributed_tracing_sampling_rate == 0
