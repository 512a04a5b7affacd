"""The OpenAPI 3.1 document, generated from the same tables and messages that serve the API.

Request schemas are as lenient as the decoder, allowing nulls and numbers for strings. Response
schemas have exact types, so a message used in both directions has two schemas.

Responses allow additional properties, so that a generated client accepts a later release's fields.
"""

from collections.abc import Iterable
from typing import Any, Final

from msgspec import Struct

from kvstore.member.api.error_map import HTTP_STATUS, reason
from kvstore.member.api.openapi_operational import OPEN, PLAIN_PATHS, STRING, response_object
from kvstore.member.api.rest.openapi import TAG, RestDescription
from kvstore.types.calls import CALLS, PREFIXES
from kvstore.types.rows import Row, Shape
from kvstore.types.schema import Field, FieldKind, fields_of

type Json = dict[str, Any]

_INTEGERS: Final = {
    FieldKind.INT64: ("int64", -(1 << 63), (1 << 63) - 1),
    FieldKind.UINT64: ("uint64", 0, (1 << 64) - 1),
    FieldKind.UINT32: ("uint32", 0, (1 << 32) - 1),
}
_DECIMAL: Final = "^-?(0|[1-9][0-9]*)$"
_BASE64: Final = "^[A-Za-z0-9+/]*={0,2}$"

_DESCRIPTION: Final = """\
## REST

The routes under `/v1/` take plain keys, values and JSON:

    curl -X PUT http://127.0.0.1:2379/v1/kv/config/shop/db/host -d db1
    curl 'http://127.0.0.1:2379/v1/config?prefix=config/shop/&format=json'
    curl -X PUT 'http://127.0.0.1:2379/v1/services/shop/shop-1?ttl=30s' -d 10.0.0.7:8080

## etcd's API

`/v3/` is etcd's v3 API as JSON over HTTP. Every call is a POST; `/v3beta` serves the same paths.

Keys and values are base64-encoded. 64-bit integers are strings in responses, and strings or numbers
in requests. Default values (0, false, "", an empty list, an enum's first value) are omitted from
responses and optional in requests. Field names may be snake_case or camelCase (`range_end`,
`rangeEnd`), and unknown fields are ignored. An empty body is an empty request.

Streams return one JSON object per line, `{"result": …}`, and end with `{"error": …}` on failure.
Every path is also available over WebSocket, where each client message is a request and each line
of the response is a message.
"""

_STREAM_NOTES: Final = {
    Shape.SERVER_STREAM: "Takes one request and returns one JSON object per line.",
    Shape.BIDI_STREAM: ("Takes a sequence of requests and returns one JSON object per line."),
    Shape.BLOCKING: "May block indefinitely. Closing the connection cancels the request.",
}

_DETAILS: Final[Json] = {
    "type": "array",
    "description": "A hint for fixing the error, as a google.rpc.LocalizedMessage.",
    "items": response_object({"@type": STRING, "locale": STRING, "message": STRING}),
}
_ERROR: Final = response_object(
    {
        "error": STRING,
        "message": STRING,
        "code": {"type": "integer", "description": "gRPC code.", "minimum": 1, "maximum": 16},
        "details": _DETAILS,
        "kind": STRING | {"description": "As in `RestError`. etcd's errors never have it."},
    },
    optional=["details", "kind"],
    description="`error` and `message` are the same; etcd's versions differ in which they send.",
)
_STREAM_ERROR_FIELDS: Final[Json] = {
    "grpc_code": {"type": "integer", "minimum": 1, "maximum": 16},
    "http_code": {"type": "integer", "minimum": 400, "maximum": 599},
    "message": STRING,
    "http_status": STRING,
    "code": {"type": "integer", "minimum": 1, "maximum": 16},
    "details": _DETAILS,
}
_STREAM_ERROR: Final = response_object(
    {"error": response_object(_STREAM_ERROR_FIELDS, optional=["details"])},
    description="The error that ends a stream. `code` and `grpc_code` are equal.",
)
_PARAMETERS: Final[Json] = {
    "timeout": {
        "name": "Grpc-Timeout",
        "in": "header",
        "description": "The timeout: a number followed by a unit (H, M, S, m, u or n).",
        "schema": {"type": "string", "pattern": "^[0-9]{1,8}[HMSmun]$"},
    },
    "hasLeader": {
        "name": "Grpc-Metadata-Hasleader",
        "in": "header",
        "description": "If `true`, fail immediately when the cluster has no leader.",
        "schema": {"type": "string", "enum": ["true", "false"]},
    },
}

_TOKEN: Final[Json] = {
    "type": "apiKey",
    "in": "header",
    "name": "Authorization",
    "description": "A token from `/v3/auth/authenticate`, optionally prefixed with `Bearer `.",
}

_STATUSES: Final = sorted({*HTTP_STATUS.values(), 408, 421} - {200})


def document(version: str) -> Json:
    """Build the OpenAPI document for a server version."""
    schemas = _Schemas()
    rows = [row for row in CALLS if row.path]
    paths: Json = {PREFIXES[0] + row.path: {"post": _operation(row, schemas)} for row in rows}
    services = dict.fromkeys(_tag(row) for row in rows)
    rest = RestDescription()
    assert rest.schemas.keys().isdisjoint(schemas.by_name), "schema names are unique"
    paths = rest.paths | paths | PLAIN_PATHS
    _avoid_go_clashes(paths, schemas.by_name)
    return {
        "openapi": "3.1.0",
        "info": {"title": "kvstore", "description": _DESCRIPTION, "version": version},
        "tags": [{"name": name} for name in (TAG, *services, "Server")],
        "paths": paths,
        "components": {
            "schemas": {"Error": _ERROR, "StreamError": _STREAM_ERROR}
            | rest.schemas
            | schemas.by_name,
            "parameters": _PARAMETERS,
            "securitySchemes": {"token": _TOKEN, "password": {"type": "http", "scheme": "basic"}},
        },
    }


