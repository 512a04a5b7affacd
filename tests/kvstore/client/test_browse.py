"""Listings, search, history and revision times, in both stores and the low-level client."""

import json
from datetime import UTC, datetime

import pytest

from kvstore import types
from kvstore.client import (
    Child,
    Client,
    ErrorKind,
    Item,
    KeyVersion,
    KvError,
    Revisions,
    RevisionTime,
    SearchResult,
    UnreachableError,
)
from kvstore.client.transport.json_codec import encode
from kvstore.types import (
    ChildrenResponse,
    HistoryResponse,
    ResponseHeader,
    RevisionsResponse,
    SearchHit,
    SearchPlace,
    SearchResponse,
)

A = "http://a:1"
B = "http://b:1"
HEADER = ResponseHeader(revision=7)
NOON = datetime(2026, 12, 22, 12, tzinfo=UTC)
NOON_MS = int(NOON.timestamp() * 1000)


def sent(script, index=-1):
    return json.loads(script.requests[index][2])


def line(response: SearchResponse) -> str:
    return f'{{"result":{encode(response).decode()}}}'


async def test_all_pages_of_a_listing_use_the_first_pages_revision(db, script, http_response):
    first = ChildrenResponse(HEADER, 5, 3, [types.Child(b"a/", 2)], b"b")
    last = ChildrenResponse(HEADER, 5, 3, [types.Child(b"b", 0, 2, 4, 3, 10)])
    script.on(A, http_response(encode(first)), http_response(encode(last)))
    found = [child async for child in db.children("", separator="/")]
    assert found == [Child(b"a/", 2), Child(b"b", 0, 4, 2, 3, 10)]
    assert found[1].name == "b"
    assert sent(script) == {"separator": "Lw==", "from_name": "Yg==", "revision": 5}


async def test_search_results_are_streamed(db, script, stream):
    hits = [SearchHit(b"k", 5), SearchHit(b"k", 5, in_value=True, excerpt=b"a text")]
    responses = [
        SearchResponse(HEADER, 7, total=9),
        SearchResponse(None, 7, hits[:1], total=9),
        SearchResponse(None, 7, hits[1:], 9, 9, done=True, more=True),
    ]
    script.on(A, stream(*map(line, responses)))
    async with db.search("text", "k", place=SearchPlace.VALUES, limit=2) as found:
        assert [hit async for hit in found] == [
            SearchResult(b"k", 5, None),
            SearchResult(b"k", 5, b"a text"),
        ]
    assert sent(script) == {"text": "dGV4dA==", "prefix": "aw==", "place": "VALUES", "limit": 2}


async def test_interrupted_search_raises(db, script, stream):
    begun = line(SearchResponse(HEADER, 7, total=9))
    failed = json.dumps({"error": {"code": 4, "message": "it took too long"}})
    for lines, words in (((begun,), "was interrupted"), ((begun, failed), "took too long")):
        script.on(A, stream(*lines))
        with pytest.raises(KvError, match=words):
            async for _ in db.search("x"):
                pass


async def test_search_fails_over_from_an_unresponsive_endpoint(db, script, stream):
    script.on(A, script.close)
    script.on(B, stream(line(SearchResponse(HEADER, 7, done=True))))
    assert [hit async for hit in db.search("x")] == []
    with pytest.raises(UnreachableError, match="no endpoint accepted the search"):
        async for _ in db.search("x"):
            pass


async def test_search_fails_over_from_a_busy_member(db, script, stream, http_response):
    busy = http_response('{"code":8,"message":"4 searches are in progress"}', 429)
    script.on(A, busy)
    script.on(B, stream(line(SearchResponse(HEADER, 7, [SearchHit(b"k", 5)], done=True))))
    assert [hit.key async for hit in db.search("x")] == ["k"]
    script.on(A, busy)
    with pytest.raises(KvError, match="in progress"):
        async for _ in db.search("x"):
            pass


async def test_rejected_search_reports_the_reason(new_store, script, stream, http_response):
    db = new_store(user="ann", password="pw")
    stale, denied = ErrorKind.INVALID_AUTH_TOKEN, ErrorKind.PERMISSION_DENIED
    rejections = [
        json.dumps({"error": {"code": e.code, "message": e.message}}) for e in (stale, denied)
    ]
    tokens = [http_response(f'{{"token":"{token}"}}') for token in ("t1", "t2")]
    script.on(A, *tokens)
    script.on(A, http_response(rejections[0], 401))
    script.on(A, http_response(rejections[1], 403))
    with pytest.raises(KvError, match="permission denied"):
        async for _ in db.search("x"):
            pass


async def test_history_returns_versions_with_times(db, script, http_response):
    written = types.KeyVersion(5, NOON_MS, b"v", version=2, create_revision=4)
    first = HistoryResponse(HEADER, [written], more=True)
    last = HistoryResponse(HEADER, [types.KeyVersion(6, 0, deleted=True)])
    script.on(A, http_response(encode(first)), http_response(encode(last)))
    item = Item(b"k", b"v", 5, 4, 2)
    assert await db.history("k") == [KeyVersion(5, NOON, item), KeyVersion(6, None, None)]
    assert sent(script) == {"key": "aw==", "after": 5}


async def test_revisions_finds_the_revision_at_a_time(db, script, http_response):
    current, oldest = types.RevisionTime(7, NOON_MS), types.RevisionTime(1)
    responses = [
        RevisionsResponse(HEADER, current, oldest, current),
        RevisionsResponse(HEADER, current, oldest),
    ]
    script.on(A, *[http_response(encode(each)) for each in responses])
    now, first = RevisionTime(7, NOON), RevisionTime(1, None)
    assert await db.revisions(NOON) == Revisions(now, first, now)
    assert sent(script) == {"time": NOON_MS}
    assert await db.revisions() == Revisions(now, first, None)
    with pytest.raises(ValueError, match="zone"):
        await db.revisions(NOON.replace(tzinfo=None))


def test_low_level_client_has_each_extension_method(script, http_response, stream):
    responses = [
        ChildrenResponse(HEADER, 5, 1, [types.Child(b"a/", 1)]),
        HistoryResponse(HEADER, [types.KeyVersion(5, 6, b"v")]),
        RevisionsResponse(HEADER, types.RevisionTime(7, 8), types.RevisionTime(1)),
    ]
    script.on(A, *[http_response(encode(response)) for response in responses])
    script.on(A, stream(line(SearchResponse(HEADER, 7, [SearchHit(b"k", 5)], 1, 1, done=True))))
    with Client(A, timeout=5) as client:
        assert client.children("a", limit=3) == responses[0]
        assert client.history("k", after=2) == responses[1]
        assert client.revisions(time=NOON) == responses[2]
        found = client.search("x")
        assert [hit.key for hit in found] == ["k"]
        assert (found.total, found.searched, found.more, found.revision) == (1, 1, False, 7)
