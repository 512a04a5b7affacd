"""REST requests for every route, generated from the parameters in the OpenAPI document."""

import json
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from itertools import combinations, count
from typing import Any, Final, NamedTuple

from kvstore.member.api.openapi import document
from tests.compatibility.differential.comparison import parse, shape
from tests.e2e.processes import READY_SECONDS, wait_for

OPERATIONS: Final = {
    f"{method.upper()} {path}": operation
    for path, item in document("3.7.1")["paths"].items()
    for method, operation in item.items()
    if path.startswith("/v1/")
}

TARGETS: Final = {
    "GET /v1/kv/{key}": "kv/app/db",
    "GET /v1/kv/{directory}/": "kv/app/?prefix",
    "GET /v1/services": "services",
    "GET /v1/services/{service}": "services/web",
    "GET /v1/services/{service}/{instance}": "services/web/a",
    "GET /v1/service-states": "service-states",
    "GET /v1/service-summaries": "service-summaries",
    "GET /v1/policies": "policies",
    "GET /v1/policies/{prefix}": "policies/app/secret/",
    "GET /v1/readers/{prefix}": "readers/app/",
    "GET /v1/config": "config?prefix=app/",
    "GET /v1/rollouts/{prefix}": "rollouts/app/",
    "GET /v1/revisions": "revisions",
    "GET /v1/history/{prefix}": "history/app/",
    "GET /v1/state/{prefix}": "state/app/",
    "GET /v1/cluster": "cluster",
    "GET /v1/cluster/health": "cluster/health",
    "GET /v1/top": "top",
    "GET /v1/gateway/routes": "gateway/routes",
    "GET /v1/leases": "leases",
    "GET /v1/leases/{lease}": "leases/7",
    "PUT /v1/kv/{key}": "kv/written/#",
    "DELETE /v1/kv/{key}": "kv/written/#",
    "POST /v1/txn": "txn",
    "PUT /v1/services/{service}/{instance}": "services/written/a",
    "DELETE /v1/services/{service}/{instance}": "services/written/a",
    "PUT /v1/policies/{prefix}": "policies/rules/#/",
    "PATCH /v1/policies/{prefix}": "policies/rules/0/",
    "DELETE /v1/policies/{prefix}": "policies/rules/#/",
    "POST /v1/validate": "validate",
    "DELETE /v1/readers/{prefix}": "readers/unread/?address=192.0.2.1",
    "PUT /v1/config": "config?prefix=file/#/&format=yaml",
    "PATCH /v1/config": "config?prefix=patched/#/",
    "POST /v1/revert/{prefix}": "revert/file/#/",
    "POST /v1/undo/{prefix}": "undo/patched/0/?dry_run",
    "POST /v1/promote/{prefix}": "promote/promoted/?from=patched/0/&dry_run",
    "PUT /v1/instances/{instance}": "instances/a?prefix=config/shop/&session=s&ttl=5m",
    "POST /v1/rollouts/{prefix}": "rollouts/config/shop/",
    "PATCH /v1/rollouts/{prefix}": "rollouts/config/shop/",
    "DELETE /v1/instances/{instance}": "instances/a?prefix=config/shop/&session=s",
    "POST /v1/gateway/explain": "gateway/explain",
    "POST /v1/tokens": "tokens",
    "GET /v1/tokens": "tokens",
    "PATCH /v1/tokens/{name}": "tokens/shop",
    "DELETE /v1/tokens/{name}": "tokens/shop",
    "PUT /v1/issuers/{name}": "issuers/ci",
    "GET /v1/issuers": "issuers",
    "GET /v1/issuers/{name}": "issuers/ci",
    "DELETE /v1/issuers/{name}": "issuers/ci",
    "GET /v1/whoami": "whoami",
    "GET /v1/access/{key}": "access/app/db",
    "PUT /v1/service-definitions/{service}": "service-definitions/web?dry_run",
    "POST /v1/password": "password",
}
"""The target of each route, in the order of the calls. ``#`` counts the route's requests."""

_VALUES: Final = {
    "against": "services/", "bake": "1h", "depth": "1", "digest": "x", "error": "crashed",
    "format": "json", "from": "app/db", "id": "5c1e7a90b3d2f401", "ids": "7",
    "env_separator": "__", "optional": "app/", "ignore": "latency",
    "allow_missing": "debug", "author": "root", "host": "web1",
    "in": "keys", "instance": "a", "lease": "7", "limit": "1", "profile": "prod", "revision": "2",
    "revisions": "2,3", "search": "db", "separator": "/", "service": "web", "session": "s",
    "since": "1h", "skip": "1", "start": "web", "steps": "1,100%25", "tag": "blue",
    "time": "2100-01-01T00:00:00Z", "timeout": "1h", "ttl": "1h", "under": "app/",
    "version": "1", "wait": "1ms", "zone": "b",
}  # fmt: skip
"""A valid value of each parameter that is not a flag."""

_ROLLOUT: Final = {"id": "5c1e7a90b3d2f401", "changes": [{"key": "config/shop/rps", "value": "5"}]}
_BODIES: Final = {
    "PUT /v1/instances/{instance}": {"revision": 2},
    "POST /v1/rollouts/{prefix}": _ROLLOUT | {"steps": ["1", "100%"]},
    "PUT /v1/issuers/{name}": {"issuer": "https://127.0.0.1:1", "audiences": ["kvstore"]},
    "POST /v1/password": {"current_password": "secret", "new_password": "another"},
}
"""The bodies that replace the document's examples."""

_MEASURED: Final = ("/v1/leases", "/v1/tokens", "/v1/issuers")
"""Like writes, these are compared by their fields and types."""
_LOAD_DEPENDENT: Final = ("/v1/cluster", "/v1/top")
"""Their lists and nulls vary, so only their top-level fields are compared."""
_HEADERS: Final = ("content-type", "etag", "cache-control", "x-kvstore-")


