"""Schemathesis hooks for streams, truncated bodies and errors identified by their message.

Schemathesis itself generates requests from the schemas and validates unary responses.
"""

import json
from typing import Any

import requests
import schemathesis
from hypothesis import strategies as st
from schemathesis.specs.openapi.checks import response_schema_conformance

from kvstore.errors import Code, ErrorKind
from tests.kvstore.member.api.json_schema import faults

TIMEOUT_HEADER = {"Grpc-Timeout": "100m"}
"""The deadline for streams and blocking calls, which would otherwise never end."""

# Errors that etcd reports as Unknown or with a 500 status, identified by their message.
KNOWN_500 = {
    (kind.code, kind.message) for kind in ErrorKind if kind.code in (Code.UNKNOWN, Code.DATA_LOSS)
}
# Lock and Election call the other services as clients, and lose their error codes.
KNOWN_500_OF_CLIENTS = {(Code.UNKNOWN, kind.message) for kind in ErrorKind}
CLIENTS = ("/v3/lock/", "/v3/election/")


def shape(operation: Any) -> str:
    """Return the operation's shape if it streams or blocks."""
    return str(operation.definition.raw.get("x-shape", ""))


@schemathesis.hook
def before_generate_case(context: Any, strategy: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    """Truncate one body in four, or replace it with garbage."""

    def cut(case: Any, length: int, garbage: bytes) -> Any:
        if case.method == "POST":
            case.body = (garbage or json.dumps(case.body, default=str).encode())[:length]
        return case

    cuts = st.builds(cut, strategy, st.integers(0, 200), st.binary(max_size=200))
    return st.one_of(strategy, strategy, strategy, cuts)


@schemathesis.hook
def before_call(context: Any, case: Any, kwargs: Any) -> None:
    """Set a deadline on streams and blocking calls."""
    if shape(case.operation):
        case.headers.update(TIMEOUT_HEADER)


@schemathesis.hook
def after_call(context: Any, case: Any, response: Any) -> None:
    """Disarm alarms, which would make most later requests fail."""
    if case.path == "/v3/maintenance/alarm" and response.status_code == 200:
        for alarm in response.json().get("alarms", []):
            body = {"action": "DEACTIVATE", **alarm}
            requests.post(response.request.url, json=body, timeout=response.elapsed + 10)


@schemathesis.check
def matches_openapi_document(context: Any, response: Any, case: Any) -> None:
    """Validate a response against the OpenAPI document, line by line for a stream."""
    reply = case.operation.definition.raw["responses"].get(str(response.status_code), {})
    schema = reply.get("content", {}).get("application/json", {}).get("schema")
    if schema is None or response.headers["content-type"] != ["application/json"]:
        return
    if response.status_code == 200 and "stream" in shape(case.operation):
        for line in response.content.splitlines():
            found = faults(json.loads(line), schema, case.operation.schema.raw_schema)
            assert not found, f"{found}: {line!r}"
        return
    response_schema_conformance(context, response, case)
    # Unlike the published schemas, this rejects undocumented fields.
    errors = faults(response.json(), schema, case.operation.schema.raw_schema)
    assert not errors, f"{errors}: {response.content!r}"
    if response.status_code == 500:
        value = response.json()
        # A stream's error is nested in another object.
        fields = value["error"] if isinstance(value.get("error"), dict) else value
        error = (fields.get("code"), fields.get("message"))
        of_client = case.path.startswith(CLIENTS) and error in KNOWN_500_OF_CLIENTS
        assert of_client or error in KNOWN_500, f"500: {error}"
