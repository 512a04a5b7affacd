"""``Store`` and ``AsyncStore`` behave the same, including on failures."""

import inspect
import json
import subprocess
import sys

import pytest

import kvstore
from kvstore.client import (
    ConflictError,
    ErrorKind,
    Item,
    Resynced,
    UnknownOutcomeError,
    UnreachableError,
    WatchCanceledError,
    connect,
    op,
)
from kvstore.client.transport.json_codec import encode
from kvstore.types import KeyValue, RangeResponse, ResponseHeader, ResponseOp, TxnResponse

A = "http://a:1"
B = "http://b:1"
HEADER = ResponseHeader(revision=7)
FOUND = KeyValue(key=b"k", value=b'{"port": 80}', mod_revision=5, create_revision=4, version=2)


def error_body(kind: ErrorKind) -> str:
    return json.dumps({"error": kind.message, "code": kind.code, "message": kind.message})


def page(*kvs, more=False):
    return encode(RangeResponse(header=HEADER, kvs=list(kvs), more=more))


def line(**result):
    return json.dumps({"result": {"header": {"revision": "4"}, **result}})


def event(revision, key="aw==", **kv):
    written = {"key": key, "mod_revision": str(revision), "version": "1", "value": "dg=="}
    return {"kv": written | kv}


CREATED = line(created=True)


def sent(script, index=-1):
    return json.JSONDecoder().raw_decode(script.requests[index][2].decode())[0]


async def test_item_exposes_bytes_text_and_json(db, script, http_response):
    script.on(A, http_response(page(FOUND)), http_response(page()))
    item = await db.get("k")
    assert (item.key, item.text, item.value) == ("k", '{"port": 80}', b'{"port": 80}')
    assert (item.json(), item.json(dict[str, int])) == ({"port": 80}, {"port": 80})
    assert (item.revision, item.created, item.version) == (5, 4, 2)
    assert await db.get("k") is None


async def test_put_returns_the_revision_and_delete_whether_the_key_existed(
    db, script, http_response
):
    header = '{"header":{"revision":"7"}'
    script.on(A, http_response(header + "}"), http_response(header + ',"deleted":"1"}'))
    assert await db.put("k", "v") == 7
    assert await db.delete("k") is True


async def test_conflict_error_has_the_current_item(db, script, http_response):
    there = ResponseOp(response_range=RangeResponse(header=HEADER, kvs=[FOUND]))
    nothing = ResponseOp(response_range=RangeResponse(header=HEADER))
    responses = [TxnResponse(header=HEADER, responses=[each]) for each in (there, there, nothing)]
    script.on(A, *[http_response(encode(each)) for each in responses])
    with pytest.raises(
        ConflictError, match=r"^'k' is at revision 5, expected 3; nothing was"
    ) as caught:
        await db.put("k", "v", if_revision=3)
    assert caught.value.item == Item(b"k", FOUND.value, 5, 4, 2)
    with pytest.raises(ConflictError, match="already exists at revision 5"):
        await db.put("k", "v", if_revision=0)
    with pytest.raises(ConflictError, match="does not exist, expected revision 3") as caught:
        await db.delete("k", if_revision=3)
    assert caught.value.item is None
    assert sent(script)["compare"] == [{"target": "MOD", "key": "aw==", "mod_revision": 3}]


async def test_write_with_an_unknown_outcome_is_not_retried(db, script, http_response):
    script.on(A, script.close)
    with pytest.raises(UnknownOutcomeError, match="conditional on the same revision"):
        await db.put("k", "v")
    assert len(script.requests) == 1


async def test_read_fails_over(db, script, http_response):
    script.on(A, script.close)
    script.on(B, http_response(page(FOUND)))
    assert (await db.get("k")).revision == 5


async def test_unreachable_error_lists_each_endpoints_reason(db, script):
    with pytest.raises(UnreachableError, match=r"http://a:1: .*refused; http://b:1: .*refused"):
        await db.put("k", "v")


async def test_connection_closed_by_the_server_is_not_reused(db, script, http_response):
    script.on(A, http_response('{"header":{"revision":"7"}}'))
    await db.put("k", "v")
    for thread in script._threads:
        thread.join(5)
    script.on(A, http_response('{"header":{"revision":"8"}}'))
    assert await db.put("k", "v") == 8


