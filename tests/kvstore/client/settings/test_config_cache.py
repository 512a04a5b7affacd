"""The cache file, and when a feed writes it and starts from it."""

import asyncio
import errno
import os
import stat
import threading
from pathlib import Path

import msgspec
import pytest

from kvstore import connect
from kvstore import types as t
from kvstore.client import Code, ErrorKind, KvError, UnreachableError
from kvstore.client.lowlevel import run
from kvstore.client.settings import brief_read, config_cache
from kvstore.client.settings.config_cache import ConfigCache
from kvstore.client.settings.config_feed import BaseConfigFeed, ConfigFeed, ConfigView
from tests.kvstore.client.virtual import serve, serve_all, store
from tests.kvstore.member.rpc.rollouts.support import (
    planned,
    start,
    status,
    target_all,
    update,
    upgraded,
)
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario

PREFIXES = [b"shop/"]
VIEW = ConfigView(7, ({b"pin": b"\xff1"},), "", (), frozenset({b"shop/pin"}), (b"\xff1",), 0xAB)
GOLDEN = (
    b'{"format":1,"crc32":1364978787,"content":{"cluster_id":"ab","revision":7,'
    b'"saved_at":"2026-01-02T03:04:05Z","layers":[{"prefix":"c2hvcC8=","items":[["cGlu","/zE="]]}],'
    b'"secrets":["c2hvcC9waW4="]}}\n'
)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "shop.cache"


@pytest.fixture
def inline_threads(monkeypatch):
    """Write the file on the event loop, because virtual time does not wait for threads."""

    async def to_thread(function):
        function()

    monkeypatch.setattr(asyncio, "to_thread", to_thread)


def version(revision: int) -> ConfigView:
    return ConfigView(revision, ({b"a": b"%d" % revision},))


def stored(path: Path) -> ConfigView:
    cached = ConfigCache(path, PREFIXES).load()
    assert cached is not None
    return cached.view


def test_golden_file_and_saved_file_hold_the_same_view(path):
    path.write_bytes(GOLDEN)
    assert stored(path) == msgspec.structs.replace(VIEW, is_cached=True)
    new = path.parent / "missing" / "new"
    ConfigCache(new, PREFIXES).save(VIEW, 7)
    assert stored(new) == stored(path)
    assert list(new.parent.iterdir()) == [new]


def test_file_is_private_even_if_the_old_one_was_not(path):
    path.touch(0o644)
    ConfigCache(path, PREFIXES).save(VIEW, 7)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


@pytest.mark.parametrize(
    ("data", "prefixes", "reason"),
    [
        (b"", PREFIXES, "it is corrupt"),
        (GOLDEN[:-9], PREFIXES, "it is corrupt"),
        (GOLDEN.replace(b"/zE=", b"/zI="), PREFIXES, "the checksum does not match"),
        (GOLDEN.replace(b'"format":1', b'"format":2'), PREFIXES, "it has format 2"),
        (GOLDEN, [b"base/", b"shop/"], "it is for other prefixes: 'shop/'"),
        (GOLDEN + b" ", PREFIXES, "it exceeds"),
    ],
)
def test_unusable_file_is_reported_and_ignored(path, caplog, monkeypatch, data, prefixes, reason):
    monkeypatch.setattr(config_cache, "FILE_BYTES_MAX", len(GOLDEN))
    path.write_bytes(data)
    assert ConfigCache(path, prefixes).load() is None
    assert reason in caplog.text


def test_pipe_is_neither_read_nor_replaced(path, caplog):
    os.mkfifo(path)
    cache = ConfigCache(path, PREFIXES)
    assert cache.load() is None
    cache.save(VIEW, 7)
    assert path.is_fifo()
    assert caplog.text.count("not a regular file") == 2


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EROFS])
def test_failed_write_keeps_the_old_file_and_is_retried(path, caplog, monkeypatch, code):
    def fail(_):
        raise OSError(code, os.strerror(code))

    cache = ConfigCache(path, PREFIXES)
    cache.save(version(1), 1)
    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", fail)
        cache.save(version(2), 2)
        cache.save(version(2), 2)
    assert caplog.text.count(os.strerror(code)) == 1
    assert (stored(path).revision, list(path.parent.iterdir())) == (1, [path])
    cache.save(version(2), 2)
    assert stored(path).revision == 2


def test_slow_worker_keeps_newer_values_but_a_restore_replaces_them(path):
    ConfigCache(path, PREFIXES).save(version(6), 6)
    ConfigCache(path, PREFIXES).save(version(5), 6)
    assert stored(path).revision == 6
    ConfigCache(path, PREFIXES).save(version(2), 3)
    assert stored(path).revision == 2


def opened(path: Path, monkeypatch, invoke) -> ConfigView | None:
    """Return the first view of a feed whose requests all go to a function."""
    path.write_bytes(GOLDEN)
    transport = connect("http://127.0.0.1:1", config="").transport
    monkeypatch.setattr(transport, "invoke", invoke)
    feed = BaseConfigFeed(transport, PREFIXES, cache=path)
    try:
        run(feed.open())
        assert feed.error is not None
        return run(feed.next(0))
    finally:
        run(feed.close())


