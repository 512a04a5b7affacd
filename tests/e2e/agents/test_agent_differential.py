"""The agent and Consul respond alike. docs/reference/agent.md lists the intended differences."""

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from tests.e2e.agent import SECONDS, Agent, ConsulApi, Reply, finish
from tests.e2e.cluster import free_ports
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import Program, wait_for

pytestmark = pytest.mark.long

Step = tuple[str, str, object]
Pair = tuple[ConsulApi, ConsulApi]

VARYING = {"CreateIndex", "ModifyIndex", "ContentHash"}
ADDRESS_COPIES = {"TaggedAddresses", "ServiceTaggedAddresses"}

WEB = {
    "ID": "web-1",
    "Name": "web",
    "Tags": ["blue", "v1"],
    "Address": "127.0.0.2",
    "Port": 8080,
    "Meta": {"version": "1.2", "port": "9090", "tags": "a,b", "protocol": "thrift"},
    "Weights": {"Passing": 3, "Warning": 1},
    "Check": {"TTL": "10m", "Notes": "heartbeat"},
}


def get(*paths: str) -> list[Step]:
    return [("GET", path, b"") for path in paths]


def put(path: str, body: object = b"") -> Step:
    return "PUT", path, body


def delete(path: str) -> Step:
    return "DELETE", path, b""


KEYS = [
    *get("kv/?keys", "kv/a", "kv/a?recurse", "kv/a?keys", "kv/a?raw", "kv/"),
    *(put(f"kv/{key}", b"\xff" + key.encode()) for key in ("a", "a/b", "a/c/d", "a/c/e", "ab")),
    put("kv/a/empty/"),
    put("kv/a/caf%C3%A9%20%2B+,%3F", b"text"),
    put("kv/"),
    *get("kv/a", "kv/a?raw", "kv/a/empty/", "kv/a/empty/?raw", "kv/a%2Fb", "kv/a/"),
    *get("kv/a?recurse", "kv/a/?recurse=true", "kv/?recurse", "kv/a/?keys", "kv/a?keys&recurse"),
    *get("kv/a/?keys&separator=/", "kv/?keys&separator=/", "kv/a?keys&separator=/c"),
    *get("kv/a?stale", "kv/a?consistent", "kv/a?stale&consistent", "kv/a?dc=dc1", "kv/a?pretty"),
    *get("kv/a?index=x", "kv/a?wait=soon", "kv/a?index=0&wait=1m", "kv/a?index=999999&wait=10ms"),
    *(put(f"kv/{query}", b"2") for query in ("a?cas=0", "a?cas=99999", "n?cas=7", "n?cas=0")),
    put("kv/n?flags=0", b"3"),
    *map(delete, ("kv/a?cas=0", "kv/a?cas=99999", "kv/gone?cas=5", "kv/gone", "kv/")),
    *map(delete, ("kv/a?recurse&cas=1", "kv/ab", "kv/a/c?recurse")),
    ("POST", "kv/a", b""),
    *get("kv/?recurse"),
]
READS = get(
    *("agent/services", "agent/checks", "catalog/services", "catalog/service/web"),
    *("health/service/web", "health/service/web?passing", "health/checks/web"),
    *("health/state/critical", "health/state/warning"),
)
SERVICES = [
    *get("catalog/datacenters"),
    *READS,
    put("agent/service/register", WEB),
    *READS,
    put("agent/check/pass/service:web-1?note=fine"),
    put("agent/service/register", {"name": "web", "port": 81, "tags": ["v1"], "check": {}}),
    *READS,
    *get("agent/service/web-1", "agent/service/none", "health/state/any", "health/node/host1"),
    *get("health/service/web?tag=BLUE", "health/service/web?tag=v1&tag=blue", "catalog/nodes"),
    *get("catalog/service/web?tag=none", "health/service/web?passing=false", "catalog/node/none"),
    *get("health/service/web?passing=maybe", "health/service/", "catalog/service/"),
    put("agent/service/register", WEB),
    *READS,
    put("agent/check/warn/service:web-1"),
    *READS,
    put("agent/check/update/service:web-1", {"Status": "critical", "Output": "broken"}),
    put("agent/check/update/service:web-1", {"Status": "fine"}),
    put("agent/service/maintenance/web?enable=true&reason=upgrade"),
    put("agent/service/maintenance/web"),
    put("agent/service/maintenance/none?enable=true"),
    *READS,
    put("agent/service/maintenance/web?enable=false"),
    put("agent/check/register", {"Name": "extra", "ServiceID": "web", "TTL": "10m"}),
    *READS,
    put("agent/check/deregister/extra"),
    put(
        "agent/service/register?replace-existing-checks=true",
        WEB | {"Check": None, "Checks": [{"TTL": "9m", "Status": "passing"}, {"TTL": "8m"}]},
    ),
    *READS,
    put("agent/service/register", {"Port": 1}),
    put("agent/service/register", b"{"),
    put("agent/service/register", {"Name": "x", "Port": 1, "Address": "0.0.0.0"}),
    put("agent/service/register", {"Name": "x", "Port": 1, "Check": {"TCP": "127.0.0.1:1"}}),
    put("agent/service/deregister/web-1"),
    put("agent/service/deregister/web"),
    *READS,
]