def _avoid_go_clashes(paths: Json, schemas: dict[str, Json]) -> None:
    """Rename the Go types of the schemas whose names oapi-codegen gives to operations' results."""
    for item in paths.values():
        for operation in item.values():
            name = operation["operationId"].title().replace("_", "") + "Response"
            if name in schemas:
                schemas[name]["x-go-name"] = name + "Body"


def _tag(row: Row) -> str:
    return row.service.rpartition(".")[2]


def _operation(row: Row, schemas: _Schemas) -> Json:
    response = schemas.reference(row.response, incoming=False)
    failure: Json = _schema_reference("Error")
    if row.shape.is_stream:
        # An error before the first message sets the status but uses the stream error format.
        failure = {"anyOf": [failure, _schema_reference("StreamError")]}
        line = response_object({"result": response})
        response = {"anyOf": [line, _schema_reference("StreamError")]}
    responses = {
        "200": _response("Success." if not row.shape.is_stream else "Lines of JSON.", response)
    }
    for status in _STATUSES:
        responses[str(status)] = _response(reason(status), failure)
    # Rejected before routing, in plain text.
    responses["421"] = {
        "description": "The host is not in --host-whitelist.",
        "content": {"text/plain": {"schema": {"type": "string"}}},
    }
    operation: Json = {
        "operationId": row.path[1:].replace("/", "_").replace("-", "_"),
        "tags": [_tag(row)],
        "summary": _first_line(row.request),
        "parameters": [{"$ref": f"#/components/parameters/{name}"} for name in _PARAMETERS],
        "requestBody": {
            "content": {"application/json": {"schema": schemas.reference(row.request)}}
        },
        "responses": responses,
        "security": [{}, {"token": []}],
    }
    note = _STREAM_NOTES.get(row.shape)
    if note is not None:
        operation["description"] = note
        operation["x-shape"] = row.shape.value
    return operation


def _response(description: str, schema: Json) -> Json:
    return {"description": description, "content": {"application/json": {"schema": schema}}}


def _schema_reference(name: str) -> Json:
    return {"$ref": f"#/components/schemas/{name}"}


def _first_line(message: type[Struct]) -> str:
    return (message.__doc__ or message.__name__).strip().splitlines()[0]


class _Schemas:
    """The message schemas generated so far."""

    def __init__(self) -> None:
        self.by_name: dict[str, Json] = {}

    def reference(self, message: type[Struct], *, incoming: bool = True) -> Json:
        """Return a reference to a message's schema, generating the schema on first use."""
        name = message.__name__ if not incoming else f"{message.__name__}In"
        if message.__name__.endswith("Request"):
            name = message.__name__
        if name not in self.by_name:
            # Register the name before visiting the fields, because transactions can nest.
            schema = self.by_name[name] = {}
            schema |= self._message(message, incoming)
        return _schema_reference(name)

    def _message(self, message: type[Struct], incoming: bool) -> Json:
        fields = fields_of(message)
        schema: Json = {
            "type": "object",
            "description": " ".join((message.__doc__ or "").split()),
            "properties": {field.name: self._field(field, incoming) for field in fields},
        }
        oneof = [field.name for field in fields if field.oneof is not None]
        if oneof:
            schema["description"] += f" At most one of {', '.join(oneof)}."
        if oneof and len(oneof) == len(fields):
            schema["maxProperties"] = 1
        if not incoming:
            schema |= OPEN
        return schema

    def _field(self, field: Field, incoming: bool) -> Json:
        schema = self._single(field, incoming)
        if field.repeated is not None:
            schema = {"type": "array", "items": schema}
        return {"anyOf": [schema, {"type": "null"}]} if incoming else schema

    def _single(self, field: Field, incoming: bool) -> Json:
        kind = field.kind
        if kind is FieldKind.MESSAGE:
            assert field.message is not None, "a message has a type"
            return self.reference(field.message, incoming=incoming)
        if kind is FieldKind.ENUM:
            assert field.enum_type is not None, "an enum has a type"
            return _enum(field.enum_type.__members__, incoming)
        if kind is FieldKind.BYTES:
            return {"type": "string", "contentEncoding": "base64", "pattern": _BASE64}
        if kind is FieldKind.STRING:
            return {"type": "string"}
        if kind is FieldKind.BOOL:
            return {"type": "boolean"}
        return _integer(kind, incoming)


def _enum(names: Iterable[str], incoming: bool) -> Json:
    """Return an enum's schema. Requests may use numbers; responses do for unknown values."""
    known = {"type": "string", "enum": list(names)}
    low = 0 if incoming else -(1 << 31)
    return {"anyOf": [known, {"type": "integer", "minimum": low, "maximum": (1 << 31) - 1}]}


def _integer(kind: FieldKind, incoming: bool) -> Json:
    form, low, high = _INTEGERS[kind]
    number = {"type": "integer", "format": form, "minimum": low, "maximum": high}
    text = {"type": "string", "format": form, "pattern": _DECIMAL}
    if incoming:
        return {"anyOf": [text, number]}
    return number if kind is FieldKind.UINT32 else text
