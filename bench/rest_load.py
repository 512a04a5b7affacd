"""The REST workloads, their nearest equivalents in etcd and Consul, and the data that they read."""

import base64
import json
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import msgspec

from bench import load
from bench.consul import Consul
from bench.figures import BenchError
from bench.http_api import HttpApi, Request
from bench.load import Run
from bench.systems import System

SCRIPT: Final = Path(__file__).with_name("rest.lua")
CONNECTIONS: Final = 64
CONNECT_SECONDS: Final = 0.5
"""The start of each run, which is not counted because it includes the TLS handshakes."""
OPENSSL_CONFIG: Final = """\
openssl_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = default_settings
[default_settings]
Groups = P-256
"""
"""With P-384, the handshakes would take longer than ``CONNECT_SECONDS`` in total."""
ERROR_SHARE_MAX: Final = 0.01
PREFIX: Final = "config/app/"
KEYS: Final = tuple(f"{PREFIX}k{number}" for number in range(50))
MANY_KEYS: Final = tuple(f"config/many/k{number}" for number in range(10_000))
"""The keys of gets and puts. They outnumber the request heads that a member caches."""
TXN_OPS: Final = 50
VALUE: Final = "v" * 256
ADDRESS: Final = "10.0.0.1"
INSTANCES: Final = 20
TTL_SECONDS: Final = 86_400
"""Longer than any run, because nothing renews the instances."""


class Call(msgspec.Struct, frozen=True):
    """Requests that are sent in rotation. A correct response has ``count`` times ``marker``."""

    requests: Sequence[Request]
    marker: str = ""
    count: int = 1
    writes: bool = False


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def prefix_range(prefix: str) -> dict[str, str]:
    """Return the JSON API's range for a prefix that ends with a slash."""
    return {"key": _base64(prefix), "range_end": _base64(prefix.removesuffix("/") + "0")}


def _v3(path: str, **fields: object) -> Request:
    return Request("POST", f"/v3/{path}", json.dumps(fields, separators=(",", ":")))


_GETS: Final = [Request("GET", f"/v1/kv/{key}") for key in MANY_KEYS]
_PUTS: Final = [Request("PUT", f"/v1/kv/{key}", VALUE) for key in MANY_KEYS]
_VALUE_START: Final = VALUE[:252]
_VALUE_BASE64: Final = _base64(_VALUE_START)

KVSTORE: Final = {
    "get": Call(_GETS, _VALUE_START),
    "put": Call(_PUTS, writes=True),
    "config": Call([Request("GET", f"/v1/config?prefix={PREFIX}")], _VALUE_START, len(KEYS)),
    "discover": Call([Request("GET", "/v1/services/web")], ADDRESS, INSTANCES),
}
ETCD: Final = {
    "get": Call([_v3("kv/range", key=_base64(key)) for key in MANY_KEYS], _VALUE_BASE64),
    "put": Call(
        [_v3("kv/put", key=_base64(key), value=_base64(VALUE)) for key in MANY_KEYS],
        writes=True,
    ),
    "config": Call([_v3("kv/range", **prefix_range(PREFIX))], _VALUE_BASE64, len(KEYS)),
    "discover": Call(
        [_v3("kv/range", **prefix_range("services/web/"))], _base64(f"{ADDRESS}:80"), INSTANCES
    ),
}
CONSUL: Final = {
    "get": Call(_GETS, _VALUE_BASE64),
    "put": Call(_PUTS, "true", writes=True),
    "config": Call([Request("GET", f"/v1/kv/{PREFIX}?recurse")], _VALUE_BASE64, len(KEYS)),
    "discover": Call([Request("GET", "/v1/health/service/web?passing")], ADDRESS, INSTANCES),
}
CALLS: Final = {"kvstore": KVSTORE, "etcd": ETCD, "Consul": CONSUL}


class V3Cluster:
    """A running kvstore or etcd cluster, administered through the JSON API that both have."""

    def __init__(self, system: System) -> None:
        self.name = system.name
        self.version = system.version
        self.pids = system.pids
        self.urls = system.urls
        self._system = system
        self._tokens = {"root": "", "service": ""}

    def enable_authentication(self) -> None:
        """Create root and a user that is limited to the workloads, and log both in."""
        api = self.root()
        for name in self._tokens:
            api.send(_v3("auth/user/add", name=name, password=name))
            api.send(_v3("auth/role/add", name=name))
            api.send(_v3("auth/user/grant", user=name, role=name))
        for prefix in ("config/", "services/"):
            permission = {"permType": "READWRITE", **prefix_range(prefix)}
            api.send(_v3("auth/role/grant", name="service", perm=permission))
        api.send(_v3("auth/enable"))
        for name in self._tokens:
            login = api.call("POST", "/v3/auth/authenticate", name=name, password=name)
            self._tokens[name] = login["token"]

    def root(self) -> HttpApi:
        """Return the leader's API as root.

        Raises:
            BenchError: There is no leader, or a node exited.
        """
        self._system.check_alive()
        for url in self._system.urls:
            api = HttpApi(url, self._system.ca_file, self._tokens["root"])
            status = api.call("POST", "/v3/maintenance/status")
            if status.get("leader") == status["header"]["member_id"]:
                return api
        raise BenchError(f"{self.name} has lost its leader")

    def user(self) -> HttpApi:
        """Return the leader's API as the limited user."""
        return self.root()._replace(token=self._tokens["service"])

    def revision(self) -> int:
        """Return the current revision."""
        response = self.root().call("POST", "/v3/kv/range", key=_base64(KEYS[0]))
        return int(response["header"]["revision"])

    def compact(self) -> None:
        """Compact all history, so that later runs do not measure a larger store."""
        self.root().send(_v3("kv/compaction", revision=self.revision(), physical=True))


