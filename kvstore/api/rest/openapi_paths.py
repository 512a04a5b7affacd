"""OpenAPI descriptions of the REST endpoints."""

from collections.abc import Mapping
from typing import Final

from kvstore.api.error_map import HTTP_STATUS, reason
from kvstore.api.rest.cluster import LEASES_PARAMETERS
from kvstore.api.rest.keys import DELETE_PARAMETERS, GET_PARAMETERS, PUT_PARAMETERS
from kvstore.api.rest.openapi_schemas import (
    FLAG,
    LEASE,
    MOMENT,
    NONEMPTY,
    NUMBER,
    TEXT,
    TIME,
    Json,
    reference,
)
from kvstore.api.rest.policies import DELETE_POLICY_PARAMETERS, POLICIES_PARAMETERS, SET_PARAMETERS
from kvstore.api.rest.revisions import REVISIONS_PARAMETERS
from kvstore.api.rest.rollouts import (
    CONFIG_PARAMETERS,
    REPORT_PARAMETERS,
    REPORTER_PARAMETERS,
    ROLLOUTS_PARAMETERS,
)
from kvstore.api.rest.services import LIST_PARAMETERS, READ_PARAMETERS, WRITE_PARAMETERS
from kvstore.api.rest.top import TOP_PARAMETERS

TAG: Final = "REST"

_PARAMETERS: Final = {
    "prefix": FLAG,
    "keys_only": FLAG,
    "serializable": FLAG,
    "watch": FLAG,
    "raw": FLAG,
    "history": FLAG,
    "children": FLAG,
    "ignore_case": FLAG,
    "separator": NONEMPTY,
    "search": NONEMPTY,
    "in": {"type": "string", "enum": ["keys", "values"]},
    "time": MOMENT,
    "limit": NUMBER,
    "revision": NUMBER,
    "from": TEXT,
    "wait": TIME,
    "ttl": TIME,
    "lease": LEASE,
    "draining": FLAG,
    **dict.fromkeys(("reveal", "changes", "force", "dry_run"), FLAG),
    **dict.fromkeys(("under", "instance", "session", "digest"), TEXT),
    "revisions": {"type": "string", "pattern": "^[1-9][0-9]{0,8}(,[1-9][0-9]{0,8}){0,9}$"},
    "format": {"type": "string", "enum": ["prometheus"]},
    "skip": NUMBER,
    "depth": NUMBER,
    "sizes": FLAG,
    "ids": {"type": "string", "pattern": "^[0-9]{1,18}(,[0-9]{1,18}){0,9}$"},
}
_HEADERS: Final = {
    "If-Match": 'Proceed only if the revision matches one of these entity tags ("42"), or *.',
    "If-None-Match": "Proceed only if no entity tag matches. With PUT, * creates only a new key.",
    "Last-Event-ID": "Report changes after this revision. Takes precedence over 'revision'.",
    "X-Kvstore-Message": "Why the write is made: up to 1,024 bytes of percent-encoded UTF-8.",
    "X-Kvstore-Commit": "The Git commit that the write comes from.",
}
_TAGS: Final[Json] = {"type": "string", "pattern": '^(\\*|"[0-9]{1,9}")$'}
_PLAIN_TEXT: Final[Json] = {"type": "string", "pattern": "^[A-Za-z0-9 ]{0,100}$"}

_EVENT: Final[Json] = {
    "type": "object",
    "description": "One event; `data` is JSON.",
    "properties": {"event": TEXT, "id": TEXT, "data": TEXT},
}
_ERRORS: Final = sorted({*HTTP_STATUS.values(), 405, 408, 412, 413, 415} - {200})


def _response(description: str, **content: Json | None) -> Json:
    """Describe a response. ``content`` is keyed by the short names in ``_MEDIA``."""
    return {
        "description": description,
        "content": {_MEDIA[name]: {"schema": schema or TEXT} for name, schema in content.items()},
    }


_MEDIA: Final = {
    "json": "application/json",
    "raw": "application/octet-stream",
    "text": "text/plain",
    "events": "text/event-stream",
    "lines": "application/x-ndjson",
}


