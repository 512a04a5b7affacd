"""The store cache: saving, restoring and staleness."""

import asyncio
import os
import threading
import time
from pathlib import Path

import pytest

from kvstore.client import op
from kvstore.client.recipes import cache_thread
from kvstore.errors import Code, KvError
from kvstore.gateway.discovery import store_cache
from kvstore.gateway.discovery.store_cache import (
    SILENCE_SECONDS,
    CacheFile,
    PrefixCache,
    PrefixCopy,
    confirm,
)
from kvstore.testing import MemoryServer
from tests.support.waiting import until


def test_saved_state_has_the_last_valid_version_of_a_document() -> None:
    key = b"gateway/routes/a"
    with MemoryServer() as server:
        db = server.aconnect()
        valid = {key: b"right"}
        cache = PrefixCache(db, "gateway/routes/", lambda *_: None, valid)
        cache.restore(PrefixCopy(7, {"gateway/routes/a": b"wrong", "gateway/routes/b": b"b"}), 1.0)
        assert cache.copy().items == {"gateway/routes/a": b"right", "gateway/routes/b": b"b"}


async def test_restored_state_is_as_old_as_its_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("kvstore.gateway.discovery.store_cache.SAVE_SECONDS", 0.01)
    file = tmp_path / "copy"
    seen: dict[bytes, bytes | None] = {}
    with MemoryServer() as server:
        async with server.aconnect() as db:
            await db.put("services/web/1", "10.0.0.7:80")
            cache = PrefixCache(db, "services/", lambda changes, *_: seen.update(changes))
            tasks = [asyncio.create_task(cache.follow())]
            await cache.known.wait()
            tasks.append(asyncio.create_task(CacheFile(file, [cache]).run()))
            while not file.exists():  # noqa: ASYNC110 - there is no event to wait for
                await asyncio.sleep(0.01)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        gone = server.aconnect()
    an_hour_ago = time.time_ns() / 1e9 - 3600
    os.utime(file, (an_hour_ago, an_hour_ago))

    seen.clear()
    again = PrefixCache(gone, "services/", lambda changes, *_: seen.update(changes))
    assert not again.known.is_set()
    CacheFile(file, [again]).restore()
    assert seen == {b"services/web/1": b"10.0.0.7:80"}
    assert 3600 <= again.age < 3700
    assert again.known.is_set()
    following = asyncio.create_task(again.follow())
    await again.begun.wait()
    following.cancel()
    assert "stopped following services/; serving the state from 36" in caplog.text