@pytest.fixture(scope="module")
def pair(
    new_cluster_of_module: ClusterMaker, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Pair]:
    """Start an agent and a Consul server with the same node name."""
    program = shutil.which("consul")
    if program is None:
        pytest.skip("consul is not installed")
    directory = tmp_path_factory.mktemp("consul")
    agent = Agent(directory, new_cluster_of_module(size=1).urls)
    agent.start()
    ports = dict(zip(("http", "server", "serf_lan"), free_ports(3), strict=True))
    config = {
        "node_name": "host1",
        "bind_addr": "127.0.0.1",
        "client_addr": "127.0.0.1",
        "disable_update_check": True,
        "connect": {"enabled": False},
        "ports": ports | {"dns": -1, "grpc": -1, "serf_wan": -1},
    }
    (directory / "consul.json").write_text(json.dumps(config))
    arguments = [program, "agent", "-dev", f"-config-file={directory / 'consul.json'}"]
    consul, api = Program("consul", arguments, directory / "consul.log"), ConsulApi(ports["http"])

    def is_ready() -> bool:
        with suppress(OSError):
            return b"serfHealth" in api.get("health/node/host1").body
        return False

    try:
        consul.start()
        wait_for("Consul has registered itself", is_ready, SECONDS)
        yield agent.api, api
    finally:
        consul.discard()
        agent.discard()


def normalized(value: Any) -> Any:
    """Remove the intended differences from a document."""
    if isinstance(value, list):
        return [normalized(each) for each in value]
    if not isinstance(value, dict):
        return value
    varying = VARYING | ({"ID", "Meta", "NodeMeta"} if "Datacenter" in value else set())
    if "Checks" in value:
        value["Checks"] = sorted(value["Checks"] or [], key=lambda check: check["CheckID"])
    return {
        name: None
        if name in varying or (name.endswith(("Meta", "Tags")) and not each)
        else normalized(each)
        for name, each in value.items()
        if name not in ADDRESS_COPIES
    }


def observed(path: str, reply: Reply) -> tuple[int, bool, object]:
    """Return the status, whether there is an index, and the body unless it is an error."""
    body: Any = reply.body if reply.status in (200, 429, 503) else None
    if body and reply.headers.get_content_type() == "application/json":
        body = normalized(json.loads(body))
        if path == "catalog/services":
            body = {name: sorted(tags) for name, tags in body.items() if name != "consul"}
        elif isinstance(body, list) and not path.startswith("kv/"):
            body.sort(key=lambda entry: json.dumps(entry, sort_keys=True))
    return reply.status, "X-Consul-Index" in reply.headers, body


@pytest.mark.parametrize("steps", [KEYS, SERVICES], ids=["keys", "services"])
def test_same_calls_get_same_responses(pair: Pair, steps: list[Step]) -> None:
    compare(pair, steps)


def compare(pair: Pair, steps: list[Step]) -> None:
    for number, (method, path, body) in enumerate(steps):
        ours, theirs = (observed(path, finish(api.start(method, path, body))) for api in pair)
        # Consul copies local changes to its catalog in the background.
        deadline = time.monotonic() + 5
        while ours != theirs and method == "GET" and time.monotonic() < deadline:
            time.sleep(0.1)
            theirs = observed(path, pair[1].get(path))
        # Consul 1.7.3 reports an unknown check or service as an internal error, or not at all.
        is_unreported = theirs[0] == 500 or "/deregister/" in path
        if ours[0] == 404 and is_unreported and path.startswith("agent/"):
            continue
        assert ours == theirs, f"step {number}: {method} {path}: Consul sent {theirs}"


