"""Tests that run the unmodified etcd3gw client against a follower."""

import base64
import threading

import etcd3gw
import pytest
import requests
from etcd3gw.exceptions import Etcd3Exception, WatchTimedOut

from kvstore.member.api.json.streams import BUFFERED_BYTES_MAX, EVENTS_PER_SLICE
from tests.e2e.cluster import Cluster
from tests.e2e.processes import Member, wait_for

LEASE_SECONDS = 30
SHORT_LEASE_SECONDS = 2
EXPIRY_SECONDS = 8.0
SECONDS = 10.0


@pytest.fixture
def member(shared_cluster: Cluster) -> Member:
    return shared_cluster.followers()[0]


@pytest.fixture
def client(member: Member):
    # Without a path, the client detects the API version from /version.
    client = etcd3gw.client(host="127.0.0.1", port=member.node.client_port, timeout=SECONDS)
    yield client
    client.session.close()


@pytest.fixture
def prefix(member: Member) -> str:
    return f"gw/{member.name}/"


def test_put_get_delete(client, prefix: str) -> None:
    key = prefix + "key"
    assert client.get(key) == []
    assert client.create(key, "first")
    assert not client.create(key, "again")
    assert client.put(key, b"\x00\xffbytes")
    ((value, meta),) = client.get(key, metadata=True)
    assert (value, meta["key"], meta["version"]) == (b"\x00\xffbytes", key.encode(), "2")
    assert client.replace(key, b"\x00\xffbytes", "new")
    assert not client.replace(key, "old", "newer")
    assert client.get(key) == [b"new"]
    assert client.delete(key)
    assert not client.delete(key)
    assert client.get(key) == []


def test_prefix(client, prefix: str) -> None:
    for number in range(5):
        client.put(f"{prefix}p/{number}", f"v{number}")
    client.put(prefix + "q", "other")
    items = client.get_prefix(prefix + "p/", sort_order="descend", sort_target="key")
    assert [(value, meta["key"]) for value, meta in items] == [
        (b"v%d" % number, f"{prefix}p/{number}".encode()) for number in (4, 3, 2, 1, 0)
    ]
    assert (prefix + "q").encode() in {meta["key"] for _, meta in client.get_all()}
    assert client.delete_prefix(prefix + "p/")
    assert client.get_prefix(prefix + "p/") == []


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def test_transaction(client, prefix: str) -> None:
    one, two = b64(prefix + "one"), b64(prefix + "two")
    client.put(prefix + "one", "1")
    both = [
        {"request_put": {"key": one, "value": b64("2")}},
        {"request_put": {"key": two, "value": b64("2")}},
    ]
    txn = {
        "compare": [{"key": one, "result": "EQUAL", "target": "VALUE", "value": b64("1")}],
        "success": both,
        "failure": [{"request_range": {"key": one}}],
    }
    assert client.transaction(txn)["succeeded"] is True
    assert client.get(prefix + "one") == client.get(prefix + "two") == [b"2"]
    rejected = client.transaction(txn)
    assert "succeeded" not in rejected
    assert rejected["responses"][0]["response_range"]["kvs"][0]["value"] == b64("2")


def test_lease(client, prefix: str) -> None:
    lease = client.lease(LEASE_SECONDS)
    assert client.put(prefix + "leased", "x", lease=lease)
    assert lease.keys() == [(prefix + "leased").encode()]
    assert 0 < lease.ttl() <= LEASE_SECONDS
    assert lease.refresh() == LEASE_SECONDS
    assert lease.revoke()
    assert client.get(prefix + "leased") == []
    assert lease.ttl() == -1
    assert lease.refresh() == -1

    short = client.lease(SHORT_LEASE_SECONDS)
    client.put(prefix + "short", "x", lease=short)
    assert client.get(prefix + "short") == [b"x"]
    wait_for("the lease to expire", lambda: not client.get(prefix + "short"), EXPIRY_SECONDS)
    assert short.ttl() == -1


