"""Policies on real processes, against etcdctl, gRPC metadata and slow values."""

import json
import os
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Final
from urllib.request import Request, urlopen

import grpc
import pytest

from kvstore import types as t
from kvstore.client import KvError, attributed
from kvstore.member.api.grpc.encode import encode
from tests.e2e.cluster import Cluster

ETCDCTL: Final = shutil.which("etcdctl")
INTEGERS: Final = json.dumps({"additionalProperties": {"type": "integer"}})

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def etcdctl(url: str, *arguments: str, text: str = "") -> subprocess.CompletedProcess[str]:
    assert ETCDCTL is not None
    environ = {**os.environ, "ETCDCTL_API": "3", "ETCDCTL_ENDPOINTS": url}
    command = [ETCDCTL, *arguments]
    return subprocess.run(command, env=environ, input=text, capture_output=True, text=True)


@pytest.mark.skipif(ETCDCTL is None, reason="etcdctl is not installed")
def test_etcdctl_cannot_store_a_violating_value_on_any_member(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.policy_set(t.Policy(b"shop/", INTEGERS))
    for url in cluster.urls:
        for result in (
            etcdctl(url, "put", "shop/port", "many"),
            etcdctl(url, "txn", text="\nput shop/port many\n\n\n"),
        ):
            assert result.returncode != 0
            assert 'policy violation: shop/port: "many" is not an integer' in result.stderr
        assert etcdctl(url, "put", "shop/port", "80").returncode == 0
        assert etcdctl(url, "lock", "shop/deploy", "true").returncode == 0


@pytest.mark.skipif(ETCDCTL is None, reason="etcdctl is not installed")
def test_etcdctl_cannot_win_a_race_with_a_policy_change(cluster: Cluster) -> None:
    is_done = threading.Event()

    def write(url: str) -> set[bool]:
        outcomes = set()
        while not is_done.is_set():
            outcomes.add(etcdctl(url, "put", "shop/port", "many").returncode == 0)
        return outcomes

    protected: list[range] = []
    with cluster.client() as client, ThreadPoolExecutor() as threads:
        writers = [threads.submit(write, url) for url in cluster.urls * 2]
        try:
            for _ in range(15):
                began = client.policy_set(t.Policy(b"shop/", INTEGERS), force=True).header
                etcdctl(cluster.urls[0], "get", "shop/port")
                ended = client.policy_delete("shop/").header
                etcdctl(cluster.urls[0], "get", "shop/port")
                assert began is not None
                assert ended is not None
                protected.append(range(began.revision + 1, ended.revision + 1))
        finally:
            is_done.set()
    assert set().union(*(writer.result() for writer in writers)) == {True, False}
    # Only invalid values were sent, so no revision may fall between a set and its deletion.
    assert not any(protected)


def test_message_arrives_as_grpc_metadata_and_as_a_header(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.policy_set(t.Policy(b"shop/", require_message=True))
        with grpc.insecure_channel(cluster.urls[0].removeprefix("http://")) as channel:
            put = channel.unary_unary("/etcdserverpb.KV/Put")
            request = bytes(encode(t.PutRequest(b"shop/port", b"1")))
            put(request, metadata=[("x-kvstore-message", "gr%C3%BCn"), ("x-kvstore-commit", "abc")])
            with pytest.raises(grpc.RpcError, match="a message is required"):
                put(request)
            with pytest.raises(grpc.RpcError, match="not UTF-8"):
                put(request, metadata=[("x-kvstore-message", "%ff")])
        for message in ("first", "second"):
            with attributed(message):
                client.put("shop/port", "2")
        versions = client.history("shop/port").versions
    assert [(v.message, v.commit) for v in versions] == [
        ("grün", "abc"),
        ("first", ""),
        ("second", ""),
    ]


def test_slow_values_time_out_while_other_writes_succeed(new_cluster) -> None:
    schema = json.dumps({"additionalProperties": {"pattern": "^(a|aa)+$"}})
    with new_cluster(size=1).client(30) as client, ThreadPoolExecutor() as threads:
        client.policy_set(t.Policy(b"shop/", schema))
        slow = threads.submit(client.put, "shop/slow", "a" * 80 + "!")
        while not slow.done():
            client.put("shop/quick", "aaa")
        with pytest.raises(KvError, match=r"validation took more than 2 s|timed out"):
            slow.result()
        assert not client.get("shop/slow").kvs


def test_rest_patch_changes_one_rule(shared_cluster: Cluster) -> None:
    with shared_cluster.client() as client:
        client.policy_set(t.Policy(prefix=b"patched/", keep_versions=5, secret=True))
        url = f"{shared_cluster.urls[0]}/v1/policies/patched/"
        with urlopen(Request(url, b'{"secret": false}', method="PATCH")) as response:
            assert [loss["rule"] for loss in json.load(response)["losses"]] == ["secret"]
            assert "PATCH" in response.headers["Access-Control-Allow-Methods"]
        deleted = client.policy_delete("patched/").previous
    assert deleted == t.Policy(prefix=b"patched/", keep_versions=5)


def test_browsers_may_send_a_message_to_both_http_apis(shared_cluster: Cluster) -> None:
    for path in ("/v1/kv/key", "/v3/kv/put"):
        headers = {"Access-Control-Request-Headers": "x-kvstore-message"}
        with urlopen(
            Request(shared_cluster.urls[0] + path, None, headers, method="OPTIONS")
        ) as sent:
            assert "x-kvstore-message" in sent.headers["Access-Control-Allow-Headers"]


def test_only_an_emergency_passes_a_required_rollout_over_grpc(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.policy_set(t.Policy(b"billing/", require_rollout=True))
        with grpc.insecure_channel(cluster.urls[0].removeprefix("http://")) as channel:
            put = channel.unary_unary("/etcdserverpb.KV/Put")
            request = bytes(encode(t.PutRequest(b"billing/rps", b"1")))
            message = ("x-kvstore-message", "outage")
            with pytest.raises(grpc.RpcError, match="a rollout is required"):
                put(request, metadata=[message])
            put(request, metadata=[message, ("x-kvstore-emergency", "true")])
        with attributed("again", emergency=True):
            client.put("billing/rps", "2")
        versions = client.history("billing/rps").versions
    assert [each.message for each in versions] == ["[emergency] outage", "[emergency] again"]
