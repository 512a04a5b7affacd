"""The agent's indexes, permissions, checks and limits, against a real member."""

import json
import logging
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import grpc
import pytest

import kvstore
from kvstore.agent import checks, cluster, queries, registry, server, watches
from kvstore.agent.definitions import CHECKS_MAX, DEFINITION_BYTES_MAX
from kvstore.client import Client, Store, prefix_end
from kvstore.errors import ConfigError
from kvstore.tools.teams import add_team
from kvstore.types import Policy
from kvstore.types.service_drain import clear_draining, mark_draining
from tests.e2e.agent import SECONDS, ConsulApi, agent_thread, finish, token_for
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.processes import wait_for
from tests.support.certificates import Authority

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def store(new_cluster_of_module: ClusterMaker) -> Cluster:
    return new_cluster_of_module(size=1)


@pytest.fixture(scope="module")
def secured(new_cluster_of_module: ClusterMaker) -> Cluster:
    started = new_cluster_of_module(size=1, flags=["--bcrypt-cost=4"])
    with started.client() as client:
        add_users(client)
    return started


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checks, "INTERVAL_SECONDS_MIN", 0.02)
    monkeypatch.setattr(watches, "RETRY_SECONDS", 0.02)


@pytest.fixture
def db(store: Cluster) -> Iterator[Store]:
    with kvstore.connect(store.urls, timeout=SECONDS) as db:
        db.delete_prefix("services/")
        yield db


@pytest.fixture
def api(store: Cluster, db: Store, tmp_path: Path) -> Iterator[ConsulApi]:
    with agent_thread(tmp_path, store.urls) as api:
        yield api


@pytest.fixture
def root(secured: Cluster) -> Iterator[Client]:
    with Client(secured.urls, SECONDS, user="root", password="root-secret") as client:
        yield client


@pytest.fixture
def anonymous(secured: Cluster, tmp_path: Path) -> Iterator[ConsulApi]:
    with agent_thread(tmp_path, secured.urls) as api:
        yield api


def wait_watchers(store: Cluster, count: int) -> None:
    def watchers() -> float:
        # The watchers of a closed stream are removed later.
        metrics = store.members[0].metrics()
        streams = metrics["etcd_debugging_mvcc_watch_stream_total"]
        return streams and metrics["etcd_debugging_mvcc_watcher_total"]

    wait_for(f"{count} watchers", lambda: watchers() == count, SECONDS)


def wait_status(api: ConsulApi, name: str, status: str) -> dict[str, Any]:
    def poll() -> dict[str, Any] | None:
        (check,) = api.get(f"health/checks/{name}").json()
        return check if check["Status"] == status else None

    return wait_for(f"{name} is {status}", poll, SECONDS)


# --- Keys and indexes ---


@pytest.mark.parametrize("query", ["?recurse", "?keys", "old", "old?raw"])
def test_index_follows_deletes_but_not_other_keys(api: ConsulApi, db: Store, query: str):
    db.put("app/old", "1")
    db.put("app/new", "2")
    index = api.get(f"kv/app/{query}").consul_index
    blocking = f"kv/app/{query}{'&' if '?' in query else '?'}index={index}"
    db.put("unrelated", "x")
    assert api.get(f"{blocking}&wait=20ms").consul_index == index
    waiting = api.start("GET", blocking)
    db.delete("app/old")
    deleted = finish(waiting)
    assert deleted.consul_index > index
    assert b"app/old" not in deleted.body
    db.put("unrelated", "y")
    assert api.get(f"kv/app/{query}").consul_index == deleted.consul_index


def test_index_survives_compaction_and_restart(store: Cluster, db: Store, tmp_path: Path):
    path = "kv/kept/?recurse"
    db.put("kept/a", "1")
    db.put("kept/b", "2")
    with agent_thread(tmp_path, store.urls) as api, store.client() as client:
        db.delete("kept/b")
        index = api.get(path).consul_index
        client.compact(db.put("unrelated", "x"))
        assert api.get(path).consul_index == index
    with agent_thread(tmp_path, store.urls) as api:
        assert api.get(path).consul_index == index
    db.delete("kept/a")
    with agent_thread(tmp_path, store.urls) as api:
        missed = api.get(f"{path}&index={index}")
    assert (missed.status, missed.consul_index > index) == (404, True)


def test_blocking_queries_share_one_watch(api: ConsulApi, db: Store, store: Cluster):
    wait_watchers(store, 0)
    index = api.get("kv/many/?recurse").consul_index
    waiting = [
        api.start("GET", f"kv/many/?recurse&index={index}&token=t{n % 3}") for n in range(50)
    ]
    api.get("kv/many/?recurse")
    wait_watchers(store, 1)
    db.put("many/a", "1")
    assert {finish(each).json()[0]["Value"] for each in waiting} == {"MQ=="}
    wait_watchers(store, 1)