async def test_age_counts_from_the_last_store_response(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = [1_000.0]
    monkeypatch.setattr(store_cache, "wall_clock", lambda: now[0])
    monkeypatch.setattr(store_cache, "PROBE_SECONDS", 0.0)
    with MemoryServer() as server:
        async with server.aconnect() as db:
            cache = PrefixCache(db, "services/", lambda *_: None)
            assert (cache.age, cache.is_current) == (0, False)
            following = asyncio.create_task(cache.follow())
            await cache.known.wait()
            # An idle watch does not confirm that the store is alive.
            now[0] += SILENCE_SECONDS
            assert (cache.age, cache.is_current) == (SILENCE_SECONDS, False)
            probing = asyncio.create_task(confirm(db, [cache]))
            while not cache.is_current:  # noqa: ASYNC110 - there is no event to wait for
                await asyncio.sleep(0)
            assert cache.age == 0
            for task in (following, probing):
                task.cancel()


async def test_cache_recovers_without_a_change_in_the_store() -> None:
    with MemoryServer() as server:
        async with server.aconnect() as db:
            cache = PrefixCache(db, "services/", lambda *_: None)
            following = asyncio.create_task(cache.follow())
            await cache.known.wait()
            # Simulate an outage just before the watch is opened.
            cache._status.report(KvError(Code.UNAVAILABLE, "gone"))
            cache.confirm(time.time_ns() / 1e9 + 10)
            assert cache.age > 0
            while not cache.is_current:  # noqa: ASYNC110 - there is no event to wait for
                await asyncio.sleep(0)
            following.cancel()


@pytest.mark.parametrize("writes", [1, 5], ids=["lower revision", "higher revision"])
async def test_state_is_reloaded_from_a_cluster_that_was_restored_during_an_outage(
    writes: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "kvstore.gateway")
    monkeypatch.setattr("kvstore.client.watch.follower.RETRY_SECONDS", 0.01)
    with MemoryServer() as restored:
        async with restored.aconnect() as db:
            await db.put("services/web/new", "b:1")
            for _ in range(writes - 1):
                await db.put("filler", "")
            with MemoryServer() as lost:
                old = lost.aconnect()
                cache = PrefixCache(old, "services/", lambda *_: None)
                following = asyncio.create_task(cache.follow())
                await cache.known.wait()
                revision = max([await old.put("services/web/old", "a:1") for _ in range(3)])
                await until(lambda: cache.revision == revision)
                assert cache.why_stale == ""
                old.transport.timeout_seconds = 0.05
            await until(lambda: cache.error)
            assert cache.why_stale == str(cache.error)
            assert cache.copy().items == {"services/web/old": b"a:1"}
            old.transport.timeout_seconds = 10
            monkeypatch.setattr(old.transport, "_server", restored)
            await until(lambda: cache.is_current)
            following.cancel()
    assert cache.copy() == PrefixCopy(writes + 1, {"services/web/new": b"b:1"})
    assert caplog.text.count("stopped following services/") == 1
    assert caplog.text.count("resumed following services/") == 1


async def test_revisions_are_applied_together_unless_a_key_repeats() -> None:
    applied: list[tuple[dict[bytes, bytes | None], int]] = []
    with MemoryServer() as server:
        async with server.aconnect() as db:
            await db.txn(then=[op.put("r/a", "1"), op.put("r/b", "1")])
            await db.put("r/c", "1")
            await db.txn(then=[op.put("r/d", "1"), op.delete("r/a")])
            async with db.watch("r/", after=1) as watch:
                changes = [await anext(watch) for _ in range(5)]
        cache = PrefixCache(db, "r/", lambda new, revision, _: applied.append(({**new}, revision)))
    cache._on_update(changes)
    assert applied == [
        ({b"r/a": b"1", b"r/b": b"1", b"r/c": b"1"}, 3),
        ({b"r/d": b"1", b"r/a": None}, 4),
    ]


async def test_change_that_cannot_be_applied_is_followed_by_a_reload(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(store_cache, "RETRY_SECONDS", 0.0)

    def fail_on_events(_changes: object, _revision: int, is_event: bool) -> None:
        if is_event:
            raise RuntimeError("a bug")

    with MemoryServer() as server:
        async with server.aconnect() as db:
            cache = PrefixCache(db, "services/", fail_on_events)
            following = asyncio.create_task(cache.follow())
            await cache.known.wait()
            await db.txn(then=[op.put("services/a", "1"), op.put("services/b", "2")])
            await until(lambda: len(cache.copy().items) == 2 and cache.is_current)
            following.cancel()
    assert caplog.text.count("failed to apply changes under services/") == 1


@pytest.mark.parametrize(("owner", "call"), [(Path, "read_bytes"), (os, "utime"), (os, "fsync")])
async def test_hung_disk_blocks_neither_restoring_nor_saving(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    owner: object,
    call: str,
) -> None:
    path, thawed, original = tmp_path / "copy", threading.Event(), getattr(owner, call)

    def hang(*arguments: object) -> object:
        assert thawed.wait(60), "the gateway waited for the disk"
        return original(*arguments)

    monkeypatch.setattr(PrefixCache, "is_current", True)
    with MemoryServer() as server:
        cache = PrefixCache(server.aconnect(), "services/", lambda *_: None)
    cache.restore(PrefixCopy(1, {}), 1.0)
    file = CacheFile(path, [cache])
    await file.save()
    await until(path.exists)
    caplog.clear()

    monkeypatch.setattr(owner, call, hang)
    monkeypatch.setattr(cache_thread, "WRITE_SECONDS", 0.01)
    monkeypatch.setattr(cache_thread, "READ_SECONDS", 0.01)
    file.restore()
    await file.save()  # Nothing has changed, so this only sets the file's time.
    for revision in (2, 3):
        cache.restore(PrefixCopy(revision, {"services/web/1": b"web:%d" % revision}), 1.0)
        await file.save()
    assert "has not responded" in caplog.text
    thawed.set()
    await until(lambda: b"web:3" in path.read_bytes())
