"""OpenAPI schemas for REST requests and responses."""

from collections.abc import Mapping
from typing import Any, Final, TypeAlias

from kvstore.api.rest.openapi_health import SCHEMAS as HEALTH_SCHEMAS
from kvstore.api.rest.request import INT64_MAX

Json: TypeAlias = dict[str, Any]

FLAG: Final[Json] = {"type": "boolean"}
TEXT: Final[Json] = {"type": "string"}
NUMBER: Final[Json] = {"type": "integer", "format": "int64", "minimum": 0, "maximum": INT64_MAX}
TIME: Final[Json] = {"type": "string", "pattern": "^([0-9]+|([0-9]+(ms|s|m|h))+)$"}
MOMENT: Final[Json] = {"type": "string", "format": "date-time"}
NONEMPTY: Final[Json] = {"type": "string", "minLength": 1}
LEASE: Final[Json] = {"type": "string", "pattern": "^(0|[1-9][0-9]{0,17}|0x[0-9a-f]{1,15})$"}
_BYTES: Final[Json] = {"type": "string", "contentEncoding": "base64"}


def _object(required: Mapping[str, Json], optional: Mapping[str, Json] | None = None) -> Json:
    return {
        "type": "object",
        "properties": {**required, **(optional or {})},
        "required": list(required),
        "additionalProperties": False,
    }


def _list(items: Json) -> Json:
    return {"type": "array", "items": items}


def _named(name: str) -> dict[str, Json]:
    """Return the two alternative properties for a bytes value: text and base64."""
    return {name: TEXT, f"{name}_base64": _BYTES}


def reference(name: str) -> Json:
    """Return a reference to a named schema."""
    return {"$ref": f"#/components/schemas/{name}"}


_USAGE: Final = dict.fromkeys(("reads", "writes", "bytes", "cost_us"), NUMBER)
_REVISIONS: Final = {"version": NUMBER, "create_revision": NUMBER, "mod_revision": NUMBER}

_WRITTEN: Final[Json] = {"revision": NUMBER, "time": {"anyOf": [MOMENT, {"type": "null"}]}}
_ATTRIBUTION: Final = dict.fromkeys(("user", "message", "commit"), TEXT)
_REVISION_TIME: Final = _object(_WRITTEN, _ATTRIBUTION)
_VERSION: Final = _object(
    _WRITTEN, {**_named("value"), "deleted": FLAG, "masked": FLAG, **_ATTRIBUTION}
)
_CHANGE: Final = _object(
    {"written": _VERSION, "previous": {"anyOf": [_VERSION, {"type": "null"}]}}, _named("key")
)
_VIOLATIONS: Final = _list(
    _object(dict.fromkeys(("location", "rule", "message"), TEXT), _named("key"))
)
_OPTIONAL_MOMENT: Final[Json] = {"anyOf": [MOMENT, {"type": "null"}]}
_TOKEN: Final = _object(
    {
        "name": TEXT,
        "roles": _list(TEXT),
        **dict.fromkeys(("created", "expires", "last_used"), _OPTIONAL_MOMENT),
    }
)
_MAPPING: Final = _object(
    {"roles": _list(TEXT)},
    {"subject": TEXT, "claims": {"type": "object", "additionalProperties": TEXT}},
)
_RULES: Final[Json] = {
    "schema": {"type": ["object", "boolean", "null"], "description": "A JSON Schema."},
    **dict.fromkeys(("keep_versions", "keep_seconds", "quota_bytes"), NUMBER),
    **dict.fromkeys(("require_message", "secret"), FLAG),
    "format": {"type": "string", "enum": ["", "gateway"]},
}
_LOSSES: Final = {"losses": _list(_object({"rule": TEXT, "message": TEXT}))}
_BYTES_IN: Final = reference("Bytes")
_OPERATIONS: Final[Json] = {
    "type": "array",
    "items": {
        "anyOf": [
            _object({"put": _BYTES_IN, "value": _BYTES_IN}, {"lease": LEASE}),
            _object({"get": _BYTES_IN}, {"prefix": FLAG, "limit": NUMBER}),
            _object({"delete": _BYTES_IN}, {"prefix": FLAG}),
        ]
    },
}

_INSTANCE_FIELDS: Final = {
    "weight": NUMBER,
    "tags": _list(TEXT),
    "metadata": {"type": "object", "additionalProperties": TEXT},
    "draining": FLAG,
    **dict.fromkeys(("zone", "version", "protocol", "health"), TEXT),
}
_LEASE_ID: Final = {"id": TEXT, "hex": TEXT}
_GATEWAY_ROUTE: Final = _object(
    {"name": TEXT},
    {
        **dict.fromkeys(("path", "problem"), TEXT),
        **dict.fromkeys(("hosts", "methods", "headers", "consumers", "groups"), _list(TEXT)),
        "targets": _list(_object({"service": TEXT, "version": TEXT, "weight": NUMBER})),
    },
)
_OBJECT_OR_NULL: Final[Json] = {"anyOf": [{"type": "object"}, {"type": "null"}]}
_REASON: Final = _object({"name": TEXT, "why_not": TEXT, "address": TEXT})

