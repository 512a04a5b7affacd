"""A mirror follows a prefix, and keeps its contents while the cluster is unavailable."""

import asyncio
import json
import threading

import msgspec
import pytest

from kvstore.atomic_file import replace_file
from kvstore.client import Change, Item, KvError, UnreachableError, connect
from kvstore.client.recipes import mirror as mirror_module
from kvstore.client.recipes.mirror import MirrorFile
from kvstore.client.transport.json_codec import encode
from kvstore.types import KeyValue, RangeResponse, ResponseHeader
from tests.kvstore.client.mirror_changes import Seen

A = "http://a:1"


def item(key, value, revision):
    return Item(key, value, revision, revision, 1)


def page(revision, *items):
    kvs = [KeyValue(each.key_bytes, each.created, each.revision, 1, each.value) for each in items]
    return encode(RangeResponse(header=ResponseHeader(revision=revision), kvs=kvs))


def line(**result):
    return json.dumps({"result": {"header": {"revision": "9"}, **result}})


def events(revision, **values):
    """Build a response with events for one-letter keys. None means a deletion."""
    found = []
    for key, value in values.items():
        kv = KeyValue(key.encode(), revision, revision, 1, (value or "").encode())
        if value is None:
            kv = KeyValue(key.encode(), mod_revision=revision)
        found.append({"type": int(value is None), "kv": json.loads(encode(kv))})
    return line(events=found)


CREATED = line(created=True)
OLD = item(b"a", b"1", 5)


async def test_mirror_loads_all_keys_then_applies_changes(db, script, http_response, stream):
    script.on(A, http_response(page(7, OLD, item(b"b", b"1", 6))))
    script.on(A, stream(CREATED, events(8, a="2", b=None)), script.silence)
    seen = Seen()
    async with db.mirror("", on_change=seen) as mirror:
        assert await seen.wait(2) == [
            Change(b"a", 8, item(b"a", b"2", 8)),
            Change(b"b", 8, None),
        ]
        found = getattr(mirror, "_made", [mirror])[0]
        assert dict(found) == {"a": item(b"a", b"2", 8)}
        assert (found.revision, found.error, len(found)) == (8, None, 1)
    assert found["a"].text == "2", "it stays as it is"


async def test_changes_do_not_disturb_iteration(db, script, http_response, stream):
    script.on(A, http_response(page(7, OLD, item(b"b", b"1", 6))))
    have_begun = threading.Event()

    def changes():
        have_begun.wait(5)
        return stream(CREATED, events(8, a="2", b=None))

    script.on(A, changes, script.silence)
    seen = Seen()
    async with db.mirror("", on_change=seen) as mirror:
        found = getattr(mirror, "_made", [mirror])[0]
        loops = [iter(found), iter(found.items()), iter(found.values())]
        before = [next(each) for each in loops]
        have_begun.set()
        await seen.wait(2)
        assert [len(list(each)) for each in loops] == [1, 1, 1]
        assert before[1] == ("a", OLD)


async def test_compacted_changes_are_recovered_by_diffing(db, script, http_response, stream):
    script.on(A, http_response(page(7, OLD, item(b"b", b"1", 6), item(b"c", b"1", 6))))
    script.on(A, stream(CREATED, line(canceled=True, compact_revision="30")))
    script.on(A, http_response(page(40, OLD, item(b"c", b"2", 35))))
    script.on(A, stream(CREATED), script.silence)
    seen = Seen()
    async with db.mirror("", on_change=seen):
        assert await seen.wait(2) == [
            Change(b"b", 40, None),
            Change(b"c", 35, item(b"c", b"2", 35)),
        ]


async def test_mirror_starts_from_its_file_when_the_cluster_is_unreachable(
    db, script, http_response, stream, tmp_path
):
    file = tmp_path / "settings"
    with pytest.raises(UnreachableError):
        await db.mirror("", file=file).__aenter__()
    opened = threading.Event()

    def open_stream():
        opened.set()
        return stream(CREATED)

    script.on(A, http_response(page(7, OLD)))
    script.on(A, open_stream, script.silence)
    async with db.mirror("", file=file):
        assert file.stat().st_mode & 0o077 == 0, "settings may be secret"
        assert await asyncio.to_thread(opened.wait, 10)
    script.connections.clear()
    async with db.mirror("", file=file) as mirror:
        found = getattr(mirror, "_made", [mirror])[0]
        assert (dict(found), found.revision) == ({"a": OLD}, 7)
        assert isinstance(found.error, UnreachableError)
    with pytest.raises(UnreachableError):
        # The file holds a different range.
        await db.mirror("b", file=file).__aenter__()
    file.write_text("{")
    with pytest.raises(UnreachableError):
        await db.mirror("", file=file).__aenter__()


async def test_file_is_written_off_the_loop_and_is_current_after_the_block(
    db, script, http_response, stream, tmp_path, monkeypatch
):
    threads = set()

    def record(path, data):
        threads.add(threading.current_thread())
        replace_file(path, data)

    monkeypatch.setattr(mirror_module, "replace_file", record)
    script.on(A, http_response(page(7, OLD)))
    script.on(A, stream(CREATED, events(8, a="2"), events(9, a="3")), script.silence)
    seen, file = Seen(), tmp_path / "settings"
    async with db.mirror("", file=file, on_change=seen):
        await seen.wait(2)
    saved = msgspec.json.decode(file.read_bytes(), type=MirrorFile)
    assert (saved.revision, saved.items) == (9, [item(b"a", b"3", 9)])
    assert threading.current_thread() not in threads


def test_mirror_keeps_following_in_a_forked_child(script, http_response, stream):
    opened, changed = threading.Event(), threading.Event()

    def open_stream():
        opened.set()
        return stream(CREATED)

    script.on(A, http_response(page(7, OLD)))
    script.on(A, open_stream, script.silence)
    with connect(A) as db, db.mirror("", on_change=lambda change: changed.set()) as mirror:
        assert opened.wait(10)
        # The parent's background thread does not exist in the child.
        assert mirror._stop is not None
        mirror._stop()
        mirror._follower.close()
        script.on(A, http_response(page(8, item(b"a", b"2", 8))))
        script.on(A, stream(CREATED), script.silence)
        for handler in db.transport.fork_handlers:
            handler()
        assert changed.wait(10), "it follows before anything reads it"
        assert mirror["a"].text == "2"


@pytest.mark.parametrize(
    ("body", "status"),
    [
        ('{"code":7,"message":"etcdserver: permission denied"}', 403),
        ('{"code":3,"message":"etcdserver: user name is empty"}', 400),
    ],
)
async def test_file_is_not_used_when_access_is_denied(
    db, script, http_response, tmp_path, body, status
):
    file = tmp_path / "settings"
    file.write_bytes(msgspec.json.encode(MirrorFile(b"a", b"b", 7, [OLD])))
    script.on(A, http_response(body, status))
    with pytest.raises(KvError, match="etcdserver"):
        await db.mirror("a", file=file).__aenter__()


async def test_starting_from_the_file_logs_the_cause(db, tmp_path, caplog):
    file = tmp_path / "settings"
    file.write_bytes(msgspec.json.encode(MirrorFile(b"a", b"b", 7, [OLD])))
    async with db.mirror("a", file=file):
        first = caplog.records[0]
    assert (first.name, first.levelname) == ("kvstore.client", "WARNING")
    assert "stopped following the cluster: " in first.message
    assert "refused" in first.message