Cluster = V3Cluster | Consul


def _put_all(keys: Sequence[str], *, is_consul: bool) -> Request:
    value = _base64(VALUE)
    if is_consul:
        operations = [{"KV": {"Verb": "set", "Key": key, "Value": value}} for key in keys]
        return Request("PUT", "/v1/txn", json.dumps(operations))
    puts = [{"request_put": {"key": _base64(key), "value": value}} for key in keys]
    return _v3("kv/txn", success=puts)


def fill(cluster: Cluster) -> None:
    """Write the keys and register the instances."""
    api, calls = cluster.root(), CALLS[cluster.name]
    keys = KEYS + MANY_KEYS
    for first in range(0, len(keys), TXN_OPS):
        api.send(_put_all(keys[first : first + TXN_OPS], is_consul=calls is CONSUL))
    for number in range(INSTANCES):
        if calls is KVSTORE:
            target = f"/v1/services/web/i{number}?ttl={TTL_SECONDS}s"
            api.send(Request("PUT", target, f"{ADDRESS}:80"))
        elif calls is ETCD:
            key, value = _base64(f"services/web/i{number}"), _base64(f"{ADDRESS}:80")
            api.send(_v3("lease/grant", ID=number + 1, TTL=TTL_SECONDS))
            api.send(_v3("kv/put", key=key, value=value, lease=number + 1))
        else:
            service = {"ID": f"i{number}", "Service": "web", "Address": ADDRESS, "Port": 80}
            api.call("PUT", "/v1/catalog/register", Node="host", Address="host", Service=service)


def run(cluster: Cluster, workload: str, seconds: int, scratch_dir: Path) -> Run:
    """Send one workload, with one load generator for each member.

    Raises:
        BenchError: A load generator failed, or the responses were not successes.
    """
    call, api, before = CALLS[cluster.name][workload], cluster.user(), cluster.revision()
    apis = [api._replace(url=url) for url in cluster.urls]
    (scratch_dir / "requests.tsv").write_text("".join("\t".join(it) + "\n" for it in call.requests))
    (scratch_dir / "openssl.cnf").write_text(OPENSSL_CONFIG)
    start = time.monotonic() + CONNECT_SECONDS

    def send(member: HttpApi, connections: int) -> Run:
        return _wrk(member, connections, seconds, scratch_dir, start)

    with ThreadPoolExecutor(len(apis)) as pool:
        result = load.combine(list(pool.map(send, apis, load.shares(CONNECTIONS, len(apis)))))
    sample = api.send(call.requests[0])
    if problem := check(call, result, sample, cluster.revision() - before):
        raise BenchError(f"{cluster.name}: {workload}: {problem}")
    return result


def _wrk(api: HttpApi, connections: int, seconds: int, directory: Path, start: float) -> Run:
    command = [
        *("env", f"OPENSSL_CONF={directory / 'openssl.cnf'}"),
        *(load.wrk(), "-t1", f"-c{connections}", f"-d{seconds}s", "--timeout=10s"),
        *(f"--header={header}: {value}" for header, value in api.headers.items()),
        *("-s", str(SCRIPT), api.url),
        *("--", str(directory / "requests.tsv"), str(start), str(connections)),
    ]
    return load.run_wrk(command, seconds + load.START_SECONDS_MAX)


def check(call: Call, result: Run, sample: bytes, writes: int) -> str:
    """Return why a run is invalid, or "" if it is valid.

    Inspecting each response would slow the load generator, which shares the CPUs with the nodes.

    Args:
        call: The workload.
        result: The result from the load generator.
        sample: The body of one response, requested after the run.
        writes: Number of revisions that the store gained during the run.
    """
    if not result.succeeded or result.errors > ERROR_SHARE_MAX * result.requests:
        return f"{result.errors} errors in {result.requests} responses"
    if call.marker and sample.count(call.marker.encode()) != call.count:
        return f"expected {call.count} times {call.marker[:20]!r} in {sample[:200]!r}"
    if result.bytes < len(sample) * result.succeeded:
        return f"{result.succeeded} responses had {result.bytes} bytes; expected {len(sample)} each"
    if call.writes and writes < result.succeeded:
        return f"{result.succeeded} writes were acknowledged, {writes} were applied"
    return ""
