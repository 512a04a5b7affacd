"""Route declarations: routing, query parsing, and their agreement with the OpenAPI document."""

import json
import re

import pytest
from multidict import CIMultiDict

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.api.rest.fields import plain
from kvstore.member.api.rest.request import RestRequest
from kvstore.member.api.rest.router import GROUPS
from kvstore.types.calls import CALLS
from tests.kvstore.member.api.json_schema import faults
from tests.kvstore.member.api.rest.watch_client import Client
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_conformance import DOCUMENT
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

ROUTES = [route for group in GROUPS for route in group.routes()]


def routed(method, target, **headers):
    path, _, query = target.partition("?")
    route = Client().router.route(method, path)
    return route, RestRequest(method, route.rest, query, CIMultiDict(headers), b"")


def test_each_operation_in_the_rpc_table_has_one_route():
    declared = [route.rest for route in ROUTES]
    assert len(set(declared)) == len(declared)
    assert {rest for row in CALLS for rest in row.rest} <= set(declared)


@pytest.mark.parametrize("declared", ROUTES, ids=lambda route: route.handler.__name__)
def test_each_declared_path_reaches_its_handler(declared):
    method, path = declared.rest
    assert routed(method, re.sub(r"\{\w+\}", "x", path))[0].declared is declared


@pytest.mark.parametrize(
    ("method", "target", "accept", "expected"),
    [
        ("GET", "/v1/kv/a", "", ""),
        ("GET", "/v1/kv/a?watch", "", "streams"),
        ("GET", "/v1/kv/a?watch=false", "", ""),
        ("GET", "/v1/kv/a?watch=maybe", "", ""),
        ("HEAD", "/v1/kv/a?watch", "", ""),
        ("GET", "/v1/kv/a?search=", "", "streams"),
        ("GET", "/v1/kv/a?prefix", "", ""),
        ("GET", "/v1/kv/a?prefix", "application/x-ndjson", "streams"),
        ("GET", "/v1/kv/a?wait=1s", "", "waits"),
        ("GET", "/v1/kv/a?prefix&from=wait", "", ""),
        ("GET", "/v1/kv/a?wait=1s&typo", "", ""),
        ("GET", "/v1/services/web?watch", "", "streams"),
        ("GET", "/v1/services?wait=1s", "", "waits"),
        ("GET", "/v1/config?prefix=a/&wait=1s", "", "waits"),
        ("GET", "/v1/config?prefix=a/", "", ""),
    ],
)
def test_route_tells_whether_a_request_streams_or_waits(method, target, accept, expected):
    route, request = routed(method, target, Accept=accept)
    assert route.streams(request) == (expected == "streams")
    assert route.waits(request) == (expected == "waits")


def test_prefix_route_without_its_slash_reads_all_keys():
    route, request = routed("GET", "/v1/history")
    assert (route.declared.handler.__name__, request.path) == ("get_history", "")


def test_query_is_parsed_once():
    route, request = routed("GET", "/v1/config?prefix=a/&revision=7&prefix=b%2F&wait=1m30s")
    query = route.query(request)
    assert (query.prefix, query.revision, query.wait) == ([b"a/", b"b/"], 7, 90.0)
    assert route.query(request) is query


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("limit=x", "'limit' requires 'prefix'"),
        ("watch&limit=x", "'limit' cannot be combined with 'watch'"),
        ("prefix&limit=x", "'limit' must be a decimal number"),
    ],
)
async def test_misplaced_parameter_is_reported_before_its_value(query, message):
    with pytest.raises(KvError, match=message):
        await Client().ask("GET", "/v1/kv/a", query)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("lease", "5588885887072016197"),
        ("lease", "-7"),
        ("lease", "0X7FFFFFFFFFFFFFFF"),
        ("ttl", "1.5s"),
        ("ttl", "1h500ms"),
        ("X-Kvstore-Message", "Raise the limit (SHOP-12)."),
        ("If-Match", '"1", W/"12345678901"'),
    ],
)
def test_document_allows_what_a_put_accepts(name, value):
    parameters = DOCUMENT["paths"]["/v1/kv/{key}"]["put"]["parameters"]
    (schema,) = (each["schema"] for each in parameters if each["name"] == name)
    assert faults(value, schema, DOCUMENT) == []


def test_rpc_response_has_a_rest_form():
    sizes = [t.PrefixSize(b"a/", 1, 2), t.PrefixSize(b"\xff", 3, 4)]
    body = plain(t.TopResponse(t.ResponseHeader(), largest=sizes))
    assert body["largest"] == [
        {"prefix": "a/", "keys": 1, "bytes": 2},
        {"prefix_base64": "/w==", "keys": 3, "bytes": 4},
    ]
    assert faults(body, {"$ref": "#/components/schemas/Top"}, DOCUMENT) == []


@scenario()
async def test_bodies_that_are_encoded_by_hand_match_their_structs(cluster: Cluster) -> None:
    # RestClient validates each response.
    client = RestClient(cluster[0])
    await client("PUT", "/v1/kv/app/text?ttl=60", b"1")
    await client("PUT", "/v1/kv/app/%FF", b"\xff")
    instance = {"address": "a:1", "weight": 2, "tags": ["t"], "metadata": {"a": "b"}, "zone": "z"}
    await client("PUT", "/v1/services/web/1?ttl=60", json.dumps(instance).encode())
    await client("PUT", "/v1/kv/services/web/2", b"{not an instance")
    await client("PUT", "/v1/instances/one?prefix=app/", b'{"revision": 2}')
    operations = [{"get": "app/", "prefix": True}, {"put": "a", "value": ""}, {"delete": "b"}]
    result = await client("POST", "/v1/txn", json.dumps({"then": operations}).encode())
    assert len(result.json["results"]) == 3
    for target, name, count in [
        ("/v1/kv/app/?prefix", "kvs", 2),
        ("/v1/kv/app/?prefix&keys_only&limit=1", "kvs", 1),
        ("/v1/config?prefix=app/&prefix=other/", "layers", 2),
        ("/v1/services/web", "instances", 2),
        ("/v1/rollouts/app/", "instances", 1),
    ]:
        assert len((await client("GET", target)).json[name]) == count


@scenario()
async def test_policy_flags_are_not_confused(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    for rule in ("secret", "require_message"):
        await client("PUT", f"/v1/policies/{rule}/", json.dumps({rule: True}).encode())
        policy = (await client("GET", f"/v1/policies/{rule}/")).json
        assert {name for name, value in policy.items() if value is True} == {rule}