@pytest.mark.parametrize(
    "error",
    [
        ErrorKind.PERMISSION_DENIED.error(),
        ErrorKind.AUTH_FAILED.error(),
        ErrorKind.USER_EMPTY.error(),
        ErrorKind.INVALID_AUTH_TOKEN.error(),
        ErrorKind.NO_PASSWORD_USER.error(),
        UnreachableError(Code.UNAVAILABLE, "https://a: TLS error: tlsv1 alert unknown ca"),
        UnreachableError(Code.UNAVAILABLE, "https://a: TLS error: sslv3 alert certificate revoked"),
    ],
)
def test_denied_access_never_falls_back(path, monkeypatch, error):
    async def deny(*_, **__):
        raise error

    monkeypatch.setattr(brief_read, "START_SLACK_SECONDS", 60)
    with pytest.raises(KvError) as caught:
        opened(path, monkeypatch, deny)
    assert caught.value is error


def test_request_that_ignores_its_timeout_does_not_block_the_start(path, monkeypatch):
    released = threading.Event()

    async def hang(*_, **__):
        released.wait()
        raise ErrorKind.TIMEOUT.error()

    monkeypatch.setattr(brief_read, "START_SECONDS", 0)
    try:
        assert opened(path, monkeypatch, hang) == stored(path)
    finally:
        released.set()


@pytest.mark.usefixtures("inline_threads")
def test_candidates_are_cached_only_after_the_commit(path):
    async def work(cluster: Cluster) -> None:
        host = await upgraded(cluster)
        await serve(host)
        async with store(host) as db:
            await db.put("shop/a", "stable")
            async with ConfigFeed(db.transport, PREFIXES, instance="a", cache=path) as feed:
                first = await anext(feed)
                assert not path.exists()  # virtual time
                await feed.applied(first)
                await start(host, planned(host, {b"shop/a": b"candidate"}))
                await asyncio.sleep(0.2)
                await target_all(host)
                await feed.applied(await anext(feed))
                await asyncio.sleep(15)
                assert stored(path).layers == ({b"a": b"stable"},)
                await update(host, t.RolloutAction.COMMIT)
                await asyncio.sleep(0.2)
                assert stored(path).layers == ({b"a": b"candidate"},)

                await db.put("shop/a", "bad")
                await feed.rejected(await anext(feed), "no")
                await asyncio.sleep(15)
                assert stored(path).layers == ({b"a": b"candidate"},)

    run_scenario(work, 1, size=1)


@pytest.mark.usefixtures("inline_threads")
def test_feed_starts_without_a_leader_and_catches_up(path):
    async def work(cluster: Cluster) -> None:
        await upgraded(cluster)
        survivor, *others = await serve_all(cluster)
        async with store(survivor) as db:
            await db.put("shop/a", "1")
            async with ConfigFeed(db.transport, PREFIXES, cache=path) as feed:
                await feed.applied(await anext(feed))
            for host in others:
                host.kill()
            async with ConfigFeed(db.transport, PREFIXES, instance="a", cache=path) as feed:
                cached = await anext(feed)
                assert (cached.is_cached, cached.layers) == (True, ({b"a": b"1"},))
                assert feed.error is not None
                await feed.applied(cached)

                await cluster.start()
                current = await anext(feed)
                assert (current.is_cached, current.layers) == (False, cached.layers)
                await asyncio.sleep(10)
                assert [each.revision for each in (await status(survivor)).instances] == [0]
                await feed.applied(current)
                await asyncio.sleep(10)
                (report,) = (await status(survivor)).instances
                assert report.revision >= current.revision

    run_scenario(work, 1, size=3)


def test_values_of_another_cluster_do_not_replace_rejected_ones(path, caplog):
    path.write_bytes(GOLDEN)
    feed = BaseConfigFeed(connect(config="").transport, PREFIXES, cache=path)
    assert feed.fall_back(ConfigView(9, ({},), cluster_id=0xAB)) == stored(path)
    assert feed.fall_back(ConfigView(9, ({},), cluster_id=0xCD)) is None
    assert "from another cluster" in caplog.text


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
@pytest.mark.parametrize(
    ("folder_owner", "prefixes", "owner"), [(33, PREFIXES, 33), (0, PREFIXES, 0), (33, [b"x/"], 0)]
)
def test_root_leaves_a_services_cache_to_its_user(path, folder_owner, prefixes, owner):
    ConfigCache(path, PREFIXES).save(version(1), 1)
    os.chown(path, 33, 33)
    os.chown(path.parent, folder_owner, -1)
    ConfigCache(path, prefixes).save(version(2), 2)
    assert b'"revision":2' in path.read_bytes()
    assert path.stat().st_uid == owner
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