SCHEMAS: Final[Json] = {
    "RestError": _object(
        {
            "error": TEXT,
            "message": TEXT,
            "code": {"type": "integer", "description": "gRPC code.", "minimum": 1, "maximum": 16},
            "title": TEXT,
            "detail": {"type": "string", "description": "How to fix the error."},
        },
        {"details": _list({"type": "object"}), "violations": _VIOLATIONS},
    ),
    "NewToken": _object({"name": NONEMPTY, "roles": _list(TEXT)}, {"ttl": NUMBER}),
    "CreatedToken": _object({"name": TEXT, "token": TEXT, "expires": _OPTIONAL_MOMENT}),
    "Tokens": _object({"tokens": _list(_TOKEN)}),
    "Issuer": _object(
        {"issuer": NONEMPTY, "audiences": _list(TEXT)},
        {
            **dict.fromkeys(("name", "keys_url", "keys", "ca", "subject_claim"), TEXT),
            "mappings": _list(_MAPPING),
            "revision": NUMBER,
        },
    ),
    "Issuers": _object({"issuers": _list(reference("Issuer"))}),
    "IssuerStored": _object({}, {"warning": TEXT}),
    "PolicyRules": _object({}, {**_RULES, **_named("prefix"), "used_bytes": NUMBER}),
    "Policy": _object({**_RULES, "used_bytes": NUMBER}, _named("prefix")),
    "Policies": _object({"policy_revision": NUMBER, "policies": _list(reference("Policy"))}),
    "PolicyChange": _object(
        {"policy_revision": NUMBER, "violations": _VIOLATIONS, "more": FLAG}, _LOSSES
    ),
    "PolicyLosses": _object(_LOSSES),
    "Writes": _object(
        {},
        {
            "puts": _list(_object({"key": NONEMPTY, "value": TEXT})),
            "deletes": _list(NONEMPTY),
            "whole": FLAG,
        },
    ),
    "Violations": _object({"violations": _VIOLATIONS, "more": FLAG}),
    "Key": _object(_REVISIONS, {**_named("key"), **_named("value"), "lease": TEXT}),
    "Deleted": _object({"revision": NUMBER, "deleted": NUMBER}),
    "Listing": _object(
        {
            "revision": NUMBER,
            "count": NUMBER,
            "more": FLAG,
            "kvs": _list(reference("Key")),
        },
        _named("next"),
    ),
    "Children": _object(
        {
            "revision": NUMBER,
            "count": NUMBER,
            "more": FLAG,
            "children": {
                "type": "array",
                "items": {
                    "anyOf": [
                        _object({"keys": NUMBER}, _named("prefix")),
                        _object(
                            {**_REVISIONS, "value_bytes": NUMBER, "time": _WRITTEN["time"]},
                            {**_named("key"), **_named("preview"), "masked": FLAG},
                        ),
                    ]
                },
            },
        },
        _named("next"),
    ),
    "Revisions": _object(
        {"current": _REVISION_TIME, "oldest": _REVISION_TIME},
        {
            "asked": _REVISION_TIME,
            "revisions": _list(_REVISION_TIME),
            "changes": _list(_CHANGE),
            "more": FLAG,
        },
    ),
    "History": _object(
        {
            "revision": NUMBER,
            "more": FLAG,
            "versions": _list(_VERSION),
        },
        _named("key"),
    ),
    "Registration": _object({"address": TEXT}, _INSTANCE_FIELDS),
    "Instance": _object({"service": TEXT, "instance": TEXT}, {"address": TEXT, **_INSTANCE_FIELDS}),
    "Instances": _object({"revision": NUMBER, "instances": _list(reference("Instance"))}),
    "Targets": _list(
        _object(
            {"targets": _list(TEXT), "labels": {"type": "object", "additionalProperties": TEXT}}
        )
    ),
    "Services": _object(
        {
            "revision": NUMBER,
            "services": _list(_object({"service": TEXT, "instances": NUMBER})),
        }
    ),
    "Cluster": _object(
        {
            "cluster_id": TEXT,
            "members": _list(
                _object(
                    {
                        **dict.fromkeys(("id", "name"), TEXT),
                        **dict.fromkeys(("peer_urls", "client_urls"), _list(TEXT)),
                        **dict.fromkeys(("is_learner", "is_replica", "is_leader"), FLAG),
                    }
                )
            ),
            "answered_by": _object(
                {
                    **dict.fromkeys(("id", "version"), TEXT),
                    **dict.fromkeys(("db_size_bytes", "db_quota_bytes"), NUMBER),
                    **dict.fromkeys(("raft_term", "raft_index", "raft_applied_index"), NUMBER),
                    "errors": _list(TEXT),
                }
            ),
        }
    ),
    "GatewayRoutes": _object({"revision": NUMBER, "routes": _list(_GATEWAY_ROUTE)}),
    "GatewayQuestion": _object(
        {"url": TEXT},
        {
            "method": TEXT,
            "headers": _list(TEXT),
            "consumer": TEXT,
            "revision": NUMBER,
            "public": FLAG,
        },
    ),
    "GatewayAnswer": _object(
        {
            "revision": NUMBER,
            **dict.fromkeys(("route", "service"), TEXT),
            "consumer": {"anyOf": [TEXT, {"type": "null"}]},
            **dict.fromkeys(("refusal", "sent"), _OBJECT_OR_NULL),
            **dict.fromkeys(("routes", "instances"), _list(_REASON)),
            "shares": _list({"type": "object"}),
            "response": {"type": "object"},
            **dict.fromkeys(("callers", "problems", "warnings"), _list(TEXT)),
        }
    ),
    "ConfigView": _object(
        {
            "revision": NUMBER,
            **dict.fromkeys(("digest", "rollout"), TEXT),
            "unchanged": FLAG,
            "violations": _list(
                _object(dict.fromkeys(("key", "location", "rule", "message"), TEXT))
            ),
            "layers": _list(
                _object(
                    {
                        "prefix": TEXT,
                        "items": _list(_object({"secret": FLAG}, _named("key") | _named("value"))),
                    }
                )
            ),
        }
    ),
    "Report": _object({"revision": NUMBER}, {"rollout": TEXT, "error": TEXT}),
    "Reported": _object({"revision": NUMBER}),
    "ReportedInstance": _object(
        {
            **dict.fromkeys(("id", "name", "user", "rollout", "error"), TEXT),
            **dict.fromkeys(("revision", "applied_revision"), NUMBER),
            "prefixes": _list(TEXT),
            "state": {"type": "string", "enum": ["starting", "applied", "rejected"]},
        }
    ),
    "StagedRollout": _object(
        {
            **dict.fromkeys(("id", "reason", "user", "message", "commit"), TEXT),
            **dict.fromkeys(("step", "bake_ms", "timeout_ms", "revision"), NUMBER),
            "steps": _list(TEXT),
            "has_check": FLAG,
            "state": {
                "type": "string",
                "enum": ["running", "paused", "committed", "rolled_back", "aborted"],
            },
            "time": {"anyOf": [MOMENT, {"type": "null"}]},
            "canaries": _list(_object({"id": TEXT, "name": TEXT})),
            "rejection": {"anyOf": [reference("ReportedInstance"), {"type": "null"}]},
            "changes": _list(
                _object({"deleted": FLAG, "masked": FLAG}, _named("key") | _named("value"))
            ),
        },
        _named("prefix"),
    ),
    "Rollouts": _object(
        {
            "revision": NUMBER,
            "instances": _list(reference("ReportedInstance")),
            "rollouts": _list(reference("StagedRollout")),
        }
    ),
    **HEALTH_SCHEMAS,
    "Top": _object(
        {
            "window_ms": NUMBER,
            "clients": _list(_object({"user": TEXT, "address": TEXT, **_USAGE, "queued": NUMBER})),
            "busiest": _list(_object(_USAGE, _named("prefix"))),
            "largest": _list(_object({"keys": NUMBER, "bytes": NUMBER}, _named("prefix"))),
            "sampled": FLAG,
        }
    ),
    "Leases": _object(
        {
            "count": NUMBER,
            "leases": _list(
                _object(
                    _LEASE_ID,
                    {
                        **dict.fromkeys(("ttl_seconds", "granted_seconds", "key_count"), NUMBER),
                        "keys": _list(_object({}, _named("key"))),
                    },
                )
            ),
        }
    ),
    "LeaseState": _object(
        {
            **_LEASE_ID,
            "ttl_seconds": NUMBER,
            "granted_seconds": NUMBER,
            "keys": _list(_object({}, _named("key"))),
        }
    ),
    "Bytes": {"anyOf": [TEXT, _object({"base64": _BYTES})]},
    "Txn": _object(
        {},
        {
            "if": {
                "type": "array",
                "items": _object(
                    {"key": reference("Bytes")},
                    {"revision": NUMBER, "value": reference("Bytes"), "exists": FLAG},
                ),
            },
            "then": _OPERATIONS,
            "else": _OPERATIONS,
        },
    ),
    "TxnResult": _object(
        {
            "succeeded": FLAG,
            "revision": NUMBER,
            "results": {
                "type": "array",
                "items": {
                    "anyOf": [
                        _object({"revision": NUMBER}),
                        _object({"deleted": NUMBER}),
                        _object(
                            {
                                "count": NUMBER,
                                "kvs": _list(reference("Key")),
                            }
                        ),
                    ]
                },
            },
        }
    ),
}
