"""Locks, leases and registrations: when their blocks run, and when they count as lost."""

import json

import pytest

from kvstore.client import Instance, KvError, LeaseLostError, NotAcquiredError, UnreachableError
from kvstore.client.transport.json_codec import encode
from kvstore.types import KeyValue, RangeResponse, ResponseHeader, ResponseOp, TxnResponse
from tests.support.async_adapter import bare

A = "http://a:1"
GRANTED = '{"header":{"revision":"4"},"ID":"77","TTL":"60"}'
OWN = KeyValue(key=b"job/4d", mod_revision=9, create_revision=9, version=1, lease=77)
OTHER = KeyValue(key=b"job/3", mod_revision=5, create_revision=5, version=1, lease=3)
NEVER_REGISTERED = ['{"header":{},"succeeded":true,"responses":[{"response_range":{}}]}', "{}"]
"""The responses to a new registration's reads of its key and of that key's history."""


def range_response(*kvs):
    return RangeResponse(header=ResponseHeader(revision=9), kvs=list(kvs))


def enqueue_response(oldest):
    """Build the response to the transaction that joins a lock's queue."""
    responses = [ResponseOp(response_range=range_response(each)) for each in (OWN, oldest)]
    return encode(TxnResponse(succeeded=True, responses=responses))


def paths(script):
    return [path.removeprefix("/v3/") for _, path, _ in script.requests]


@pytest.fixture
def now(db):
    seconds = [1000.0]
    db._transport.clock = lambda: seconds[0]
    return seconds


async def test_block_does_not_run_without_the_lock(db, script, http_response):
    responses = [GRANTED, enqueue_response(OTHER), encode(range_response(OTHER)), "{}"]
    script.on(A, *map(http_response, responses))
    with pytest.raises(NotAcquiredError, match="'job' is held by 'job/3'") as caught:
        async with db.lock("job", timeout=0):
            pytest.fail("it ran")
    assert isinstance(caught.value, TimeoutError)
    assert paths(script) == ["lease/grant", "kv/txn", "kv/range", "lease/revoke"]


async def test_block_does_not_run_without_a_cluster(db):
    with pytest.raises(UnreachableError):
        async with db.lock("job"):
            pytest.fail("it ran")


async def test_lock_is_acquired_when_its_predecessor_is_deleted(db, script, http_response, stream):
    header = {"revision": "9"}
    event = {"type": "DELETE", "kv": {"key": "am9iLzM=", "mod_revision": "12"}}
    created, gone = (
        json.dumps({"result": {"header": header} | more})
        for more in ({"created": True}, {"events": [event]})
    )
    script.on(
        A,
        *map(
            http_response,
            [
                GRANTED,
                enqueue_response(OTHER),
                encode(range_response(OTHER)),
                enqueue_response(OWN),
                "{}",
            ],
        ),
    )
    script.on(A, stream(created, gone), script.silence)
    async with db.lock("job") as lock:
        assert lock.fence == 9
        assert lock.key == b"job/4d"
    watched = json.JSONDecoder().raw_decode(script.requests[3][2].decode())[0]["create_request"]
    # The watch must not start at the key's own revision, which may have been compacted.
    assert watched == {"key": "am9iLzM=", "start_revision": 10, "filters": [0]}


async def test_foreign_key_under_a_lock_name_raises(db, script, http_response):
    plain = KeyValue(key=b"job/size", mod_revision=5, create_revision=5, version=1)
    script.on(
        A,
        *map(
            http_response, [GRANTED, enqueue_response(plain), encode(range_response(plain)), "{}"]
        ),
    )
    with pytest.raises(KvError, match=r"cannot lock 'job': the key 'job/size' under it"):
        async with db.lock("job"):
            pytest.fail("it ran")


def test_coroutine_callbacks_are_rejected(db):
    store = bare(db)

    async def never() -> None:
        pytest.fail("it ran")

    with pytest.raises(TypeError, match="on_lost must be a regular function"):
        store.lock("job", on_lost=never)
    if store is not db:
        with pytest.raises(TypeError, match="work must not be a coroutine function"):
            store.once("job", never)


def test_empty_name_is_rejected(db):
    store = bare(db)
    for make in (store.lock, store.barrier, store.take):
        with pytest.raises(ValueError, match="requires a non-empty name"):
            make("")


async def test_renewal_that_races_with_exit_is_not_a_loss(db, script, http_response):
    gone = '{"result":{"header":{"revision":"9"},"ID":"77"}}\n'
    script.on(A, *map(http_response, [GRANTED, gone, "{}"]))
    is_in_block = iter([True, False])

    async def rest(seconds):
        del seconds
        return next(is_in_block)

    async with db.lease(60) as lease:
        assert not await bare(lease)._renew_until_lost(rest)


async def test_failed_registration_leaves_no_key(db, script, http_response):
    denied = http_response('{"code":7,"message":"no"}', 403)
    script.on(A, *map(http_response, [*NEVER_REGISTERED, GRANTED]), denied)
    script.on(A, http_response("{}"))
    with pytest.raises(KvError, match="no"):
        async with db.register("web", "a:1"):
            pytest.fail("it ran")
    assert paths(script)[len(NEVER_REGISTERED) :] == ["lease/grant", "kv/txn", "lease/revoke"]


async def test_registration_needs_no_read_permission(db, script, http_response):
    denied = http_response('{"code":7,"message":"no"}', 403)
    script.on(A, denied, *map(http_response, [GRANTED, "{}", "{}"]))
    async with db.register("web", "a:1"):
        pass
    assert paths(script) == ["kv/txn", "lease/grant", "kv/put", "lease/revoke"]