def test_catalog_index_ignores_changes_that_it_does_not_show(api: ConsulApi):
    api.register(Name="web", Port=80, Check={"TTL": "1h", "Status": "passing"})
    catalog, health = (api.get(p).consul_index for p in ("catalog/services", "health/service/web"))
    api.put("agent/check/pass/service:web?note=again")
    api.register(Name="web", Port=80, Check={"TTL": "1h"})
    assert api.get("health/service/web").consul_index == health
    api.put("agent/check/fail/service:web")
    assert api.get("health/service/web").consul_index > health
    assert api.get("catalog/services").consul_index == catalog


def test_policies_apply_to_writes(api: ConsulApi, store: Cluster):
    with store.client() as client:
        client.policy_set(Policy(prefix=b"ruled/", require_message=True))
    rejected = api.put("kv/ruled/a", b"1")
    assert (rejected.status, b"message is required" in rejected.body) == (400, True)
    assert api.put("kv/ruled/a", b"1", {"X-Kvstore-Message": "why"}).json() is True


def test_long_list_is_read_in_pages(api: ConsulApi, db: Store, monkeypatch):
    monkeypatch.setattr(cluster, "PAGE_KEYS", 2)
    keys = [f"paged/{number}" for number in range(5)]
    db.txn(then=[kvstore.op.put(key, "") for key in keys])
    assert api.get("kv/paged/?keys").json() == keys


def test_recursive_deletion_takes_its_prefix_literally(api: ConsulApi, db: Store):
    for key in ("shop/port", "shop-admin/port"):
        db.put(key, "80")
    assert finish(api.start("DELETE", "kv/shop?recurse")).json() is True
    assert list(db.items("shop")) == []


def test_put_is_not_checked_against_the_type(api: ConsulApi, db: Store):
    db.apply("typed/", {"is_enabled": True})
    reply = api.put("kv/typed/is_enabled", b"off")
    assert reply.status == 200, reply.body
    assert api.get("kv/typed/is_enabled?raw").body == b"off"


def test_deleting_the_last_key_of_a_layer_adds_no_mark(api: ConsulApi, db: Store, store: Cluster):
    db.put("layer/port", "80")
    with urlopen(f"{store.urls[0]}/v1/config?prefix=layer/&format=json", timeout=SECONDS):
        pass
    assert finish(api.start("DELETE", "kv/layer/port")).json() is True
    assert list(db.items("layer/")) == []


def test_instances_are_not_keys(api: ConsulApi, db: Store):
    api.register(Name="web", Port=80)
    for key in ("services", "services-old/a", "servicesz"):
        api.put(f"kv/{key}", b"1")
    assert api.get("kv/services?keys").json() == ["services", "services-old/a", "servicesz"]
    assert api.get("kv/services/web/host1:web").status == 404
    assert finish(api.start("DELETE", "kv/services?recurse")).json() is True
    assert (api.get("kv/services?keys").status, len(db.instances("web"))) == (404, 1)


@pytest.mark.parametrize(
    ("path", "status"),
    [("s?recurse", 200), ("services/?recurse", 400), ("services/web/host1:web", 400)],
)
def test_deleting_keys_never_deletes_instances(api: ConsulApi, db: Store, path: str, status: int):
    # The agent would restore an instance of its own, and so hide the deletion.
    db.put("services/web/host1:web", "127.0.0.1:80")
    assert finish(api.start("DELETE", f"kv/{path}")).status == status
    assert len(db.instances("web")) == 1


def test_stale_cas_neither_writes_nor_deletes(api: ConsulApi, db: Store):
    stale = db.put("cas", "old")
    current = db.put("cas", "new")
    for value in (b"new", b"other"):
        assert api.put(f"kv/cas?cas={stale}", value).json() is False
    assert finish(api.start("DELETE", f"kv/cas?cas={stale}")).json() is False
    assert api.get("kv/cas?raw").body == b"new"
    assert finish(api.start("DELETE", f"kv/cas?cas={current}")).json() is True
    assert api.get("kv/cas").status == 404


def test_path_is_cleaned_unless_the_key_exists(api: ConsulApi, db: Store):
    db.put("/rooted/a", "literal")
    api.put("kv//clean//a", b"cleaned")
    assert api.get("kv/clean/a?raw").body == api.get("kv/clean//a?raw").body == b"cleaned"
    assert api.get("kv//rooted/a?raw").body == b"literal"


# --- Rejections and limits ---