async def test_stale_token_is_refreshed(new_store, script, http_response):
    db = new_store(user="ann", password="pw")
    rejected = http_response(error_body(ErrorKind.INVALID_AUTH_TOKEN), 401)
    tokens = [http_response(f'{{"token":"t{number}"}}') for number in (1, 2)]
    script.on(A, tokens[0], rejected, tokens[1], http_response('{"header":{"revision":"7"}}'))
    assert await db.put("k", "v") == 7
    assert [each.get("Authorization") for each in script.headers] == [None, "t1", None, "t2"]


async def test_all_pages_use_the_first_pages_revision(db, script, http_response):
    last = KeyValue(key=b"l", value=b"", mod_revision=6, create_revision=6, version=1)
    script.on(A, http_response(page(FOUND, more=True)), http_response(page(last)))
    assert [item.key async for item in db.items("")] == ["k", "l"]
    assert sent(script)["revision"] == 7
    assert sent(script)["key"] == "awA="


async def test_page_size_shrinks_when_a_response_is_too_large(db, script, http_response):
    rejected = http_response(error_body(ErrorKind.RESPONSE_TOO_LARGE), 429)
    script.on(A, rejected, http_response(page(FOUND)))
    assert [item.key async for item in db.items("k")] == ["k"]
    assert [sent(script, index)["limit"] for index in (0, 1)] == [1000, 100]


async def test_delete_prefix_rejects_an_empty_prefix(db):
    with pytest.raises(ValueError, match="all_keys=True"):
        await db.delete_prefix("")


async def test_watch_resumes_on_another_member_after_the_last_change(db, script, stream):
    script.on(A, stream(CREATED, line(events=[event(5), event(6, version="0")])))
    script.on(B, stream(CREATED, line(events=[event(7)])), script.silence)
    found = []
    async with db.watch("k") as changes:
        async for change in changes:
            found.append((change.revision, change.item and change.item.text))
            if len(found) == 3:
                break
    assert found == [(5, "v"), (6, None), (7, "v")]
    assert sent(script)["create_request"]["start_revision"] == 7


async def test_position_advances_once_a_revision_is_fully_processed(db, script, stream):
    script.on(
        A, stream(CREATED, line(events=[event(5), event(5, "bA=="), event(6)])), script.silence
    )
    async with db.watch("") as changes:
        positions = []
        async for _ in changes:
            positions.append(changes.position)
            if len(positions) == 3:
                break
    assert positions == [4, 4, 5]


async def test_compaction_raises_or_yields_a_snapshot(db, script, stream, http_response):
    compacted = stream(CREATED, line(canceled=True, compact_revision="49"))
    script.on(A, compacted)
    with pytest.raises(WatchCanceledError, match="the oldest available revision is 49"):
        async for _ in db.watch("k", after=1):
            pass
    script.on(A, compacted)
    script.on(A, http_response(page(FOUND)))
    script.on(
        A,
        stream(line(created=True, header={"revision": "7"}), line(events=[event(8)])),
        script.silence,
    )
    found = []
    async with db.watch("k", after=1, resync=True) as changes:
        async for change in changes:
            found.append(change)
            if len(found) == 2:
                break
    item = Item(b"k", FOUND.value, 5, 4, 2)
    assert found[0] == Resynced(7, [item])
    assert found[1].revision == 8
    assert sent(script)["create_request"]["start_revision"] == 8


async def test_snapshot_counts_as_processed_once_the_next_change_is_requested(
    db, script, stream, http_response
):
    script.on(A, stream(CREATED, line(canceled=True, compact_revision="49")))
    script.on(A, http_response(page(FOUND)))
    script.on(
        A,
        stream(line(created=True, header={"revision": "7"}), line(events=[event(8)])),
        script.silence,
    )
    async with db.watch("k", after=1, resync=True) as changes:
        positions = []
        async for _ in changes:
            positions.append(changes.position)
            if len(positions) == 2:
                break
    assert positions == [1, 7]