def paths(template: str, *choices: list[str]) -> st.SearchStrategy[str]:
    return st.builds(template.format, *map(st.sampled_from, choices))


NAMES, IDS = ["one", "two"], ["a", "b"]
KEY_NAMES = ["g", "g/", "g/a", "g/a/b", "gb"]
IGNORED = ["", "&wait=1s", "&near=_agent", "&stale", "&unknown=1"]
SERVICE = st.fixed_dictionaries(
    {"ID": st.sampled_from(IDS), "Name": st.sampled_from(NAMES)},
    optional={
        "Port": st.sampled_from([0, 80]),
        "Tags": st.sampled_from([["x"], ["x", "y"]]),
        "Meta": st.just({"zone": "z"}),
    },
).map(
    # Consul 1.7.3 does not update the name and tags that an existing check shows.
    lambda service: [
        put(f"agent/service/deregister/{service['ID']}"),
        put("agent/service/register", service | {"Check": {"TTL": "1h"}}),
    ]
)
WRITES = st.one_of(
    st.builds(
        put, paths("kv/{}?{}{}", KEY_NAMES, ["", "cas=0"], IGNORED), st.sampled_from([b"", b"1"])
    ),
    paths("kv/{}?{}{}", KEY_NAMES, ["", "recurse"], IGNORED).map(delete),
    paths("agent/check/{}/service:{}?{}", ["pass", "warn", "fail"], IDS, IGNORED).map(put),
    paths("agent/service/maintenance/{}?enable={}", IDS, ["true", "false"]).map(put),
    paths("agent/service/deregister/{}", IDS).map(put),
)
QUERIES = st.one_of(
    paths("kv/{}?{}", KEY_NAMES, ["", "raw", "recurse&raw", "keys&separator=/", "separator=/"]),
    paths("health/service/{}?{}{}", [*NAMES, "ONE"], ["", "passing", "tag=y"], IGNORED),
    paths("catalog/service/{}?{}{}", NAMES, ["", "passing", "tag=y"], IGNORED),
    paths("health/state/{}", ["any", "passing", "critical"]),
    paths("agent/health/service/id/{}?{}", IDS, ["", "format=text"]),
    # As text, Consul picks either of "critical" and "maintenance" if both apply.
    paths("agent/health/service/name/{}", NAMES),
    st.sampled_from(["agent/services", "agent/checks", "catalog/nodes", "catalog/services"]),
)
ROUNDS = st.tuples(
    SERVICE | st.lists(WRITES, min_size=1, max_size=3), st.lists(QUERIES, max_size=4)
)


# Shrinking would wait for Consul's catalog after each failing attempt.
@settings(max_examples=40, deadline=None, phases=[Phase.generate])
@given(first=SERVICE, rounds=st.lists(ROUNDS, min_size=3, max_size=8))
def test_generated_calls_get_same_responses(
    pair: Pair, first: list[Step], rounds: list[tuple[list[Step], list[str]]]
) -> None:
    steps = first + [step for writes, queries in rounds for step in writes + get(*queries)]
    try:
        compare(pair, [*steps, *get("kv/g?recurse", "health/state/any")])
    finally:
        for api in pair:
            finish(api.start("DELETE", "kv/g?recurse"))
            for service_id in IDS:
                api.put(f"agent/service/deregister/{service_id}")


def test_unchanged_value_keeps_its_index(pair: Pair) -> None:
    for api in pair:
        api.put("kv/unchanged", b"1")
        index = api.get("kv/unchanged").consul_index
        for query in ("", f"?cas={index}"):
            assert api.put(f"kv/unchanged{query}", b"1").json() is True
        assert api.get("kv/unchanged").consul_index == index
        finish(api.start("DELETE", "kv/unchanged"))


def test_blocking_queries_and_cas_use_indexes_alike(pair: Pair) -> None:
    for api in pair:
        missing = api.get("kv/blocking/?recurse")
        waiting = api.start("GET", f"kv/blocking/?recurse&index={missing.consul_index}")
        api.put("kv/blocking/a", b"1")
        created = finish(waiting)
        index = created.json()[0]["ModifyIndex"]
        assert missing.consul_index < created.consul_index == index
        assert api.get("kv/blocking/a").consul_index == index
        waiting = api.start("GET", f"kv/blocking/?recurse&index={index}")
        assert finish(api.start("DELETE", f"kv/blocking/a?cas={index}")).json() is True
        deleted = finish(waiting)
        assert (deleted.status, deleted.consul_index > index) == (404, True)