def _operation(
    name: str,
    summary: str,
    parameters: Mapping[str, str],
    responses: Mapping[int, Json],
    *,
    headers: tuple[str, ...] = (),
    path: tuple[str, ...] = (),
    body: Json | None = None,
) -> Json:
    operation: Json = {
        "operationId": name,
        "tags": [TAG],
        "summary": summary,
        "parameters": [
            *({"name": n, "in": "path", "required": True, "schema": NONEMPTY} for n in path),
            *(_query(n, description) for n, description in parameters.items()),
            *(_header(n) for n in headers),
        ],
        "responses": {
            **{str(status): response for status, response in responses.items()},
            **{
                str(status): _response(reason(status), json=reference("RestError"))
                for status in _ERRORS
            },
            "421": _response("The host is not in --host-whitelist.", text=None),
        },
        "security": [{}, {"token": []}, {"password": []}],
    }
    if body is not None:
        operation["requestBody"] = {"content": body}
    return operation


def _query(name: str, description: str) -> Json:
    return {
        "name": name,
        "in": "query",
        "description": f"{description[0].upper()}{description[1:]}.",
        "schema": _PARAMETERS[name],
    }


def _header(name: str) -> Json:
    schema = NUMBER if name == "Last-Event-ID" else _TAGS if name in _CONDITIONS else _PLAIN_TEXT
    return {"name": name, "in": "header", "description": _HEADERS[name], "schema": schema}


_CONDITIONS: Final = ("If-Match", "If-None-Match")
_ATTRIBUTION: Final = ("X-Kvstore-Message", "X-Kvstore-Commit")
_EMPTY: Final = "Success. ETag is the key's revision."


def _read_services(name: str, summary: str, schema: str, *path: str) -> Json:
    is_list = "instance" not in path
    state = {"anyOf": [reference(schema), reference("Targets")]} if is_list else reference(schema)
    operation = _operation(
        name,
        summary,
        LIST_PARAMETERS if is_list else READ_PARAMETERS,
        {
            200: _response("The current state, or events.", json=state, events=_EVENT),
            304: _response("Nothing changed before the timeout."),
        },
        headers=("Last-Event-ID",),
        path=path,
    )
    return {**operation, "x-shape": "may wait"}


def _layered(operation: Json) -> Json:
    """Make an operation's ``prefix`` parameter a required list instead of a flag."""
    layers = {"required": True, "schema": {"type": "array", "items": TEXT, "minItems": 1}}
    parameters = [p | layers if p["name"] == "prefix" else p for p in operation["parameters"]]
    return operation | {"parameters": parameters}