async def test_canceled_watch_resumes_only_after_token_expiry(
    new_store, script, stream, http_response
):
    db = new_store(user="ann", password="pw")
    reason = f"rpc error: code = Unauthenticated desc = {ErrorKind.INVALID_AUTH_TOKEN.message}"
    script.on(A, http_response('{"token":"t1"}'), stream())
    script.on(A, stream(CREATED, line(canceled=True, cancel_reason=reason)))
    denied = ErrorKind.PERMISSION_DENIED.message
    script.on(A, stream(CREATED, line(canceled=True, cancel_reason=denied)), script.silence)
    with pytest.raises(WatchCanceledError, match="permission denied"):
        async for _ in db.watch("k"):
            pass


def test_endpoints_come_from_the_argument_the_environment_or_the_default(monkeypatch):
    def urls(*arguments):
        return [each.url for each in connect(*arguments)._transport.endpoints]

    monkeypatch.delenv("KVSTORE_ENDPOINTS", raising=False)
    assert urls() == ["http://127.0.0.1:2379"]
    monkeypatch.setenv("KVSTORE_ENDPOINTS", "http://c:1, http://d:1")
    assert urls() == ["http://c:1", "http://d:1"]
    assert urls([A]) == [A]


def test_sync_client_imports_only_two_libraries_and_the_bare_package_nothing():
    command = (
        "import sys, kvstore; assert 'kvstore.client' not in sys.modules; kvstore.connect(); "
        "print(sorted({name.partition('.')[0] for name in sys.modules} - sys.stdlib_module_names))"
    )
    done = subprocess.run(
        [sys.executable, "-Sc", f"import sys; sys.path[:0] = {sys.path}; {command}"],
        capture_output=True,
        text=True,
        check=True,
    )
    # msgspec imports typing_extensions if it is installed.
    found = done.stdout.strip().replace(", 'typing_extensions'", "")
    # Part of Python, although sys.stdlib_module_names omits it.
    found = found.replace(", '_missing_stdlib_info'", "")
    assert found == "['__main__', 'kvstore', 'msgspec', 'webencodings']"
    with pytest.raises(AttributeError, match="no attribute 'other'"):
        _ = kvstore.other  # type: ignore[attr-defined]


async def test_transaction_returns_the_results_of_its_reads(db, script, http_response):
    there = ResponseOp(response_range=RangeResponse(header=HEADER, kvs=[FOUND]))
    nothing = ResponseOp(response_range=RangeResponse(header=HEADER))
    response = TxnResponse(header=HEADER, succeeded=True, responses=[there, ResponseOp(), nothing])
    script.on(A, http_response(encode(response)))
    outcome = await db.txn(
        when=[op.at_revision("a", 3), op.missing("b"), op.has_value("c", "x"), op.exists("d")],
        then=[op.get("k"), op.put("a", "x"), op.get("b"), op.delete_prefix("old/")],
        otherwise=[op.delete("a")],
    )
    assert outcome
    assert outcome.revision == 7
    assert [each and each.key for each in outcome.items] == ["k", None]
    request = sent(script)
    assert [each.get("result", "EQUAL") for each in request["compare"]] == ["EQUAL"] * 3 + [
        "GREATER"
    ]
    assert len(request["failure"]) == 1
    with pytest.raises(ValueError, match="all_keys=True"):
        op.delete_prefix("")


def test_password_without_a_user_is_rejected():
    with pytest.raises(ValueError, match="password requires user"):
        connect(password="pw")


@pytest.mark.parametrize("make", [kvstore.connect, kvstore.aconnect])
def test_empty_settings_do_not_fall_back_to_localhost(make):
    with pytest.raises(ValueError, match="at least one endpoint"):
        make("")
    with pytest.raises(ValueError, match="timeout must be a positive number of seconds"):
        make("http://a:1", timeout=0)


def test_both_stores_have_the_same_signatures():
    def shape(store):
        methods = inspect.getmembers(store, inspect.isfunction)
        return {
            name: [(each.name, each.kind, each.default) for each in signature.parameters.values()]
            for name, method in methods
            if not name.startswith("_")
            for signature in [inspect.signature(method)]
        }

    assert shape(kvstore.client.Store) == shape(kvstore.client.AsyncStore)