def test_unsupported_features_are_named(api: ConsulApi):
    register, web = "agent/service/register", {"Name": "web", "Port": 80}
    for method, path, body, status, name in [
        ("PUT", "session/create", b"", 501, "sessions"),
        ("PUT", "txn", [], 501, "transactions"),
        ("GET", "acl/tokens", b"", 501, "ACL management"),
        ("GET", "health/connect/web", b"", 501, "Connect"),
        ("GET", "event/list", b"", 501, "/v1/event/list"),
        ("PUT", "kv/rejected?acquire=1", b"", 400, "locks"),
        ("PUT", "kv/rejected?flags=1", b"", 400, "flags"),
        ("DELETE", "kv/?recurse", b"", 400, "every key"),
        ("GET", "kv/rejected?dc=other", b"", 400, "datacenters"),
        ("GET", "health/service/web?filter=x", b"", 400, "'filter'"),
        ("PUT", register, web | {"Check": {"args": ["true"], "Interval": "1s"}}, 400, "script"),
        ("PUT", register, web | {"Checks": [{"Script": "true"}]}, 400, "script"),
        ("PUT", register, web | {"Connect": {"SidecarService": {}}}, 400, "Connect"),
        ("PUT", register, web | {"Check": {"UDP": "localhost:1"}}, 400, "'UDP'"),
        ("PUT", "kv/services/web/db", b"127.0.0.1:1", 400, "services/"),
        ("GET", "kv/rejected?ns=other", b"", 400, "namespaces"),
        ("PUT", "agent/check/register", {"Name": "disk", "TTL": "1m"}, 400, "node checks"),
    ]:
        reply = finish(api.start(method, path, body))
        assert reply.status == status, path
        assert reply.body.startswith(b"unsupported"), path
        assert name in reply.body.decode(), path
    assert api.get("kv/rejected").status == 404
    assert api.get("catalog/services?filter=").json() == {}


def test_browsers_and_unknown_hosts_are_rejected(api: ConsulApi):
    for headers in (
        {"Host": "rebound.example:8500"},
        {"Host": "[::1"},
        {"Origin": "https://other.example"},
        {"Sec-Fetch-Site": "cross-site"},
    ):
        assert api.get("agent/self", headers).status == 403
        assert api.put("kv/guarded", b"1", headers).status == 403
    for host in ("localhost:8500", "[::1]:8500", "host1", "Consul.Internal.:80"):
        assert api.get("kv/guarded", {"Host": host}).status == 404


def test_wrong_method_lists_the_allowed_ones(api: ConsulApi):
    reply = finish(api.start("POST", "kv/a"))
    assert reply.status == 405
    assert reply.body.endswith(b"use GET or PUT or DELETE")