PATHS: Final[Json] = {
    "/v1/kv/{key}": {
        "get": {
            **_operation(
                "get_key",
                "Read a key, list or search the keys under a prefix, or watch for changes.",
                GET_PARAMETERS,
                {
                    200: _response(
                        "The value, a list, a level of keys, events, or lines of a list or search.",
                        raw=None,
                        text=None,
                        # With 'Accept: application/json', any stored JSON value is possible too.
                        json={"anyOf": [*map(reference, ("Listing", "History", "Children")), {}]},
                        events=_EVENT,
                        lines=None,
                    ),
                    304: _response("The ETag matches, or nothing changed before the timeout."),
                },
                headers=(*_CONDITIONS, "Last-Event-ID"),
                path=("key",),
            ),
            "x-shape": "may wait",
        },
        "put": _operation(
            "put_key",
            "Store the body as the key's value.",
            PUT_PARAMETERS,
            {200: _response(_EMPTY), 201: _response(f"{_EMPTY} The key was created.")},
            headers=(*_CONDITIONS, *_ATTRIBUTION),
            path=("key",),
            body={"application/octet-stream": {"schema": TEXT}},
        ),
        "delete": _operation(
            "delete_key",
            "Delete a key, or all keys under a prefix.",
            DELETE_PARAMETERS,
            {
                200: _response("The number of keys deleted.", json=reference("Deleted")),
                204: _response("The key was deleted."),
            },
            headers=(*_CONDITIONS, *_ATTRIBUTION),
            path=("key",),
        ),
    },
    "/v1/txn": {
        "post": _operation(
            "post_txn",
            "Atomically run 'then' if every condition in 'if' holds, or 'else' otherwise.",
            {},
            {200: _response("The result of each operation.", json=reference("TxnResult"))},
            headers=_ATTRIBUTION,
            body={"application/json": {"schema": reference("Txn")}},
        )
    },
    "/v1/policies": {
        "get": _operation(
            "get_policies",
            "List the policies of the keys that the user may read or write.",
            POLICIES_PARAMETERS,
            {200: _response("The policies.", json=reference("Policies"))},
        )
    },
    "/v1/policies/{prefix}": {
        "get": _operation(
            "get_policy",
            "Read the policy of exactly this prefix.",
            {},
            {200: _response("The policy.", json=reference("Policy"))},
            path=("prefix",),
        ),
        "put": _operation(
            "put_policy",
            "Create or replace the policy of a prefix. An omitted history limit is kept.",
            SET_PARAMETERS,
            {200: _response("Violations and lost rules.", json=reference("PolicyChange"))},
            path=("prefix",),
            body={"application/json": {"schema": reference("PolicyRules")}},
        ),
        "patch": _operation(
            "patch_policy",
            "Change only the given rules of a policy.",
            SET_PARAMETERS,
            {200: _response("Violations and lost rules.", json=reference("PolicyChange"))},
            path=("prefix",),
            body={"application/json": {"schema": reference("PolicyRules")}},
        ),
        "delete": _operation(
            "delete_policy",
            "Delete the policy of a prefix.",
            DELETE_POLICY_PARAMETERS,
            {
                200: _response("The result of a dry run.", json=reference("PolicyLosses")),
                204: _response(
                    "The policy was deleted. X-Kvstore-Lost-Rules names the lost rules."
                ),
            },
            path=("prefix",),
        ),
    },
    "/v1/tokens": {
        "get": _operation(
            "get_tokens",
            "List the service tokens.",
            {},
            {200: _response("The tokens, without their secrets.", json=reference("Tokens"))},
        ),
        "post": _operation(
            "create_token",
            "Create a service token.",
            {},
            {201: _response("The only copy of the secret.", json=reference("CreatedToken"))},
            body={"application/json": {"schema": reference("NewToken")}},
        ),
    },
    "/v1/tokens/{name}": {
        "delete": _operation(
            "revoke_token",
            "Revoke a service token, and end its streams.",
            {},
            {204: _response("The token was revoked.")},
            path=("name",),
        )
    },
    "/v1/issuers": {
        "get": _operation(
            "get_issuers",
            "List the trusted issuers of JWTs.",
            {},
            {200: _response("The issuers.", json=reference("Issuers"))},
        )
    },
    "/v1/issuers/{name}": {
        "get": _operation(
            "get_issuer",
            "Read a trusted issuer.",
            {},
            {200: _response("The issuer.", json=reference("Issuer"))},
            path=("name",),
        ),
        "put": _operation(
            "put_issuer",
            "Create or replace a trusted issuer, with its role mappings.",
            {},
            {200: _response("The issuer was stored.", json=reference("IssuerStored"))},
            path=("name",),
            body={"application/json": {"schema": reference("Issuer")}},
        ),
        "delete": _operation(
            "delete_issuer",
            "Delete a trusted issuer, and end the streams of its JWTs.",
            {},
            {204: _response("The issuer was deleted.")},
            path=("name",),
        ),
    },
    "/v1/validate": {
        "post": _operation(
            "validate_writes",
            "Check writes against the schemas without applying them.",
            {},
            {200: _response("The violations.", json=reference("Violations"))},
            body={"application/json": {"schema": reference("Writes")}},
        )
    },
    "/v1/config": {
        "get": _layered(
            _operation(
                "get_config",
                "Read an instance's values at one revision, or wait for newer ones.",
                CONFIG_PARAMETERS,
                {
                    200: _response("The values.", json=reference("ConfigView")),
                    304: _response("Nothing changed before the timeout."),
                },
            )
        )
        | {"x-shape": "may wait"}
    },
    "/v1/instances/{instance}": {
        "put": _layered(
            _operation(
                "put_report",
                "Report that an instance applied or rejected a revision, or renew the report.",
                REPORT_PARAMETERS,
                {200: _response("The report is stored.", json=reference("Reported"))},
                path=("instance",),
                body={"application/json": {"schema": reference("Report")}},
            )
        ),
        "delete": _layered(
            _operation(
                "delete_report",
                "Remove the report of an instance that is exiting.",
                REPORTER_PARAMETERS,
                {200: _response("There is no report any more.", json=reference("Reported"))},
                path=("instance",),
            )
        ),
    },
    "/v1/rollouts/{prefix}": {
        "get": _operation(
            "get_rollouts",
            "List the instances that read keys under a prefix, and its rollouts.",
            ROLLOUTS_PARAMETERS,
            {200: _response("The instances and rollouts.", json=reference("Rollouts"))},
            path=("prefix",),
        )
    },
    "/v1/services": {"get": _read_services("get_services", "List all services.", "Services")},
    "/v1/services/{service}": {
        "get": _read_services(
            "get_service", "List the instances of a service.", "Instances", "service"
        )
    },
    "/v1/services/{service}/{instance}": {
        "get": _read_services(
            "get_instance", "Read one instance.", "Instance", "service", "instance"
        ),
        "put": _operation(
            "put_instance",
            "Register an instance, or renew it.",
            WRITE_PARAMETERS,
            {200: _response("The instance existed."), 201: _response("The instance was created.")},
            headers=(*_CONDITIONS, *_ATTRIBUTION),
            path=("service", "instance"),
            body={
                "application/json": {"schema": reference("Registration")},
                "text/plain": {"schema": TEXT},
            },
        ),
        "delete": _operation(
            "delete_instance",
            "Deregister an instance.",
            {},
            {204: _response("The instance was deregistered.")},
            headers=(*_CONDITIONS, *_ATTRIBUTION),
            path=("service", "instance"),
        ),
    },
    "/v1/cluster": {
        "get": _operation(
            "get_cluster",
            "List the members and get the responding member's status.",
            {},
            {200: _response("The cluster.", json=reference("Cluster"))},
        )
    },
    "/v1/cluster/health": {
        "get": _operation(
            "get_cluster_health",
            "Get the health of all members, with any problems and their fixes.",
            {},
            {200: _response("All members.", json=reference("ClusterHealth"))},
        )
    },
    "/v1/top": {
        "get": _operation(
            "get_top",
            "List this member's heaviest clients, and its busiest and largest prefixes.",
            TOP_PARAMETERS,
            {200: _response("The report.", json=reference("Top"))},
        )
    },
    "/v1/gateway/routes": {
        "get": _operation(
            "get_gateway_routes",
            "List the gateway routes.",
            {},
            {200: _response("The routes.", json=reference("GatewayRoutes"))},
        )
    },
    "/v1/gateway/explain": {
        "post": _operation(
            "explain_gateway",
            "Explain how the gateways would handle a request, without sending it.",
            {},
            {200: _response("The explanation.", json=reference("GatewayAnswer"))},
            body={"application/json": {"schema": reference("GatewayQuestion")}},
        )
    },
    "/v1/revisions": {
        "get": _operation(
            "get_revisions",
            "Get the range of readable revisions, or the revision at a given time.",
            REVISIONS_PARAMETERS,
            {200: _response("The revisions.", json=reference("Revisions"))},
        )
    },
    "/v1/leases": {
        "get": _operation(
            "get_leases",
            "List leases, soonest expiry first.",
            LEASES_PARAMETERS,
            {200: _response("The leases.", json=reference("Leases"))},
        )
    },
    "/v1/leases/{lease}": {
        "get": _operation(
            "get_lease",
            "Get a lease's remaining TTL and its keys.",
            {},
            {200: _response("The lease.", json=reference("LeaseState"))},
            path=("lease",),
        )
    },
}
"""OpenAPI path items, keyed by path."""