async def test_client_considers_a_lock_lost_before_the_server_does(db, script, http_response, now):
    def grant():
        now[0] += 5  # The server starts the TTL at some point in this interval.
        return http_response(GRANTED)

    script.on(A, grant, http_response(enqueue_response(OWN)), http_response("{}"))

    async def work():
        async with db.lock("job") as lock:
            now[0] = 1053.9
            lock.check()
            now[0] = 1054.0
            assert lock.lost
            with pytest.raises(LeaseLostError):
                lock.check()

    with pytest.raises(LeaseLostError, match="'job' may be lost"):
        await work()


async def test_slow_grant_does_not_delay_the_first_renewal(db, script, http_response, now):
    def grant():
        now[0] += 15
        return http_response(GRANTED)

    script.on(A, grant, http_response("{}"))
    pauses = []

    async def rest(seconds):
        pauses.append(seconds)
        return False

    async with db.lease(60) as lease:
        await bare(lease)._renew_until_lost(rest)
    assert pauses == [5]


@pytest.mark.parametrize("seconds", [40, 70])
async def test_grant_delayed_by_an_election_does_not_lose_the_lock(
    db, script, http_response, now, seconds
):
    def late_grant():
        now[0] += seconds
        return http_response(GRANTED.replace("77", "76"))

    script.on(A, late_grant, *map(http_response, [GRANTED, enqueue_response(OWN), "{}"]))
    async with db.lock("job") as lock:
        now[0] += 53
        assert not lock.lost
        assert lock.id == 77
    assert paths(script) == ["lease/grant", "lease/grant", "kv/txn", "lease/revoke"]


async def test_key_is_rewritten_if_its_lease_changed_during_the_write(db, script, http_response):
    registration = bare(db).register("web", "a:1")
    db._transport.heartbeat.may_be_worker = False

    def overtaken_put():
        registration.id = 78
        return http_response("{}")

    script.on(A, http_response(GRANTED), overtaken_put, http_response("{}"))
    await registration._establish()
    puts = [json.loads(body) for _, path, body in script.requests if path == "/v3/kv/put"]
    assert [each["lease"] for each in puts] == [77, 78]


async def test_lease_loss_does_not_hide_the_blocks_exception(db, script, http_response, now):
    script.on(A, http_response(GRANTED), http_response("{}"))

    async def work():
        async with db.lease(60):
            now[0] += 100
            _ = 1 / 0

    with pytest.raises(ZeroDivisionError):
        await work()


async def test_forked_child_neither_holds_nor_releases_the_parents_lock(db, script, http_response):
    script.on(A, http_response(GRANTED))

    async def work():
        async with db.lease(60) as lease:
            db._transport.forks += 1
            assert lease.lost

    with pytest.raises(LeaseLostError):
        await work()
    assert paths(script) == ["lease/grant"]


async def test_lost_lease_cannot_be_attached_to_keys(db, script, http_response):
    script.on(A, http_response(GRANTED), http_response("{}"))
    async with db.lease(60) as lease:
        pass
    assert lease.lost
    with pytest.raises(LeaseLostError):
        await db.put("k", "v", lease=bare(lease))


async def test_registration_value_is_an_address_or_json(db, script, http_response):
    written = '{"header":{"revision":"5"},"succeeded":true}'
    script.on(A, *map(http_response, [*NEVER_REGISTERED, GRANTED, written, "{}"] * 2))
    async with db.register("web", "10.0.0.7:8080"):
        pass
    async with db.register("web", "http://b:1/", metadata={"rack": "4"}):
        pass
    txns = [json.loads(body) for _, path, body in script.requests if path == "/v3/kv/txn"]
    puts = [each["success"][0]["request_put"] for each in txns[1::2]]
    assert [each["lease"] for each in puts] == [77, 77]
    puts.append({"key": "c2VydmljZXMvd2ViL3g=", "value": "eyJwb3J0IjogMX0="})
    page = {"header": {"revision": "9"}, "kvs": puts, "statuses": ["passing", "passing", "invalid"]}
    script.on(A, http_response(json.dumps(page)))
    assert await db.instances("web") == [
        Instance(name="10.0.0.7:8080", address="10.0.0.7:8080"),
        Instance(name="b:1", address="http://b:1/", metadata={"rack": "4"}),
        # A malformed entry must not hide the other instances.
        Instance(name="x", address='{"port": 1}'),
    ]


@pytest.mark.parametrize(
    ("service", "address", "instance"),
    [
        ("", "a:1", None),
        ("a/b", "a:1", None),
        ("a", "", None),
        ("a", "a:1", "x/y"),
        ("a", "/", None),
        ("a", "b 1", None),
        ("a", "b:1\n", None),
    ],
)
async def test_invalid_registration_names_are_rejected(db, service, address, instance):
    with pytest.raises(ValueError, match=r"invalid instance address|string without '/'"):
        async with db.register(service, address, instance=instance):
            pytest.fail("it ran")


@pytest.mark.parametrize("ttl", [0, -1, 0.5, "10"])
async def test_invalid_ttl_is_rejected_before_any_request(db, ttl):
    with pytest.raises(ValueError, match="positive integer number of seconds"):
        db.lock("job", ttl=ttl)._begin()


async def test_held_lock_cannot_be_reentered(db, script, http_response):
    script.on(A, *map(http_response, [GRANTED, enqueue_response(OWN), "{}"]))
    async with db.lock("job") as lock:
        with pytest.raises(RuntimeError, match="'job' is already in use"):
            await lock.__aenter__()