class Request(NamedTuple):
    """One HTTP request."""

    method: str
    target: str
    body: str = ""
    accept: str = ""

    def __str__(self) -> str:
        return f"{self.method} {self.target} {self.accept}".strip()


class Session:
    """An HTTP client of one member."""

    def __init__(self, url: str) -> None:
        self._address = url.removeprefix("http://")
        self.token = ""

    def send(self, request: Request) -> dict[str, Any]:
        """Return the status, the headers and the text of a response, without any events."""
        headers = {"Accept": request.accept or "*/*", "Authorization": self.token}
        with closing(HTTPConnection(self._address, timeout=60)) as connection:
            connection.request(request.method, request.target, request.body.encode(), headers)
            with connection.getresponse() as response:
                fields = {name.lower(): value for name, value in response.getheaders()}
                is_endless = "event-stream" in fields.get("content-type", "")
                return {
                    "status": response.status,
                    "headers": {it: fields[it] for it in fields if it.startswith(_HEADERS)},
                    "body": "" if is_endless else response.read().decode(),
                }

    def require(self, method: str, target: str, body: object = "") -> str:
        """Send a request that must succeed, and return the response's text."""
        response = self.send(Request(method, target, _text(body)))
        assert response["status"] < 300, (target, response)
        return str(response["body"])


def populate(session: Session) -> None:
    """Enable authentication, and write the data that the requests and commands read."""
    send, root = session.require, {"name": "root", "password": "secret"}
    send("POST", "/v3/auth/user/add", root)
    for role in ("root", "shop"):
        send("POST", "/v3/auth/role/add", {"name": role})
    send("POST", "/v3/auth/user/grant", {"user": "root", "role": "root"})
    send("POST", "/v3/auth/enable")
    session.token = json.loads(send("POST", "/v3/auth/authenticate", root))["token"]
    for value in ("db1", "db2"):
        send("PUT", "/v1/kv/app/db", value)
    send("PUT", "/v1/kv/app/dbs/replica", "db3")
    send("PUT", "/v1/policies/app/secret/", {"secret": True})
    send("PUT", "/v1/kv/app/secret/password", "hunter2")
    send("POST", "/v3/lease/grant", {"ID": 7, "TTL": 3600})
    instance = {"address": "127.0.0.1:1", "tags": ["blue"], "version": "1", "zone": "b"}
    send("PUT", "/v1/kv/services/web/a?lease=7", instance)
    send("PUT", "/v1/kv/services/web/b", "127.0.0.1:2")


def requests_of(route: str) -> Iterator[Request]:
    """Yield a route's requests: with up to three parameters for GET, and up to two otherwise."""
    method, operation = route.split()[0], OPERATIONS[route]
    path, _, fixed = TARGETS[route].partition("?")
    examples = [
        it["example"] for it in operation.get("requestBody", {}).get("content", {}).values()
    ]
    body = _text(_BODIES.get(route, next(iter(examples), "")))
    given = {pair.partition("=")[0] for pair in fixed.split("&")}
    pairs = [
        _pair(each["name"], each["schema"])
        for each in operation["parameters"]
        if each["in"] == "query" and each["name"] not in given
    ]
    numbers = count()
    for chosen in _choices(pairs, 3 if method == "GET" else 2):
        query = "&".join(filter(None, [fixed, *chosen]))
        if "revision=2" in chosen:
            # There are later changes, whose response must not race with the timeout.
            query = query.replace("wait=1ms", "wait=30s")
        target = f"/v1/{path}?{query}".removesuffix("?").replace("#", str(next(numbers)))
        yield Request(method, target, body)
        if method == "GET" and (len(chosen) < 3 or "watch" in chosen):
            yield Request("HEAD", target)
        if method == "GET" and "prefix" in chosen:
            yield Request(method, target, accept="application/x-ndjson")


def _choices(pairs: list[str], size_max: int) -> Iterator[tuple[str, ...]]:
    for size in range(size_max + 1):
        yield from combinations(pairs, size)
    for pair in pairs:
        name, has_value, _ = pair.partition("=")
        for value in ("",) if has_value else ("false", "True"):
            yield (f"{name}={value}",)


def _pair(name: str, schema: dict[str, Any]) -> str:
    if schema["type"] == "boolean":
        return name
    choices = schema.get("enum", [_VALUES[name]])
    return f"{name}={_VALUES[name] if _VALUES[name] in choices else choices[0]}"


def _text(body: object) -> str:
    return body if isinstance(body, str) else json.dumps(body)


def _await_canaries(session: Session, target: str) -> None:
    """Wait for the leader's first step, because the response to a retry lists its canaries."""

    def has_canaries() -> bool:
        status = json.loads(session.require("GET", target.partition("?")[0]))
        return all(rollout["canaries"] for rollout in status["rollouts"])

    wait_for("the rollout's canaries", has_canaries, READY_SECONDS)


def record(session: Session) -> dict[str, Any]:
    """Send every request, and return the comparable part of each response."""
    results = {}
    for route in TARGETS:
        for request in requests_of(route):
            response = session.send(request)
            if route == "POST /v1/rollouts/{prefix}":
                _await_canaries(session, request.target)
            response["body"] = parse(response["body"])
            if request.target.startswith(_LOAD_DEPENDENT):
                response["body"] = [dict.fromkeys(each) for each in response["body"]]
            elif not route.startswith("GET") or request.target.startswith(_MEASURED):
                response |= {part: shape(response[part]) for part in ("headers", "body")}
            results[str(request)] = response
    return results
