"""A watch never continues silently on a replaced or restored cluster."""

import json

import pytest

from kvstore.client import Change, Client, ClusterChangedError, Resynced
from tests.kvstore.client.mirror_changes import Seen
from tests.support.async_adapter import bare

A = "http://a:1"
B = "http://b:1"
KEY = {"key": "aw==", "mod_revision": "3", "version": "1"}


def message(cluster_id, revision, **fields):
    return {"header": {"cluster_id": str(cluster_id), "revision": str(revision)}, **fields}


def line(cluster_id, revision, **fields):
    return json.dumps({"result": message(cluster_id, revision, **fields)})


def read(cluster_id, revision, *kvs):
    return json.dumps(message(cluster_id, revision, kvs=kvs))


def event(cluster_id, revision):
    return line(cluster_id, revision, events=[{"kv": KEY | {"mod_revision": str(revision)}}])


async def test_plain_watch_raises_on_another_cluster_id_and_keeps_raising(db, script, stream):
    script.on(A, stream(line(1, 50, created=True)))
    script.on(B, stream(line(2, 90, created=True), event(2, 51)), script.silence)
    async with db.watch("k") as changes:
        for _ in range(2):
            with pytest.raises(ClusterChangedError, match="ID changed from 1 to 2"):
                await anext(changes)
        assert isinstance(changes.error, ClusterChangedError)


async def test_stored_position_beyond_the_confirmed_revision_raises(
    db, script, stream, http_response
):
    script.on(A, stream(line(1, 7, created=True)), script.silence)
    script.on(A, http_response(read(1, 7)))
    with pytest.raises(ClusterChangedError, match="revision dropped from 50 to 7"):
        await db.watch("k", after=50).__aenter__()
    assert "serializable" not in json.loads(script.requests[-1][2])


async def test_lagging_member_is_not_another_cluster(db, script, stream, http_response):
    script.on(A, stream(line(1, 7, created=True), event(1, 51)), script.silence)
    script.on(A, http_response(read(1, 50)))
    async with db.watch("k", after=50, cluster_id=1) as changes:
        assert (await anext(changes)).revision == 51


async def test_resync_continues_at_the_new_clusters_revision(db, script, stream, http_response):
    script.on(A, stream(line(2, 3, created=True)), script.silence)
    script.on(A, http_response(read(2, 3, KEY)))
    script.on(A, stream(line(2, 3, created=True), event(2, 4)), script.silence)
    statuses: list[Exception | None] = []
    options = {"after": 50, "cluster_id": 1, "resync": True, "on_status": statuses.append}
    async with db.watch("k", **options) as changes:
        resynced = await anext(changes)
        assert isinstance(resynced, Resynced)
        assert (resynced.revision, len(resynced.items), resynced.cluster_changed) == (3, 1, True)
        assert (changes.cluster_id, changes.position) == (2, 0)
        assert (await anext(changes)).revision == 4
    assert [type(status) for status in statuses] == [ClusterChangedError, type(None)]


async def test_mirror_reloads(db, script, stream, http_response, monkeypatch, caplog):
    monkeypatch.setattr("kvstore.client.watch.follower.RETRY_SECONDS", 0)
    script.on(A, http_response(read(1, 50, KEY)))
    script.on(A, stream(line(2, 3, created=True)), script.silence)
    script.on(A, http_response(read(2, 3)))
    script.on(A, stream(line(2, 3, created=True)), script.silence)
    seen = Seen()
    async with db.mirror("k", on_change=seen) as settings:
        assert await seen.wait(1) == [Change(b"k", 3, None)]
        assert (dict(bare(settings)), settings.revision) == ({}, 3)
    assert "stopped following the cluster: the cluster was replaced" in caplog.text


def test_low_level_watch_may_start_in_the_future_unless_it_resumes(script, stream, http_response):
    for _ in range(2):
        script.on(A, stream(line(1, 7, created=True)), script.silence)
    script.on(A, http_response(read(1, 7)))
    with Client([A]) as client:
        with client.watch("k", start_revision=51) as watch:
            assert (watch.cluster_id, watch.error) == (1, None)
        with pytest.raises(ClusterChangedError):
            client.watch("k", start_revision=51, cluster_id=1)
