"""A rejected body gets all its problems in one error, and a valid example."""

import codecs
import json
import re
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.member.api.rest import bodies, txn
from kvstore.member.api.rest.bodies import RejectedBodyError, decode_body
from kvstore.member.api.rest.errors import rest_error
from kvstore.member.api.rest.registration import Registration, value_to_store
from kvstore.member.api.rest.route import JSON
from kvstore.member.api.rest.router import GROUPS
from tests.kvstore.member.api.json_schema import faults
from tests.kvstore.member.api.rest.watch_client import Client
from tests.kvstore.member.api.rest_conformance import DOCUMENT

ROUTES = [route for group in GROUPS for route in group.routes() if route.body]
TYPED = [route for route in ROUTES if hasattr(route.body.get(JSON), "example")]


async def rejection(method, path, body):
    with pytest.raises(RejectedBodyError) as raised:
        await Client().ask(method, path, body=json.dumps(body).encode())
    error = json.loads(rest_error(raised.value).body)
    assert faults(error, {"$ref": "#/components/schemas/RestError"}, DOCUMENT) == []
    return error


def parse(data, kind):
    return txn.parse(data) if kind is txn.Txn else decode_body(data, kind)


@pytest.mark.parametrize(
    ("target", "body", "expected"),
    [
        (
            "PUT services/web",
            {"address": "10.0.0.7", "port": 80, "tags": "a", "health": "healthz"},
            ["SERVICE/INSTANCE", "'ttl'", "host:port", "health must be", "tags: ", "`port`"],
        ),
        (
            "POST txn",
            {"compare": [], "if": [{"key": "a"}], "then": [{"op": "put"}, {"put": 1}]},
            [
                "if[0]",
                "`compare`",
                "then[0]",
                "then[1].put",
                "then[1]: missing required field `value`",
            ],
        ),
        (
            "POST rollouts/a/",
            {"changes": [{"key": "a"}, {"key": {"base64": "?"}, "value": 5}], "bake": 1},
            ["changes[0]: needs", "changes[1].key", "changes[1].value", "`bake`"],
        ),
        ("PUT policies/a/", {"schema": {}, "secret": "yes", "keep": 1}, ["secret: ", "`keep`"]),
        ("POST tokens", {"role": "a", "ttl": "1d"}, ["`name`", "ttl: ", "`role`"]),
    ],
)
async def test_all_problems_are_reported_together(target, body, expected):
    method, path = target.split()
    error = await rejection(method, f"/v1/{path}", body)
    for text, problem in zip(expected, error["problems"], strict=True):
        assert text in problem
        assert problem in error["message"]


@pytest.mark.parametrize("route", TYPED, ids=lambda route: route.handler.__name__)
async def test_example_in_the_error_is_accepted(route):
    method, path = route.rest
    query = "prefix=a/" if "prefix" in route.query.parameters else ""
    with pytest.raises(RejectedBodyError) as raised:
        await Client().ask(method, re.sub(r"\{\w+\}", "x", path), query, b"{")
    example = json.dumps(raised.value.example).encode()
    parse(codecs.BOM_UTF8 + example, route.body[JSON])
    if route.body[JSON] is Registration:
        assert value_to_store(codecs.BOM_UTF8 + example) == example


def test_openapi_lists_rest_first_with_valid_examples():
    assert DOCUMENT["tags"][0]["name"] == "REST"
    assert next(iter(DOCUMENT["paths"])) == "/v1/kv/{key}"
    for method, path in (route.rest for route in ROUTES):
        for content in DOCUMENT["paths"][path][method.lower()]["requestBody"]["content"].values():
            assert faults(content["example"], content["schema"], DOCUMENT) == []


@given(st.sampled_from(TYPED), st.data())
def test_any_object_is_accepted_or_has_a_problem(route, data):
    kind = route.body[JSON]
    names = st.sampled_from([*kind.__struct_encode_fields__, "key", "put", "base64"])
    leaves: st.SearchStrategy[object] = st.sampled_from([None, True, -1, 2**70, "", "a", [], {}])
    objects = st.dictionaries(names, leaves, max_size=2)
    body = data.draw(st.dictionaries(names, leaves | objects | st.lists(objects, max_size=2)))
    with suppress(RejectedBodyError):
        parse(json.dumps(body).encode(), kind)


async def test_report_is_bounded():
    for path, name in (("/v1/txn", "then"), ("/v1/tokens", "roles")):
        *listed, last = (await rejection("POST", path, {name: [0] * 100}))["problems"]
        assert (len(listed), last) == (bodies.PROBLEMS_MAX, "further problems are not listed")
    large = {"x" * bodies.EXAMINED_BYTES_MAX: 0}
    first, last = (await rejection("POST", "/v1/tokens", large))["problems"]
    assert (len(first), "too large" in last) == (bodies.PROBLEM_LENGTH_MAX + 1, True)
