"""The OpenAPI paths and schemas of the REST API, generated from the route declarations."""

import re
from collections.abc import Mapping, Sequence
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, Union, get_args, get_origin

import msgspec

from kvstore.member.api.error_map import HTTP_STATUS, reason
from kvstore.member.api.openapi_operational import OPEN
from kvstore.member.api.rest.document_reads import ConfigView
from kvstore.member.api.rest.errors import RestError
from kvstore.member.api.rest.explain import ConfigExplanation
from kvstore.member.api.rest.fields import Base64
from kvstore.member.api.rest.keys import KeyQuery, Listing
from kvstore.member.api.rest.modes import Mode, select_mode
from kvstore.member.api.rest.route import JSON, REVISION, TAGGED, Returns, Route
from kvstore.member.api.rest.router import GROUPS
from kvstore.member.api.rest.type_warnings import WARNING
from kvstore.types import FrozenRecord, Record

type Json = dict[str, Any]

TAG: Final = "REST"

_BYTES: Final = "application/octet-stream"
_LIST: Final = select_mode(KeyQuery.modes, ["prefix"])

_PATH_EXAMPLES: Final = {
    "key": "config/shop/db/host",
    "prefix": "config/shop/",
    "instance": "shop-1",
    "lease": "0x5c1e7a90b3d2f401",
}
_HEADERS: Final[dict[str, tuple[type, str]]] = {
    "If-Match": (str, 'Proceed only if the revision matches one of these tags ("42"), or *.'),
    "If-None-Match": (str, "Proceed only if no tag matches. With PUT, * creates only a new key."),
    "Last-Event-ID": (int, "Report changes after this revision. Overrides 'revision'."),
    "X-Kvstore-Message": (str, "Why the write is made: up to 1,024 bytes, percent-encoded UTF-8."),
    "X-Kvstore-Commit": (str, "The Git commit that the write comes from."),
    "X-Kvstore-Emergency": (
        str,
        "`true` bypasses the rollout rules, for root or an admin. It needs a message.",
    ),
    "X-Kvstore-Refresh": (
        str,
        "Marks an agent's own read. With 'idle', a failure raises no alert.",
    ),
    "ETag": (str, "The revision of the key's last change, or a document's hash, in quotes."),
    "X-Kvstore-Revision": (int, "The store's revision as of the response."),
    "X-Kvstore-Create-Revision": (int, "The revision that created the key."),
    "X-Kvstore-Version": (int, "The number of writes since the key was created."),
    "X-Kvstore-Lease": (str, "The decimal ID of the key's lease."),
    "X-Kvstore-More": (str, "`true` if 'limit' ends a list of lines before its last key."),
    "X-Kvstore-Warning": (str, "A parameter had no effect, or a value lacks its key's type."),
    "X-Kvstore-Empty-Prefix": (str, "A prefix that has no keys, percent-encoded; one for each."),
    "X-Kvstore-Rollout": (str, "The rollouts whose candidates a document includes, if any."),
    "X-Kvstore-Lost-Rules": (str, "The rules that keys lost."),
    "X-Kvstore-Cause-Length": (int, "How many characters of the error precede its advice."),
}
_ADVISED: Final = ("X-Kvstore-Cause-Length",)
_FAILURES: Final = (
    *(
        Returns(
            RestError,
            (*TAGGED, *_ADVISED) if status in (404, 412) else _ADVISED,
            status,
            reason(status),
        )
        for status in sorted({*HTTP_STATUS.values(), 405, 408, 412, 413, 415} - {200})
    ),
    Returns(None, (), 421, "The host is not in --host-whitelist.", ("text/plain",)),
)
_PLAIN_TYPES: Final[dict[object, Json]] = {
    str: {"type": "string"},
    int: {"type": "integer", "format": "int64"},
    float: {"type": "number"},
    bool: {"type": "boolean"},
    dict: {"type": "object"},
    NoneType: {"type": "null"},
    Any: {},
    msgspec.Raw: {},
}


