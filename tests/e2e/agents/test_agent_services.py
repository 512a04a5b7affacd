"""The agent's ``/v1/services``, which it relays to the members."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from kvstore.agent.config_url import endpoints
from kvstore.agent.config_url.keeper import CopyKeeper
from kvstore.client import Client
from tests.e2e.agent import SECONDS, ConsulApi, agent_thread, finish, token_for
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, add_users

ADDRESS = b"127.0.0.1:9"


@pytest.fixture
def api(shared_cluster: Cluster, tmp_path: Path) -> Iterator[ConsulApi]:
    with agent_thread(tmp_path, shared_cluster.urls) as api:
        yield api


@pytest.mark.long
def test_responses_equal_a_members(api: ConsulApi, shared_cluster: Cluster, tmp_path: Path):
    member = ConsulApi(int(shared_cluster.urls[0].rpartition(":")[2]))
    message = {"X-Kvstore-Message": "größer".encode().decode("latin-1")}
    assert api.put("services/same/a?ttl=600s", ADDRESS, message).status in (200, 201)
    assert api.put("services/same/a?draining").status == 200
    for suffix in (
        *("", "/same", "/same/a", "/same/none", "/same?passing", "?format=prometheus"),
        *("?format=a-b", "/same?watch&revision=x", "/same?wait=50ms", "/a/b/c"),
    ):
        ours, theirs = api.get(f"services{suffix}"), member.get(f"services{suffix}")
        assert (ours.status, ours.body) == (theirs.status, theirs.body), suffix
    assert list((tmp_path / "host1/copies").iterdir()) == []
    path = "services/same?watch"
    assert finish(api.start("HEAD", path)).status == finish(member.start("HEAD", path)).status
    assert api.put("services/same/a?ttl=9s", ADDRESS, {"If-Match": "*"}).status == 400
    assert finish(api.start("POST", "services/same/a")).status == 405
    assert api.get("servicesame").status == 501
    finish(api.start("DELETE", "services/same/a"))
    assert member.get("services/same/a").status == 404


@pytest.mark.long
def test_polls_and_streams_get_changes(api: ConsulApi, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(endpoints, "SLICE_SECONDS", 0.05)
    revision = api.get("services/news").headers["X-Kvstore-Revision"]
    poll = api.start("GET", f"services/news?wait=60s&revision={revision}")
    assert api.get(f"services/news?wait=300ms&revision={revision}").status == 304
    api.put("services/news/a?ttl=600s", ADDRESS)
    assert [each["instance"] for each in finish(poll).json()["instances"]] == ["a"]
    position = {"Last-Event-ID": revision}
    with closing(api.start("GET", "services/news?watch", headers=position)) as stream:
        events = (json.loads(it[5:]) for it in stream.getresponse() if it.startswith(b"data:"))
        names = (each["instance"] for each in events if "instance" in each)
        assert next(names) == "a"
        api.put("services/news/b?ttl=600s", ADDRESS)
        assert "b" in names


def test_event_source_gets_a_position_with_and_without_members(
    new_cluster: ClusterMaker, tmp_path: Path
):
    cluster, accept = new_cluster(size=1), {"Accept": "text/event-stream"}
    with agent_thread(tmp_path, cluster.urls) as api:
        revision = api.put("services/web/a?ttl=600s", ADDRESS).headers["X-Kvstore-Revision"]
        position = f'event: position\nid: {revision}\ndata: {{"revision":{revision}}}\n\n'.encode()
        with closing(api.start("GET", "services/web?watch", headers=accept)) as stream:
            response = stream.getresponse()
            assert b"".join(response.readline() for _ in range(5)).endswith(position)
        assert api.get("kv/missing").headers["Cache-Control"] == "private, no-cache"
        cluster.members[0].kill()
        assert api.get("services/web?watch", accept).body.startswith(position + b"event: end\n")
        for path in ("services/web?watch&revision=1", "config?prefix=a/&format=json&watch"):
            assert api.get(path, accept).body.startswith(b"event: end\n")


@pytest.mark.long
def test_poll_without_a_position_gets_a_change_between_its_slices(
    api: ConsulApi, shared_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
):
    fetch = CopyKeeper.fetch

    async def fetch_and_write(*arguments: Any) -> Any:
        reply = await fetch(*arguments)
        with shared_cluster.client() as db:
            db.put(b"services/gap/a", ADDRESS)
        return reply

    monkeypatch.setattr(CopyKeeper, "fetch", fetch_and_write)
    instances = api.get("services/gap?wait=30s").json()["instances"]
    assert [each["instance"] for each in instances] == ["a"]


def test_caller_has_only_its_own_permissions(new_cluster: ClusterMaker, tmp_path: Path):
    cluster, file = new_cluster(size=1, flags=["--bcrypt-cost=4"]), tmp_path / "token"
    with cluster.client(SECONDS) as db:
        add_users(db)
    path = "services/shop/a?ttl=600s"
    with Client(cluster.urls, SECONDS, user="root", password="root-secret") as root:
        first, second = (token_for(root, name, write="services/shop/") for name in "ab")
        file.write_text(first)
        with agent_thread(tmp_path, cluster.urls, token_file=file) as api:
            assert api.put(path, ADDRESS).status == 201
            assert api.put(path, ADDRESS, {"Authorization": "Bearer wrong"}).status == 401
            assert api.put("services/mail/a?ttl=9s", ADDRESS).status == 403
            assert api.get("services/mail").status == api.get("services/mail?watch").status == 403
            root.token_revoke("a")
            assert api.put(path, ADDRESS).status == 401
            file.write_text(f"{second}\n")
            assert api.put(path, ADDRESS, {"Authorization": "Bearer "}).status == 200
