"""A check of REST exchanges against the OpenAPI document."""

import json
from typing import Any
from urllib.parse import parse_qsl

from kvstore.errors import KvError
from kvstore.member.api.openapi import document
from kvstore.member.api.rest.router import RestRouter
from tests.kvstore.member.api.json_schema import faults

DOCUMENT = document("3.7.1")
JSON = "application/json"
LISTINGS = {"prefix": "Listing", "history": "History", "children": "Children"}
"""The schemas of ``GET /v1/kv/``, whose union also allows any stored JSON value."""


def check_exchange(
    router: RestRouter, method: str, target: str, body: bytes, response: Any
) -> None:
    """Assert that the document describes a response, and allows the request if it succeeded."""
    path, _, query = target.partition("?")
    try:
        rest = router.route(method, path).declared.rest
    except KvError:
        return
    operation = DOCUMENT["paths"][rest.path][rest.method.lower()]
    described = operation["responses"][str(response.status)]
    given = dict(parse_qsl(query, keep_blank_values=True))
    if response.status < 400:
        assert _request_faults(operation, given, body) == [], target
    own = {
        name.lower() for name in response.headers if name.lower().startswith(("etag", "x-kvstore-"))
    }
    assert own <= set(map(str.lower, described.get("headers", ()))), target
    media = response.headers.get("Content-Type", "").partition(";")[0]
    assert not media or media in described["content"], target
    if media == JSON and method != "HEAD":
        schema = described["content"][JSON]["schema"]
        if operation["operationId"] == "get_key" and response.status == 200:
            for name in LISTINGS.keys() & given.keys():
                schema = {"$ref": f"#/components/schemas/{LISTINGS[name]}"}
        is_view = operation["operationId"] == "get_config" and "format" not in given
        if is_view and response.status == 200:
            # The operation declares any object, so that generated clients can read documents.
            schema = {"$ref": "#/components/schemas/ConfigView"}
        if "explain" in given and response.status == 200:
            schema = {"$ref": "#/components/schemas/ConfigExplanation"}
        assert faults(json.loads(response.body), schema, DOCUMENT) == [], target


def _request_faults(operation: Any, given: dict[str, str], body: bytes) -> list[str]:
    schemas = {each["name"]: each["schema"] for each in operation["parameters"]}
    result = []
    for name, value in given.items():
        if schemas[name]["type"] == "string":
            result += faults(value, schemas[name], DOCUMENT, name)
    content = operation.get("requestBody", {}).get("content", {})
    if JSON in content and body.startswith(b"{"):
        result += faults(json.loads(body), content[JSON]["schema"], DOCUMENT)
    return result