class RestDescription:
    """The path items of all routes, and the schemas that they refer to."""

    def __init__(self) -> None:
        self.paths: Json = {}
        self.schemas: Json = {}
        self._named: dict[str, type] = {}
        for group in GROUPS:
            for route in group.routes():
                method, path = route.rest
                self.paths.setdefault(path, {})[method.lower()] = self._operation(route)
        self.paths["/v1/kv/{directory}/"] = {"get": self._list_keys()}
        # get_config declares any object, and its description refers to these schemas.
        self.schema(ConfigView)
        self.schema(ConfigExplanation)

    def _operation(self, route: Route) -> Json:
        parameters = [
            {"name": name, "in": "path", "required": True, "schema": self.schema(str)}
            | {"example": _PATH_EXAMPLES.get(name, "shop")}
            for name in re.findall(r"\{(\w+)\}", route.rest.path)
        ]
        parameters += [
            {"name": name, "in": "query", "description": f"{text[0].upper()}{text[1:]}."}
            | {"required": syntax.is_required, "schema": syntax.schema}
            for name, (_, _, syntax, text, _) in route.query.parameters.items()
        ]
        parameters += [{"name": it, "in": "header", **self._header(it)} for it in route.headers]
        declared = {it.status for it in route.returns}
        warning = (WARNING,) if route.query.may_warn else ()
        responses = [it._replace(headers=it.headers + warning) for it in route.returns]
        responses += [it for it in _FAILURES if it.status not in declared]
        operation: Json = {
            "operationId": route.handler.__name__,
            "tags": [TAG],
            "summary": _summary(route.handler),
            "parameters": parameters,
            "responses": {str(it.status): self._response(it) for it in responses},
            "security": [{}, {"token": []}, {"password": []}],
        }
        if route.query.modes[-1].summary:
            operation["description"] = _describe_modes(route.query.modes)
        if route.body:
            content = self._content(route.body)
            for media, kind in route.body.items():
                content[media]["example"] = getattr(kind, "example", route.example)
            operation["requestBody"] = {"content": content}
        if "wait" in route.query.parameters:
            operation["x-shape"] = "may wait"
        return operation

    def _list_keys(self) -> Json:
        """Describe a list on its own, for clients that decode one media type per operation."""
        get_key: Json = self.paths["/v1/kv/{key}"]["get"]
        prefix = {"type": "boolean", "enum": [True], "default": True}
        options = _LIST.names - {"prefix"}
        return get_key | {
            "description": _describe_modes([_LIST]),
            "operationId": "list_keys",
            "summary": "List the keys that start with a directory and a slash.",
            "parameters": [
                {"name": "directory", "in": "path", "required": True, "schema": self.schema(str)},
                {"name": "prefix", "in": "query", "required": True, "schema": prefix},
                *(each for each in get_key["parameters"] if each["name"] in options),
            ],
            "responses": get_key["responses"] | {"200": self._response(Returns(Listing, REVISION))},
        }

    def _header(self, name: str) -> Json:
        kind, description = _HEADERS[name]
        return {"description": description, "schema": self.schema(kind)}

    def _response(self, returns: Returns) -> Json:
        response: Json = {"description": returns.description or _summary(returns.json)}
        if returns.headers:
            response["headers"] = {name: self._header(name) for name in returns.headers}
        bodies = ({JSON: returns.json} if returns.json else {}) | dict.fromkeys(returns.media, str)
        if bodies:
            response["content"] = self._content(bodies)
            for media in response["content"].values():
                self._open(media["schema"])
        return response

    def _open(self, schema: Json) -> None:
        """Allow additional properties in the parts that a response shares with request bodies."""
        if "$ref" in schema:
            schema = self.schemas[schema["$ref"].rpartition("/")[2]]
        if schema.get("additionalProperties") is False:
            del schema["additionalProperties"]
            schema |= OPEN
        parts = [*schema.get("properties", {}).values(), *schema.get("anyOf", ())]
        for part in (*parts, schema.get("items"), schema.get("additionalProperties")):
            if isinstance(part, dict):
                self._open(part)

    def _content(self, bodies: Mapping[str, object]) -> Json:
        # Some generators decode every body by the first media type, so raw values go first.
        raw = (
            {_BYTES: {"schema": {"type": "string", "format": "binary"}}} if _BYTES in bodies else {}
        )
        return raw | {it: {"schema": self.schema(bodies[it])} for it in bodies if it != _BYTES}

    def schema(self, kind: Any) -> Json:
        """Return the JSON Schema of a type. A struct with a public name becomes a reference."""
        origin, arguments = get_origin(kind), get_args(kind)
        if origin is Annotated:
            schema = self.schema(arguments[0])
            for meta in arguments[1:]:
                schema = schema | _constraints(meta)
            return schema
        if kind == dict[str, Any] | None:
            # With anyOf, openapi-generator writes Java that does not compile.
            return {"type": ["object", "null"], "additionalProperties": True}
        if origin in (Union, UnionType):
            options = [self.schema(each) for each in arguments if each is not msgspec.UnsetType]
            return {"anyOf": options} if len(options) > 1 else options[0]
        if origin is Literal:
            return {"type": "string", "enum": list(arguments)}
        if origin in (list, tuple):
            return {"type": "array", "items": self.schema(arguments[0])}
        if origin is dict:
            return {"type": "object", "additionalProperties": self.schema(arguments[1]) or True}
        if kind in _PLAIN_TYPES:
            return _PLAIN_TYPES[kind]
        name = kind.__name__.removesuffix("Response")
        if name.startswith("_") or (_is_record(kind) and name == kind.__name__):
            return self._object(kind)
        if name not in self._named:
            self._named[name] = kind
            self.schemas[name] = {"description": _summary(kind), **self._object(kind)}
        assert self._named[name] is kind, f"two structs are named {name}"
        return {"$ref": f"#/components/schemas/{name}"}

    def _object(self, kind: type[msgspec.Struct]) -> Json:
        # Only request bodies forbid unknown fields. In a response, even defaults are present.
        is_request = kind.__struct_config__.forbid_unknown_fields and not _is_record(kind)
        properties: Json = {}
        required = []
        for field in msgspec.structs.fields(kind):
            name = field.encode_name
            if field.type is bytes:
                properties |= {name: self.schema(str), f"{name}_base64": self.schema(Base64)}
            elif name != "header":
                properties[name] = self.schema(field.type)
                if field.required if is_request else msgspec.UnsetType not in get_args(field.type):
                    required.append(name)
        schema: Json = {"type": "object", "properties": properties, "required": required}
        return schema | ({"additionalProperties": False} if is_request else OPEN)


def _describe_modes(modes: Sequence[Mode]) -> str:
    """Return a route's modes as a Markdown table."""
    lines = ["| Mode | Effect | Options | Ignored, with a warning |", "|---|---|---|---|"]
    for mode in reversed(modes):
        selectors = " and ".join(mode.selectors) or "default"
        ignored = ", ".join(mode.ignores)
        lines.append(f"| {selectors} | {mode.summary} | {mode.describe_options()} | {ignored} |")
    return "\n".join([*lines, "", "Any other combination of parameters gets 400."])


def _is_record(kind: type) -> bool:
    """Return whether a struct is part of an RPC's response, which ``plain`` converts."""
    return issubclass(kind, Record | FrozenRecord)


def _constraints(meta: msgspec.Meta) -> Json:
    limits = {"minimum": meta.ge, "maximum": meta.le}
    limits |= {"minLength": meta.min_length, "maxItems": meta.max_length}
    given = {name: limit for name, limit in limits.items() if limit is not None}
    return given | (meta.extra_json_schema or {})


def _summary(documented: object) -> str:
    return (documented.__doc__ or "").partition("\n")[0]