def test_url_that_is_not_text_is_rejected(api: ConsulApi):
    with socket.create_connection(("127.0.0.1", api.port), SECONDS) as connection:
        connection.sendall(b"GET /v1/kv/\xff HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b" 400 " in connection.recv(100)


def test_limits(store: Cluster, db: Store, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(registry, "SERVICES_MAX", 1)
    monkeypatch.setattr(queries, "BLOCKED_MAX", 1)
    monkeypatch.setattr(cluster, "CLIENTS_MAX", 1)
    monkeypatch.setattr(server, "BODY_BYTES_MAX", 2 * DEFINITION_BYTES_MAX)
    path, web, check = "agent/service/register", {"Name": "web", "Port": 80}, {"TTL": "1h"}
    wait_watchers(store, 0)
    with agent_thread(tmp_path, store.urls) as api:
        assert api.put("kv/big", bytes(2 * DEFINITION_BYTES_MAX + 1)).status == 413
        assert api.put(path, web | {"Tags": ["x" * DEFINITION_BYTES_MAX]}).status == 413
        assert api.put(path, web | {"Checks": [check] * (CHECKS_MAX + 1)}).status == 400
        api.register(**web, Checks=[check] * CHECKS_MAX)
        assert api.put(path, web | {"ID": "second"}).status == 429
        blocking = f"kv/limit?index={api.get('kv/limit').consul_index}"
        waiting = api.start("GET", f"{blocking}&token=first")
        wait_watchers(store, 1)
        # This token also displaces the client of the waiting query.
        assert api.get(f"{blocking}&token=second").status == 429
        db.put("limit", "1")
        assert finish(waiting).status == 200
        with pytest.raises(ConfigError, match="another agent"), agent_thread(tmp_path, store.urls):
            pass


# --- Permissions ---


def test_request_has_only_its_callers_permissions(anonymous: ConsulApi, root: Client, caplog):
    caplog.set_level(logging.DEBUG)
    token = token_for(root, "own", write="own/")
    owner = ConsulApi(anonymous.port, token)
    assert owner.put("kv/own/a", b"1").json() is True
    assert anonymous.get(f"kv/own/a?raw&token={token}").body == b"1"
    assert anonymous.get("kv/own/a?raw", {"Authorization": f"Bearer {token}"}).body == b"1"
    for caller in (anonymous, ConsulApi(anonymous.port, "wrong"), ConsulApi(anonymous.port, "a b")):
        assert {caller.get(f"kv/own/a{query}").status for query in ("", "?keys", "?stale")} == {403}
        assert caller.put("kv/own/a", b"2").status == 403
    assert (owner.get("kv/other?recurse").status, owner.put("kv/other").status) == (403, 403)
    with socket.create_connection(("127.0.0.1", anonymous.port), SECONDS) as malformed:
        malformed.sendall(f"GET /v1/kv/a?token={token} HTTP/9\r\n\r\n".encode())
        assert b" 400 " in malformed.recv(100)
    assert token not in caplog.text


@pytest.mark.parametrize("revoked", ["token", "permission"])
def test_revocation_ends_only_that_callers_blocking_query(
    anonymous: ConsulApi, root: Client, secured: Cluster, revoked: str
):
    first, second = (
        ConsulApi(anonymous.port, token_for(root, f"{revoked}{n}", read=revoked)) for n in (1, 2)
    )
    path = f"kv/{revoked}?raw&index={first.get(f'kv/{revoked}').consul_index}"
    wait_watchers(secured, 0)
    losing = first.start("GET", path)
    wait_watchers(secured, 1)
    keeping = second.start("GET", path)
    second.get(f"kv/{revoked}")
    if revoked == "token":
        root.token_revoke("token1")
    else:
        root.role_revoke_permission("permission1", revoked, prefix_end(revoked.encode()))
    root.put(revoked, "secret")
    assert finish(losing).status == 403
    assert finish(keeping).body == b"secret"


def test_services_need_permissions_on_their_keys(anonymous: ConsulApi, root: Client, monkeypatch):
    monkeypatch.setattr(registry, "RENEWAL_SECONDS", 0.5)
    shop = ConsulApi(anonymous.port, token_for(root, "shop", write="services/shop/"))
    mail = ConsulApi(anonymous.port, token_for(root, "mail", write="services/mail/"))
    reader = ConsulApi(anonymous.port, token_for(root, "reader", read="services/"))
    shop.register(Name="shop", Port=80, Check={"TTL": "1h", "Status": "passing"})
    mail.register(Name="mail", Port=25)
    for caller in (anonymous, mail, reader):
        for path, body in [
            ("service/register", {"Name": "shop", "Port": 81}),
            ("service/register", {"Name": "shop", "ID": "other", "Port": 81}),
            ("service/register", {"Name": "mail", "ID": "shop", "Port": 81}),
            ("service/deregister/shop", b""),
            ("service/maintenance/shop?enable=true", b""),
            ("check/register", {"Name": "x", "ServiceID": "shop", "TTL": "1h"}),
            ("check/fail/service:shop", b""),
            ("check/deregister/service:shop", b""),
        ]:
            assert caller.put(f"agent/{path}", body).status == 403, path
    assert len(reader.get("health/service/shop?passing").json()) == 1
    assert {mail.get(p).status for p in ("health/service/shop", "agent/service/shop")} == {403}
    for path in ("catalog/services", "agent/services"):
        listed = [sorted(caller.get(path).json()) for caller in (anonymous, mail, reader)]
        assert listed == [[], ["mail"], ["mail", "shop"]]
        assert mail.get(path).headers["X-Consul-Results-Filtered-By-ACLs"] == "true"
        assert ConsulApi(anonymous.port, "wrong").get(path).status == 403
    assert mail.get("agent/checks").json() == {}
    # Spring's health indicator sends no token.
    assert anonymous.get("status/leader").json().startswith("127.0.0.1:")


def test_registration_expires_when_its_token_is_revoked(
    anonymous: ConsulApi, root: Client, monkeypatch, caplog
):
    monkeypatch.setattr(registry, "LEASE_SECONDS", 2)
    monkeypatch.setattr(registry, "RENEWAL_SECONDS", 0.5)
    owner = ConsulApi(anonymous.port, token_for(root, "brief", write="services/brief/"))
    owner.register(Name="brief", Port=80)
    root.token_revoke("brief")
    wait_for("expiry", lambda: not root.get("services/brief/host1:brief").kvs, SECONDS)
    wait_for("a warning", lambda: "cannot maintain service 'brief'" in caplog.text, SECONDS)
    reader = ConsulApi(anonymous.port, token_for(root, "brief-reader", read="services/"))
    assert reader.get("agent/health/service/id/brief").status == 503
    check = reader.get("agent/checks").json()["registration:brief"]
    assert (check["Status"], "invalid auth token" in check["Output"]) == ("critical", True)


def test_prefix_lists_the_permitted_keys(anonymous: ConsulApi, root: Client):
    for key in ("part/a/1", "part/b/1", "part-secrets/1"):
        root.put(key, "1")
    reader = ConsulApi(anonymous.port, token_for(root, "part", read="part/a/"))
    for prefix in ("", "part", "part/", "part/a"):
        assert reader.get(f"kv/{prefix}?keys").json() == ["part/a/1"]
    # A write that would change nothing still needs its permission.
    assert reader.put("kv/part/a/1", b"1").status == 403


def test_denial_names_the_missing_permission(anonymous: ConsulApi, root: Client):
    caller = ConsulApi(anonymous.port, token_for(root, "narrow", read="narrow/"))
    register, web = "agent/service/register", {"Name": "web", "Port": 80}
    for method, path, body, permission in [
        ("GET", "kv/a", b"", "read permission on the key 'a'"),
        ("GET", "kv/wide?recurse", b"", "read permission on the prefix 'wide'"),
        ("PUT", "kv/narrow/a", b"", "write permission on the key 'narrow/a'"),
        ("PUT", "kv/a?cas=0", b"", "readwrite permission on the key 'a'"),
        ("DELETE", "kv/narrow/?recurse", b"", "write permission on the prefix 'narrow/'"),
        ("GET", "health/service/web", b"", "read permission on the prefix 'services/web/'"),
        ("PUT", register, web, "readwrite permission on the prefix 'services/web/'"),
    ]:
        reply = finish(caller.start(method, path, body))
        assert reply.status == 403
        assert reply.body.decode() == f"Permission denied: the token needs {permission}"
        assert b"has no token" in finish(anonymous.start(method, path, body)).body


def test_caller_never_gets_the_agents_own_credentials(anonymous: ConsulApi, monkeypatch):
    monkeypatch.setenv("KVSTORE_USER", "root:root-secret")
    assert (anonymous.get("kv/a").status, anonymous.put("kv/a").status) == (403, 403)


# --- Services and checks ---


def test_local_health_reports_the_worst_instance(api: ConsulApi):
    def health(path: str) -> tuple[int, bytes]:
        reply = api.get(f"agent/health/service/{path}?format=text")
        return reply.status, reply.body

    for service_id in ("a", "b"):
        api.register(Name="web", ID=service_id, Port=80, Check={"TTL": "1h", "Status": "passing"})
    api.put("agent/check/warn/service:b")
    assert health("name/web") == (429, b"warning")
    api.put("agent/check/fail/service:b")
    assert health("name/web") == (503, b"critical")
    api.put("agent/service/maintenance/b?enable=true")
    assert health("name/web") == (503, b"maintenance")
    assert health("id/a") == (200, b"passing")


def test_python_and_consul_clients_discover_each_other(
    api: ConsulApi, db: Store, store: Cluster, tmp_path: Path
):
    db.put("services/web/broken", "no address")
    with agent_thread(tmp_path, store.urls, "host2") as other:
        for each in (api, other):
            each.register(ID="web/1", Name="web", Port=80, Meta={"version": "2", "weight": "x"})
    with db.register("web", "127.0.0.3:81", tags=["python"], zone="a"):
        (entry,) = api.get("health/service/web?passing&tag=python").json()
        assert len(api.get("catalog/service/web").json()) == 3
    service = entry["Service"]
    assert (service["Address"], service["Port"], service["Meta"]) == (
        "127.0.0.3",
        81,
        {"zone": "a"},
    )
    assert [(each.name, each.address, each.version) for each in db.instances("web")[1:]] == [
        ("host1:web%2F1", "127.0.0.1:80", "2"),
        ("host2:web%2F1", "127.0.0.1:80", "2"),
    ]


def test_failed_gateway_check_wakes_a_blocking_query(api: ConsulApi, db: Store, monkeypatch):
    monkeypatch.setattr(queries, "POLL_SECONDS", 0.05)
    for name in ("bad", "good"):
        db.put(f"services/web/{name}", '{"address": "127.0.0.1:1", "health": "/up"}')
    before = api.get("health/service/web?passing")
    assert len(before.json()) == 2
    waiting = api.start("GET", f"health/service/web?passing&index={before.consul_index}")
    status = {"revisions": {"services/": before.consul_index}, "unhealthy": ["services/web/bad"]}
    with db.lease(60) as lease:
        db.put("gateway/members/g/0", json.dumps(status), lease=lease)
        assert [each["Service"]["ID"] for each in finish(waiting).json()] == ["good"]
        (check,) = api.get("health/state/critical").json()
    assert (check["CheckID"], check["Output"]) == ("gateway:bad", "failing")


def test_deleted_key_is_restored_and_renamed_service_moves(api: ConsulApi, db: Store):
    api.register(ID="one", Name="before", Port=80)
    api.register(ID="one", Name="after", Port=80, Check={"TTL": "1h"})
    assert api.get("catalog/services").json() == {"after": []}
    db.delete("services/after/host1:one")
    api.put("agent/check/pass/service:one")
    wait_for("the key is back", lambda: db.instances("after"), SECONDS)


def edit_instance(store: Cluster, change: Callable[[bytes], bytes]) -> None:
    with store.client() as client:
        (item,) = client.get("services/web/host1:web").kvs
        client.put(item.key, change(item.value), lease=item.lease)


def test_manual_drain_lasts_until_it_is_undone(store: Cluster, db: Store, tmp_path: Path):
    web = {"Name": "web", "Port": 80, "Check": {"TTL": "1h"}}
    with agent_thread(tmp_path, store.urls) as api:
        api.register(**web)
        edit_instance(store, mark_draining)
        for verb in ("pass", "fail", "pass"):
            api.put(f"agent/check/{verb}/service:web")
            assert db.instances("web")[0].draining
    with agent_thread(tmp_path, store.urls) as api:
        api.register(**web, Tags=["new"])
        assert db.instances("web")[0].draining
        assert api.get("health/service/web?passing").json() == []
        edit_instance(store, clear_draining)
        api.put("agent/check/warn/service:web")
        assert not db.instances("web")[0].draining


def test_drain_and_maintenance_outlast_the_lease(api: ConsulApi, db: Store, store: Cluster):
    for name in ("web", "idle"):
        api.register(Name=name, Port=80, Check={"TTL": "1h"})
    edit_instance(store, mark_draining)
    api.put("agent/service/maintenance/idle?enable=true")
    for name in ("web", "idle"):
        api.put(f"agent/check/warn/service:{name}")
        with store.client() as client:
            client.lease_revoke(client.get(f"services/{name}/host1:{name}").kvs[0].lease)
        api.put(f"agent/check/pass/service:{name}")
        assert wait_for("the key is back", partial(db.instances, name), SECONDS)[0].draining
        statuses = {c["CheckID"]: c["Status"] for c in api.get(f"health/checks/{name}").json()}
        assert statuses[f"_service_maintenance:{name}"] == "critical"
        assert api.get(f"agent/health/service/id/{name}").status == 503


@pytest.mark.parametrize("source", ["history", "file"])
def test_drain_outlasts_a_restart_after_expiry(
    store: Cluster, db: Store, tmp_path: Path, source: str
):
    with agent_thread(tmp_path, store.urls) as api:
        api.register(Name="web", Port=80)
        if source == "file":
            edit_instance(store, mark_draining)
            api.register(Name="web", Port=80)
    if source == "history":
        edit_instance(store, mark_draining)
    with store.client() as client:
        client.lease_revoke(client.get("services/web/host1:web").kvs[0].lease)
        if source == "file":
            client.compact(db.put("unrelated", "x"))
    with agent_thread(tmp_path, store.urls) as api:
        assert wait_for("the key is back", lambda: db.instances("web"), SECONDS)[0].draining
        api.put("agent/service/deregister/web")
        api.register(Name="web", Port=80)
        assert not db.instances("web")[0].draining


def test_maintenance_shows_and_ends_a_drain(api: ConsulApi, db: Store, store: Cluster):
    api.register(Name="web", Port=80)
    edit_instance(store, mark_draining)
    assert api.get("agent/checks").json()["_service_maintenance:web"]["Status"] == "critical"
    api.put("agent/service/maintenance/web?enable=false")
    assert (api.get("agent/checks").json(), db.instances("web")[0].draining) == ({}, False)
    api.put("agent/service/maintenance/web?enable=true")
    edit_instance(store, lambda value: clear_draining(mark_draining(value)))
    assert db.instances("web")[0].draining


def test_service_without_a_port_is_passing_but_gets_no_traffic(api: ConsulApi, db: Store):
    api.register(Name="worker")
    (entry,) = api.get("health/service/WORKER?passing&near=_agent").json()
    assert (entry["Service"]["Port"], db.instances("worker")[0].weight) == (0, 0)


def test_edit_does_not_revive_a_critical_instance(
    api: ConsulApi, db: Store, store: Cluster, monkeypatch
):
    monkeypatch.setattr(registry, "RENEWAL_SECONDS", 0.5)
    api.register(Name="web", Port=80, Check={"TTL": "1h"})
    edit_instance(store, lambda value: value.replace(b'"draining":true,', b""))
    wait_for("the instance drains again", lambda: db.instances("web")[0].draining, SECONDS)


def test_ttl_expiry_drains_and_then_deregisters(api: ConsulApi, db: Store, monkeypatch):
    monkeypatch.setattr(registry, "RENEWAL_SECONDS", 0.5)
    check = {"TTL": "50ms", "Status": "passing", "DeregisterCriticalServiceAfter": "1ms"}
    api.register(Name="job", Port=80, Check=check)
    assert wait_status(api, "job", "critical")["Output"] == "TTL expired"
    assert db.instances("job")[0].draining
    monkeypatch.setattr(checks, "DEREGISTER_SECONDS_MIN", 0)
    wait_for("deregistration", lambda: not db.instances("job"), SECONDS)
    assert api.get("agent/services").json() == {}


class Backend(ThreadingHTTPServer):
    """An HTTP server that responds with ``status``, and records the last request."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.status = 200
        self.request: tuple[str | bytes | None, ...] = ()

    def handle_error(self, *_: object) -> None:
        """Ignore probes that are canceled."""


class _Handler(BaseHTTPRequestHandler):
    server: Backend

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.request = (self.path, self.headers["Host"], self.headers["X-Key"], body)
        self.send_response(self.server.status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_GET(self) -> None:
        """Send the response that the path names, with bare line feeds and no length."""
        status, _, rest = self.path[1:].partition("/")
        location = self.path if rest == "loop" else f"/{rest}"
        self.wfile.write(f"HTTP/1.0 {status} X\nLocation: {location}\n\nbody".encode())

    def log_message(self, *_: object) -> None:
        """Log nothing."""


@pytest.fixture
def backend() -> Iterator[Backend]:
    with Backend() as backend:
        threading.Thread(target=backend.serve_forever, args=(0.01,), daemon=True).start()
        yield backend
        backend.shutdown()


def test_http_check_decides_who_gets_traffic(api: ConsulApi, db: Store, backend: Backend):
    check = {
        "HTTP": f"http://127.0.0.1:{backend.server_port}/up?q=a b",
        "Method": "POST",
        "Header": {"Host": ["web.internal"], "X-Key": ["hidden"]},
        "Body": "ping",
        "Interval": 1,
    }
    api.register(Name="web", Port=80, Weights={"Passing": 5, "Warning": 2}, Check=check)
    for code, status, weight in [(200, "passing", 5), (429, "warning", 2), (503, "critical", 5)]:
        backend.status = code
        wait_status(api, "web", status)
        (instance,) = db.instances("web")
        assert (instance.draining, instance.weight) == (status == "critical", weight)
        assert len(api.get("health/service/web?passing").json()) == (status == "passing")
    assert backend.request == ("/up?q=a%20b", "web.internal", "hidden", b"ping")
    assert "hidden" not in json.dumps(db.instances("web")[0].metadata)


def test_http_check_follows_redirects(api: ConsulApi, backend: Backend):
    for name, path, before, after in [
        ("up", "301/307/204", "critical", "passing"),
        ("down", "301/503", "passing", "critical"),
        ("unmodified", "304", "passing", "critical"),
        ("loop", "302/loop", "passing", "critical"),
    ]:
        url = f"http://127.0.0.1:{backend.server_port}/{path}"
        api.register(Name=name, Check={"HTTP": url, "Interval": "1h", "Status": before})
        wait_status(api, name, after)


def test_tcp_check(api: ConsulApi):
    (port,) = free_ports(1)
    with socket.create_server(("127.0.0.1", port)):
        api.register(Name="db", Port=port, Check={"TCP": f"127.0.0.1:{port}", "Interval": "20ms"})
        wait_status(api, "db", "passing")
    wait_status(api, "db", "critical")


def test_grpc_check_names_its_service_and_verifies_tls(api: ConsulApi, authority: Authority):
    def check(request: bytes, _: object) -> bytes:
        return b"\x08\x01" if request == b"\x0a\x04shop" else b"\x08\x02"

    methods = {"Check": grpc.unary_unary_rpc_method_handler(check)}
    cert, key = (Path(each).read_bytes() for each in authority.pair("grpc"))
    with ThreadPoolExecutor(2) as pool:
        peer = grpc.server(
            pool, [grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)]
        )
        plain = peer.add_insecure_port("127.0.0.1:0")
        secure = peer.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(key, cert)]))
        tls: dict[str, Any] = {"GRPC": f"127.0.0.1:{secure}/shop", "GRPCUseTLS": True}
        named: dict[str, Any] = {"GRPC": f"127.0.0.1:{plain}/shop"}
        peer.start()
        try:
            for name, fields, before, after in [
                ("serving", named, "critical", "passing"),
                ("other", named | {"GRPC": f"127.0.0.1:{plain}"}, "passing", "critical"),
                ("untrusted", tls, "passing", "critical"),
                ("unverified", tls | {"TLSSkipVerify": True}, "critical", "passing"),
            ]:
                api.register(Name=name, Port=1, Check=fields | {"Interval": "1s", "Status": before})
                wait_status(api, name, after)
        finally:
            peer.stop(None).wait()


def test_restart_after_expiry_does_not_trust_old_results(
    store: Cluster, db: Store, tmp_path: Path, caplog
):
    with agent_thread(tmp_path, store.urls) as api:
        api.register(Name="job", Port=80, Check={"TTL": "1h", "Status": "passing"})
        api.register(Name="gone", Port=80)
        api.put("agent/service/deregister/gone")
    (tmp_path / "host1" / "services" / "corrupt.json").write_text("{")
    with store.client() as client:
        client.lease_revoke(client.get("services/job/host1:job").kvs[0].lease)
    with agent_thread(tmp_path, store.urls) as api:
        assert wait_for("the key is back", lambda: db.instances("job"), SECONDS)[0].draining
        assert list(api.get("agent/services").json()) == ["job"]
    assert "cannot restore" in caplog.text


def test_renamed_node_does_not_renew_its_former_key(store: Cluster, db: Store, tmp_path: Path):
    with agent_thread(tmp_path, store.urls) as api:
        api.register(Name="job", Port=80)
    (tmp_path / "host1").rename(tmp_path / "host2")
    former = db.get("services/job/host1:job")
    with agent_thread(tmp_path, store.urls, "host2"):
        current = wait_for("the new key", lambda: db.get("services/job/host2:job"), SECONDS)
    assert former is not None
    assert former.lease != current.lease


def _addresses(db: Store) -> dict[str, str]:
    return {item.key: json.loads(item.value)["address"] for item in db.items("services/twin/")}


def test_agents_with_one_node_name_keep_both_instances(db: Store, store: Cluster, tmp_path: Path):
    with agent_thread(tmp_path / "a", store.urls) as first:
        first.register(Name="twin", Port=81)
        with agent_thread(tmp_path / "b", store.urls) as second:
            second.register(Name="twin", Port=82)
        own, other = both = _addresses(db)
        assert list(both.values()) == ["127.0.0.1:81", "127.0.0.1:82"]
        assert (own, other.partition("~")[0]) == ("services/twin/host1:twin", "services/twin/host1")
        assert len({each["Node"] for each in first.get("catalog/service/twin").json()}) == 2
        with agent_thread(tmp_path / "b", store.urls) as second:
            second.register(Name="twin", Port=83)
            assert _addresses(db) == {own: "127.0.0.1:81", other: "127.0.0.1:83"}
            assert second.put("agent/service/deregister/twin").status == 200
        assert _addresses(db) == {own: "127.0.0.1:81"}


def test_agent_that_lost_its_files_takes_its_own_key_back(
    db: Store, store: Cluster, tmp_path: Path
):
    for directory in ("lost", "new"):
        with agent_thread(tmp_path / directory, store.urls) as api:
            api.register(Name="twin", Port=81)
    assert _addresses(db) == {"services/twin/host1:twin": "127.0.0.1:81"}


def test_agent_leaves_its_key_and_lease_to_a_clone_of_its_machine(
    db: Store, store: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(registry, "RENEWAL_SECONDS", 0.2)
    with agent_thread(tmp_path, store.urls) as api, store.client() as client:
        api.register(Name="twin", Port=81)
        [item] = client.get(b"services/twin/host1:twin").kvs
        client.put(item.key, item.value.replace(b"127.0.0.1", b"127.0.0.2"), lease=item.lease)
        wait_for("both are listed", lambda: len(_addresses(db)) == 2, SECONDS)
        assert list(_addresses(db).values()) == ["127.0.0.2:81", "127.0.0.1:81"]
        assert len({each.lease for each in db.items("services/twin/")}) == 2


def test_registration_cannot_take_another_teams_address(anonymous: ConsulApi, root: Client):
    add_team(root, "blog")
    root.put("services/blog.web/1", "10.0.0.7:80")
    caller = ConsulApi(anonymous.port, token_for(root, "alias", write="services/alias/"))
    service = {"Name": "alias", "Address": "10.0.0.7", "Port": 80}
    reply = finish(caller.start("PUT", "agent/service/register", service))
    assert reply.status == 400
    assert b"another team's service has the address 10.0.0.7:80" in reply.body
    assert (
        finish(caller.start("PUT", "agent/service/register", service | {"Port": 81})).status == 200
    )
