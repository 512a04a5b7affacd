"""Queues with lost responses, and atomic updates with concurrent writers."""

import json

import pytest

from kvstore.client import LeaseLostError, NoTaskError, UnknownOutcomeError, UnreachableError
from kvstore.client.transport.json_codec import encode
from kvstore.types import KeyValue, RangeResponse, ResponseHeader, ResponseOp, TxnResponse

A = "http://a:1"
B = "http://b:1"
HEADER = ResponseHeader(revision=9)
GRANTED = '{"header":{"revision":"4"},"ID":"77","TTL":"60"}'
TASK = KeyValue(key=b"q/tasks/t1", value=b"work", mod_revision=5, create_revision=5, version=1)


def claim(lease):
    return KeyValue(b"q/claims/t1", 9, 9, 1, b"%x" % lease, lease)


def range_response(*kvs):
    return encode(RangeResponse(header=HEADER, kvs=list(kvs)))


def txn(*kvs, succeeded=False):
    """Build a transaction response with one key per range. None means a missing key."""
    ranges = [RangeResponse(header=HEADER, kvs=[each] if each else []) for each in kvs]
    responses = [ResponseOp(response_range=each) for each in ranges]
    return encode(TxnResponse(header=HEADER, succeeded=succeeded, responses=responses))


CLAIMED = [GRANTED, range_response(), range_response(TASK), txn(TASK, succeeded=True)]


async def test_claim_with_a_lost_response_is_recognized_by_its_lease(db, script, http_response):
    script.on(A, *map(http_response, CLAIMED[:3]), script.close)
    script.on(B, *map(http_response, [txn(claim(77), TASK), txn(succeeded=True), "{}"]))
    async with db.take("q") as task:
        assert task.text == "work"


async def test_task_claimed_by_another_worker_is_skipped(db, script, http_response):
    responses = [
        *CLAIMED[:3],
        txn(claim(78), TASK),
        range_response(claim(78)),
        range_response(TASK),
        "{}",
    ]
    script.on(A, *map(http_response, responses))
    with pytest.raises(NoTaskError, match="no task available in 'q'"):
        async with db.take("q", timeout=0):
            pytest.fail("two work on it")


async def test_failed_finish_is_a_loss_only_if_the_task_remains(db, script, http_response):
    async def work():
        async with db.take("q"):
            pass

    script.on(A, *map(http_response, [*CLAIMED, txn(None), "{}"]))
    await work()
    script.on(A, *map(http_response, [*CLAIMED, txn(TASK), "{}"]))
    with pytest.raises(LeaseLostError, match="a task of 'q'"):
        await work()


async def test_push_without_a_response_has_an_unknown_outcome(db, script):
    with pytest.raises(UnreachableError):
        await db.push("q", "work")
    script.on(A, script.close)
    with pytest.raises(UnknownOutcomeError):
        await db.push("q", "work")
    assert len(script.requests) == 1


async def test_task_stays_queued_if_its_block_raises(db, script, http_response):
    async def work():
        async with db.take("q"):
            raise ZeroDivisionError

    script.on(A, *map(http_response, [*CLAIMED, "{}"]))
    with pytest.raises(ZeroDivisionError):
        await work()
    assert script.requests[-1][1] == "/v3/lease/revoke"


async def test_update_retries_on_conflict(db, script, http_response):
    five, eight = (
        KeyValue(b"n", 2, revision, revision, value) for revision, value in ((5, b"5"), (8, b"8"))
    )
    script.on(A, *map(http_response, [range_response(five), txn(eight), txn(succeeded=True)]))
    assert await db.add("n", 2) == 10
    compares = [json.loads(body)["compare"] for _, path, body in script.requests if "txn" in path]
    assert [each[0]["mod_revision"] for each in compares] == [5, 8]


async def test_add_accepts_only_integers(db, script, http_response):
    with pytest.raises(TypeError, match="amount must be int, not float"):
        await db.add("n", 0.5)
    script.on(A, http_response(range_response(KeyValue(b"n", 2, 5, 1, b"many"))))
    with pytest.raises(ValueError, match="'n' does not contain an integer: b'many'"):
        await db.add("n")
