"""OpenAPI descriptions of the health, version and metrics endpoints."""

from collections.abc import Container
from typing import Any, Final

from kvstore.member.api.health import CHECKS

type Json = dict[str, Any]

_OBJECT: Final[Json] = {"type": "object"}
STRING: Final[Json] = {"type": "string"}
OPEN: Final[Json] = {"unevaluatedProperties": True}
"""Marks a response to which releases may add properties.

With ``additionalProperties: true``, generated TypeScript could neither distinguish two responses
nor detect a misspelled field.
"""


def response_object(properties: Json, optional: Container[str] = (), **annotations: str) -> Json:
    """Return the schema of a response with these properties, to which releases may add."""
    return {
        "type": "object",
        **annotations,
        "properties": properties,
        "required": [name for name in properties if name not in optional],
        **OPEN,
    }


def _read(
    summary: str,
    media: str,
    schema: Json = STRING,
    *,
    fails: bool = False,
    parameters: tuple[Json, ...] = (),
) -> Json:
    content = {media: {"schema": schema}}
    responses: Json = {"200": {"description": "Success.", "content": content}}
    if fails:
        responses["503"] = {"description": "A check failed.", "content": content}
    name = summary.split(":")[0].replace(" ", "_").lower()
    operation: Json = {
        "operationId": name,
        "tags": ["Server"],
        "summary": f"{summary}.",
        "responses": responses,
    }
    if parameters:
        operation["parameters"] = list(parameters)
    return {"get": operation}


def _query(name: str, description: str, schema: Json) -> Json:
    return {"name": name, "in": "query", "description": description, "schema": schema}


def _list_of(*names: str) -> Json:
    return {"type": "array", "items": {"type": "string", "enum": list(names)}}


_VERBOSE: Final = _query("verbose", "Show every check.", STRING)


def _check_paths() -> Json:
    paths: Json = {}
    for path, names in CHECKS.items():
        exclude = _query("exclude", "Checks to skip.", _list_of(*names))
        paths[path] = _read(
            f"All checks of {path[1:]}", "text/plain", fails=True, parameters=(_VERBOSE, exclude)
        )
        for name in names:
            summary = f"Check {name} of {path[1:]}"
            paths[f"{path}/{name}"] = _read(
                summary, "text/plain", fails=True, parameters=(_VERBOSE,)
            )
    return paths


PLAIN_PATHS: Final[Json] = {
    "/health": _read(
        "Health: check alarms, the leader and a read",
        "text/plain",
        # The body is JSON, but etcd labels it text/plain.
        fails=True,
        parameters=(
            _query("exclude", "Alarms to ignore.", _list_of("NOSPACE", "CORRUPT")),
            _query("serializable", "Skip the leader check.", {"type": "string", "enum": ["true"]}),
        ),
    ),
    **_check_paths(),
    "/version": _read(
        "Version of the member and of the cluster",
        "application/json",
        response_object({"etcdserver": STRING, "etcdcluster": STRING, "storage": STRING}),
    ),
    "/metrics": _read("Metrics: Prometheus text", "text/plain"),
    "/debug/vars": _read("Variables: the metrics as JSON", "application/json", _OBJECT),
    "/openapi.json": _read("Openapi: this document", "application/json", _OBJECT),
}
"""OpenAPI path items, keyed by path."""
