"""The ``/v1/gateway`` endpoints."""

import json
from collections.abc import Callable, Iterator
from hashlib import sha256
from typing import Any

import pytest
from multidict import CIMultiDict

from kvstore.client import Store
from kvstore.errors import KvError
from kvstore.member.api.openapi import document
from kvstore.member.api.rest import gateway
from kvstore.member.api.rest.errors import rest_error
from kvstore.member.api.rest.request import RestRequest
from kvstore.member.api.rest.router import RestRouter
from kvstore.member.rpc import service as services
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.member.server.counters import Counters
from kvstore.member.server.inflight import InflightRequests, idle_timeout
from kvstore.routes.callers.passwords import hash_of_password
from kvstore.testing import MemoryServer
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.json_schema import faults

Ask = Callable[..., tuple[int, Any]]


@pytest.fixture
def server() -> Iterator[MemoryServer]:
    with MemoryServer() as server:
        yield server


@pytest.fixture
def db(server: MemoryServer) -> Iterator[Store]:
    with server.connect() as db:
        db.put("services/web/1", "10.0.0.7:80")
        db.put("services/web/2", '{"address": "10.0.0.8:80", "draining": true}')
        digest = sha256(b"secret").hexdigest()
        password = hash_of_password("pw", 4)
        db.put(
            "gateway/consumers/ada",
            f"groups: [staff]\nkeys:\n  - sha256: {digest}\npassword: {password}\n",
        )
        db.put("gateway/routes/shop", "path: /shop/*\nservice: web\nallow: {groups: [staff]}\n")
        yield db


@pytest.fixture
def ask(server: MemoryServer, db: Store) -> Ask:
    service = services.of_node(server.node)

    async def make() -> RestRouter:
        running = InflightRequests(Counters()).stream
        return RestRouter(service, running, idle_timeout, lambda: CountedBudget(1000), 100_000)

    router = server.run(make())

    async def response(method: str, path: str, body: bytes) -> tuple[int, Any]:
        route = router.route(method, path)
        request = RestRequest(method, route.rest, "", CIMultiDict(), body)
        try:
            result = await router.respond(route, request, ANONYMOUS_CALLER)
        except KvError as error:
            result = rest_error(error)
        assert not isinstance(result, tuple), "no stream"
        return result.status, json.loads(result.body)

    def explain(
        url: str = "", *, path: str = "/v1/gateway/explain", **more: Any
    ) -> tuple[int, Any]:
        if path != "/v1/gateway/explain":
            return server.run(response("GET", path, b""))
        return server.run(response("POST", path, json.dumps({"url": url, **more}).encode()))

    return explain


def test_explain_names_route_consumer_and_instances(ask: Ask) -> None:
    status, result = ask("http://x/shop/a?b", headers=["X-API-Key: secret"])
    assert (status, result["route"], result["service"]) == (200, "shop", "web")
    assert (result["consumer"], result["refusal"], result["problems"]) == ("ada", None, [])
    assert [(each["name"], each["why_not"]) for each in result["instances"]] == [
        ("1", ""),
        ("2", "it is draining"),
    ]
    assert result["sent"]["target"] == "/shop/a?b"
    schema = {"$ref": "#/components/schemas/GatewayExplanation"}
    assert faults(result, schema, document("3.7.1")) == []


def test_consumer_is_identified_by_password_or_name(ask: Ask) -> None:
    right, wrong = ("Authorization: Basic " + text for text in ("YWRhOnB3", "YWRhOm5v"))
    assert ask("http://x/shop/", headers=[right])[1]["consumer"] == "ada"
    assert ask("http://x/shop/", headers=[wrong])[1]["refusal"]["status"] == 401
    assert ask("http://x/shop/", consumer="ada")[1]["refusal"] is None
    assert ask("http://x/shop/")[1]["refusal"]["status"] == 401


def test_invalid_explain_request_is_rejected(ask: Ask) -> None:
    for more, text in (
        ({"consumer": "bob"}, "consumer bob not found"),
        ({"method": "G T"}, "gateways would respond with 501"),
        ({"headers": ["a: b\r\nc: d"]}, "must not contain line breaks"),
        ({"header": []}, "allowed fields: url, method"),
        ({"headers": "a"}, "Expected `array`"),
    ):
        status, rejected = ask("http://x/", **more)
        assert (status, text in rejected["message"]) == (400, True), rejected
    assert "invalid URL" in ask("http://[x/")[1]["message"]


def test_invalid_documents_are_treated_as_gateways_treat_them(ask: Ask, db: Store) -> None:
    db.put("gateway/routes/shop", "path: /shop/*\nservce: web\n", force=True)
    result = ask("http://x/shop/a", consumer="ada")[1]
    assert result["route"] == "shop"
    (problem,) = result["problems"]
    assert 'line 2: unknown field "servce"' in problem
    assert "its last valid version is in effect" in problem
    (route,) = ask(path="/v1/gateway/routes")[1]["routes"]
    assert 'line 2: unknown field "servce"' in route["problem"]


def test_routes_are_described(ask: Ask) -> None:
    result = ask(path="/v1/gateway/routes")[1]
    (route,) = result["routes"]
    assert (route["name"], route["path"], route["groups"]) == ("shop", "/shop/*", ["staff"])
    assert route["targets"] == [{"service": "web", "version": "", "weight": 1}]
    schema = {"$ref": "#/components/schemas/GatewayRoutes"}
    assert faults(result, schema, document("3.7.1")) == []


def test_inherited_rule_is_listed_and_explained(ask: Ask, db: Store) -> None:
    db.put("gateway/routes/slow", "path: /shop/export\nservice: web")
    db.put("gateway/routes/up", "path: /shop/up\nservice: web\nallow: anyone")
    listing = ask(path="/v1/gateway/routes")[1]
    _, slow, up = listing["routes"]
    assert slow["inherited"] == [{"route": "shop", "whole": True}]
    assert (up["anyone"], "inherited" in up) == (True, False)
    assert faults(listing, {"$ref": "#/components/schemas/GatewayRoutes"}, document("3.7.1")) == []
    result = ask("http://x/shop/export")[1]
    assert result["inherited"] == [{"route": "shop", "callers": ["the group staff"]}]
    assert result["refusal"]["status"] == 401


def test_oversized_configuration_points_to_the_cli(
    ask: Ask, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gateway, "KEYS_MAX", 2)
    status, rejected = ask("http://x/")
    assert (status, "kvstore gateway explain" in rejected["detail"]) == (429, True)


def test_auth_service_is_listed_and_explained(ask: Ask, db: Store) -> None:
    db.put("gateway/issuers/sso", "{service: web, path: /, groups: [staff], headers: [X-User]}")
    check = {
        "name": "sso",
        "service": "web",
        "path": "/",
        "groups": ["staff"],
        "headers": ["x-user"],
    }
    listing = ask(path="/v1/gateway/routes")[1]
    assert listing["issuers"] == [check]
    assert listing["routes"][0]["auth_services"] == ["sso"]
    result = ask("http://a.test/shop/x", headers=["X-API-Key: unknown"])[1]
    assert result["refusal"] is None
    assert result["auth_service"] == check
    assert "auth_service" not in ask("http://a.test/shop/x", headers=["X-API-Key: secret"])[1]
