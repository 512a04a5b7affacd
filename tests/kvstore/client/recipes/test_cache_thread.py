"""Feeds and mirrors keep following the store while the disk of their cache file hangs."""

import os
import threading
from queue import SimpleQueue

import pytest

from kvstore.client import Change
from kvstore.client.lowlevel import run
from kvstore.client.recipes import cache_thread
from kvstore.client.settings.config_cache import ConfigCache
from kvstore.client.settings.config_feed import BaseConfigFeed
from tests.e2e.processes import wait_for

pytest_plugins = ["kvstore.testing.fixtures"]

SECONDS = 60
VALUES = (b"1", b"2", b"3")


@pytest.fixture
def thawed(monkeypatch):
    """Block every sync until this event is set."""
    event = threading.Event()
    monkeypatch.setattr(os, "fsync", lambda _: event.wait())
    monkeypatch.setattr(cache_thread, "WRITE_SECONDS", 0.01)
    yield event
    event.set()


@pytest.mark.parametrize("read_hangs", [False, True])
def test_feed_applies_changes_and_saves_the_newest_later(
    kvstore_server, tmp_path, thawed, caplog, monkeypatch, read_hangs
):
    path, load = tmp_path / "cache", ConfigCache.load
    if read_hangs:
        monkeypatch.setattr(cache_thread, "READ_SECONDS", 0.01)
        monkeypatch.setattr(ConfigCache, "load", lambda _: thawed.wait())

    def is_saved():
        cached = load(ConfigCache(path, [b"shop/"]))
        return cached is not None and cached.view.layers == ({b"a": VALUES[-1]},)

    with kvstore_server.connect() as db:
        feed = BaseConfigFeed(db.transport, ["shop/"], cache=path)
        run(feed.open())
        run(feed.next())
        for value in VALUES:
            db.put("shop/a", value)
            view = run(feed.next(SECONDS))
            assert view is not None
            assert view.layers == ({b"a": value},)
            run(feed.applied(view))
        run(feed.close())
    assert caplog.text.count("has not responded") == 1
    thawed.set()
    wait_for("the newest values are saved", is_saved, SECONDS)


@pytest.mark.usefixtures("thawed")
def test_mirror_delivers_changes(kvstore_server, tmp_path):
    changes: SimpleQueue[Change] = SimpleQueue()
    with (
        kvstore_server.connect() as db,
        db.mirror("shop/", file=tmp_path / "cache", on_change=changes.put),
    ):
        for value in VALUES:
            assert db.put("shop/a", value) == changes.get(timeout=SECONDS).revision