def test_watch(client, prefix: str) -> None:
    events, cancel = client.watch_prefix(prefix + "w/")
    try:
        client.put(prefix + "w/1", "one")
        client.put(prefix + "w/2", "two")
        client.delete(prefix + "w/1")
        seen = [next(events) for _ in range(3)]
    finally:
        cancel()
    assert [
        (event.get("type", "PUT"), event["kv"]["key"], event["kv"].get("value")) for event in seen
    ] == [
        ("PUT", f"{prefix}w/1".encode(), b"one"),
        ("PUT", f"{prefix}w/2".encode(), b"two"),
        ("DELETE", f"{prefix}w/1".encode(), None),
    ]

    timer = threading.Timer(0.2, client.put, (prefix + "w/3", "three"))
    timer.start()
    following = int(seen[-1]["kv"]["mod_revision"]) + 1
    event = client.watch_once(prefix + "w/3", timeout=SECONDS, start_revision=following)
    timer.join()
    assert event["kv"]["value"] == b"three"


@pytest.mark.parametrize(
    "value_bytes", [1, BUFFERED_BYTES_MAX // EVENTS_PER_SLICE], ids=["buffered", "in parts"]
)
def test_watch_survives_a_large_revision(client, prefix: str, value_bytes: int) -> None:
    prefix += f"large/{value_bytes}/"
    keys = [f"{prefix}{number:03}" for number in range(EVENTS_PER_SLICE + 1)]
    value = b64("v" * value_bytes)
    for start in range(0, len(keys), 100):
        puts = [{"request_put": {"key": b64(key), "value": value}} for key in keys[start:][:100]]
        client.transaction({"success": puts})
    events, cancel = client.watch_prefix(prefix, prev_kv=True)
    seen: list[dict] = []
    threading.Thread(target=seen.extend, args=[events], daemon=True).start()
    try:
        client.delete_prefix(prefix)
        client.put(prefix + "after", "1")
        wait_for("every event", lambda: len(seen) > len(keys), SECONDS)
    finally:
        cancel()
    assert [event["kv"]["key"].decode() for event in seen] == [*keys, prefix + "after"]
    assert {event["prev_kv"]["value"] for event in seen[:-1]} == {value}


def test_lock(client, member: Member) -> None:
    # Lock keys are outside the prefix, so each node uses its own lock name.
    first = client.lock(member.name, ttl=LEASE_SECONDS)
    second = client.lock(member.name, ttl=LEASE_SECONDS)
    assert first.acquire()
    assert first.is_acquired()
    assert not second.acquire()
    assert not second.is_acquired()
    assert first.refresh() == LEASE_SECONDS
    assert first.release()
    assert second.acquire()
    assert not first.release()
    assert second.release()


def test_watch_timeout(client, prefix: str) -> None:
    with pytest.raises(WatchTimedOut):
        client.watch_once(prefix + "silent", timeout=0.3)
    with pytest.raises(WatchTimedOut):
        client.watch_prefix_once(prefix + "silent/", timeout=0.3)
    client.put(prefix + "old", "1")
    revision = int(client.get(prefix + "old", metadata=True)[0][1]["mod_revision"])
    event = client.watch_once(prefix + "old", timeout=SECONDS, start_revision=revision)
    assert event["kv"]["value"] == b"1"
    client.put(prefix + "old", "2")
    client.delete(prefix + "old")
    options = {"start_revision": revision, "filters": ["NOPUT"], "prev_kv": True}
    event = client.watch_once(prefix + "old", timeout=SECONDS, **options)
    assert (event["type"], event["prev_kv"]["value"]) == ("DELETE", b64("2"))


def test_lock_expires_with_lease(client, member: Member) -> None:
    name = member.name + "-short"
    first = client.lock(name, ttl=SHORT_LEASE_SECONDS)
    second = client.lock(name, ttl=LEASE_SECONDS)
    assert first.acquire()
    assert not second.acquire()
    wait_for("the lock to be free", lambda: second.acquire(), EXPIRY_SECONDS)
    assert not first.is_acquired()
    assert first.refresh() == -1
    assert second.release()


def test_lock_service_through_raw_requests(client, prefix: str) -> None:
    """The client has no method for this service, so use its connection and error handling."""

    def take(**arguments: object) -> dict:
        return client.post(client.get_url("/lock/lock"), json={"name": name, **arguments})

    name = b64(prefix + "lock")
    held = take()
    lease = client.lease(LEASE_SECONDS)
    waiting: list[dict] = []
    other = etcd3gw.client(host="127.0.0.1", port=client.port, timeout=SECONDS)
    waiter = threading.Thread(
        target=lambda: waiting.append(
            other.post(other.get_url("/lock/lock"), json={"name": name, "lease": lease.id})
        )
    )
    waiter.start()
    wait_for(
        "a second caller to wait", lambda: len(client.get_prefix(prefix + "lock/")) == 2, SECONDS
    )
    assert not waiting
    client.post(client.get_url("/lock/unlock"), json={"key": held["key"]})
    waiter.join()
    other.session.close()
    assert waiting[0]["key"] == b64(f"{prefix}lock/{int(lease.id):x}")
    assert take(lease=lease.id)["key"] == waiting[0]["key"]
    with pytest.raises(requests.exceptions.ReadTimeout):
        # After the client disconnects, the server deletes its key.
        client.session.post(client.get_url("/lock/lock"), json={"name": name}, timeout=0.5)
    wait_for(
        "the key to be deleted", lambda: len(client.get_prefix(prefix + "lock/")) == 1, SECONDS
    )
    assert lease.revoke()
    assert client.get_prefix(prefix + "lock/") == []


def test_users_and_permissions(new_cluster) -> None:
    """The client has no login support, so the token is set as a session header."""
    port = new_cluster(size=1, flags=["--bcrypt-cost=4"]).members[0].node.client_port

    def connect(name: str = "", password: str = ""):
        client = etcd3gw.client(host="127.0.0.1", port=port, timeout=SECONDS)
        if name:
            login = {"name": name, "password": password}
            token = client.post(client.get_url("/auth/authenticate"), json=login)["token"]
            client.session.headers["Authorization"] = token
        return client

    anonymous = connect()

    def auth_call(path: str, **body: object) -> None:
        anonymous.post(anonymous.get_url("/auth/" + path), json=body)

    mine = {"key": b64("mine/"), "range_end": b64("mine0"), "permType": "READWRITE"}
    auth_call("user/add", name="root", password="r")
    auth_call("role/add", name="root")
    auth_call("user/grant", user="root", role="root")
    auth_call("user/add", name="ann", password="a")
    auth_call("role/add", name="mine")
    auth_call("role/grant", name="mine", perm=mine)
    auth_call("user/grant", user="ann", role="mine")
    auth_call("enable")
    root, ann = connect("root", "r"), connect("ann", "a")
    with pytest.raises(Etcd3Exception):
        connect("ann", "wrong")
    with pytest.raises(Etcd3Exception):
        anonymous.put("mine/key", "x")
    assert ann.put("mine/key", "x")
    assert ann.get("mine/key") == root.get("mine/key") == [b"x"]
    with pytest.raises(Etcd3Exception):
        ann.put("other", "x")
    assert root.put("other", "x")
    lease = ann.lease(LEASE_SECONDS)
    held = {"name": b64("mine/lock"), "lease": lease.id}
    assert ann.post(ann.get_url("/lock/lock"), json=held)["key"]
    with pytest.raises(Etcd3Exception):
        ann.post(ann.get_url("/lock/lock"), json={"name": b64("other")})
    events, cancel = ann.watch_prefix("mine/")
    root.put("mine/key", "y")
    assert next(events)["kv"]["value"] == b"y"
    cancel()
    for client in (anonymous, root, ann):
        client.session.close()


def test_status_and_members(client, member: Member, shared_cluster: Cluster) -> None:
    status = client.status()
    ids = {int(row["ID"]): row["name"] for row in client.members()}
    assert sorted(ids.values()) == [one.name for one in shared_cluster.members]
    assert ids[int(status["header"]["member_id"])] == member.name
    assert int(status["leader"]) in ids
