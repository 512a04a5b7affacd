"""Audit log records. They contain keys and names, but never values or secrets."""

import enum
import hashlib
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from kvstore import types as t
from kvstore.errors import KvError, UnknownOutcomeError
from kvstore.member.rpc.credentials.tokens import is_token
from kvstore.schemas.checker import ViolationError
from kvstore.store.auth.service_accounts import PERMISSIONS_MAX

KEY_BYTES_MAX: Final = 1024
"""Longer keys are truncated and logged with their length."""
OPERATIONS_MAX: Final = 32
"""Maximum operations logged per transaction. ``more`` is set if there are others."""

_LOGGED_FIELDS: Final = frozenset(
    [
        "ID",
        "TTL",
        "action",
        "admin",
        "alarm",
        "check_formats",
        "force",
        "format",
        "id",
        "isLearner",
        "keep_seconds",
        "keep_versions",
        "lease",
        "level",
        "memberID",
        "min_bake_seconds",
        "name",
        "no_check",
        "overlap",
        "peerURLs",
        "permType",
        "physical",
        "quota_bytes",
        "require_approval",
        "require_message",
        "require_rollout",
        "reveal",
        "revision",
        "role",
        "roles",
        "secret",
        "targetID",
        "ttl",
        "user",
        "version",
    ]
)
"""The allowlist of logged request fields, besides keys."""
_IDS: Final = frozenset(("ID", "lease", "memberID", "targetID"))
_ENUMS: Final[Mapping[tuple[type, str], type[enum.IntEnum]]] = {
    (t.AlarmRequest, "action"): t.AlarmAction,
    (t.AlarmRequest, "alarm"): t.AlarmType,
    (t.DowngradeRequest, "action"): t.DowngradeAction,
    (t.PolicyChangeRequest, "action"): t.PolicyAction,
    (t.RolloutUpdateRequest, "action"): t.RolloutAction,
    (t.Permission, "permType"): t.PermissionType,
}


class Operation(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """One operation of a transaction."""

    call: str
    key: str
    range_end: str = ""


class AuditLine(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """One audit record. The field names and their order are a public format.

    Attributes:
        time: When the call completed.
        user: The authenticated user, or empty if unknown.
        address: The client's address, or empty for a Unix socket.
        call: The RPC name without its package, such as ``KV/Put``.
        outcome: ``done``, ``refused``, or ``unknown`` if it may have been applied or still may.
        reason: The error message, unless the outcome is ``done``.
        revision: The store's revision at completion. For a write, its own revision.
        key: The key, or the start of the range.
        range_end: The end of the range.
        operations: The operations that a transaction ran, or could have run.
        more: Whether ``operations`` was truncated.
        arguments: Other request fields.
        message: The reason that the caller gave.
        commit: The Git commit that the caller named.
        skipped: The number of rejected anonymous calls that were omitted before this one.
    """

    time: str
    user: str
    address: str
    call: str
    outcome: str
    reason: str = ""
    revision: int = 0
    key: str = ""
    range_end: str = ""
    operations: list[Operation] = []
    more: bool = False
    arguments: dict[str, Any] = {}
    message: str = ""
    commit: str = ""
    skipped: int = 0


def line(
    time: str, user: str, address: str, call: str, request: t.Record, response: Any
) -> AuditLine:
    """Build the audit record for a request and its response or ``KvError``."""
    outcome, reason, revision = "done", "", 0
    if isinstance(response, KvError):
        outcome = "unknown" if isinstance(response, UnknownOutcomeError) else "refused"
        # The message of a violation quotes the value.
        reason = response.summary if isinstance(response, ViolationError) else response.message
    elif isinstance(response, t.ChangeResponse) and (rejection := response.rejection):
        outcome = "refused"
        reason = (
            ViolationError(rejection.violations).summary
            if rejection.violations
            else rejection.message
        )
    elif (header := getattr(response, "header", None)) is not None:
        revision = header.revision
    if isinstance(request, t.PolicyChangeRequest) and request.action in list(t.PolicyAction):
        # One name per operation, whichever RPC a client uses for it.
        call = f"Policies/{t.PolicyAction(request.action).name.title()}"
    parts = (time, user, address, call, outcome, reason, revision)
    if type(request) is t.PutRequest and not request.lease:
        return AuditLine(*parts, text_of(request.key))
    if isinstance(request, t.TxnRequest):
        done = response if isinstance(response, t.TxnResponse) else None
        operations, more = _operations(request, done)
        arguments = {} if done is None else {"succeeded": done.succeeded}
        return AuditLine(*parts, "", "", operations, more, arguments)
    key, range_end = _keys(request)
    return AuditLine(*parts, key, range_end, arguments=_arguments(request, response))


def text_of(key: bytes) -> str:
    r"""Format a key as text, escaping invalid UTF-8 as ``\xNN`` and doubling backslashes."""
    shown = key[:KEY_BYTES_MAX].replace(b"\\", b"\\\\").decode("utf-8", "backslashreplace")
    return shown if len(key) <= KEY_BYTES_MAX else f"{shown}… ({len(key)} bytes)"


def _keys(request: t.Record) -> tuple[str, str]:
    """Return a request's key and range end. A lock or election name counts as its key."""
    subject: Any = request
    if isinstance(request, t.ProclaimRequest | t.ResignRequest):
        subject = request.leader
    elif isinstance(request, t.AuthRoleGrantPermissionRequest):
        subject = request.perm
    elif isinstance(request, t.LockRequest | t.CampaignRequest | t.LeaderRequest):
        return text_of(request.name), ""
    elif isinstance(request, t.PolicySetRequest | t.PolicyChangeRequest):
        subject = request.policy
    elif isinstance(request, t.RolloutStartRequest):
        subject = request.rollout
    if hasattr(subject, "prefix"):
        return text_of(subject.prefix), ""
    return text_of(getattr(subject, "key", b"")), text_of(getattr(subject, "range_end", b""))


def _arguments(request: t.Record, response: Any) -> dict[str, Any]:
    arguments = _logged_fields(request)
    if isinstance(request, t.AuthRoleGrantPermissionRequest) and request.perm is not None:
        arguments |= _logged_fields(request.perm)
    if (
        isinstance(request, t.PolicySetRequest | t.PolicyChangeRequest)
        and request.policy is not None
    ):
        arguments |= _logged_fields(request.policy)
        if request.policy.schema:
            arguments["schema_sha256"] = hashlib.sha256(request.policy.schema.encode()).hexdigest()
    if isinstance(request, t.PolicyChangeRequest):
        del arguments["action"]
        if rules := [name for name in t.POLICY_RULES if name in request.rules]:
            arguments["rules"] = rules
    if isinstance(response, t.PolicySetResponse | t.PolicyDeleteResponse) and response.losses:
        arguments["lost_rules"] = [loss.rule for loss in response.losses]
    if isinstance(request, t.TokenCreateRequest) and request.permissions:
        arguments["permissions"] = [
            _logged_fields(each) | {"key": text_of(each.key), "range_end": text_of(each.range_end)}
            for each in request.permissions[:PERMISSIONS_MAX]
        ]
    if isinstance(request, t.IssuerSetRequest) and request.issuer is not None:
        arguments |= _issuer_fields(request.issuer)
    if isinstance(request, t.ConfigExplainRequest):
        layers = (request.prefixes + request.against)[: 2 * t.INSTANCE_PREFIXES_MAX]
        arguments["prefixes"] = list(map(text_of, layers))
    if isinstance(request, t.RolloutStartRequest) and request.dry_run:
        arguments["dry_run"] = True
    # The cluster chooses these IDs.
    if isinstance(response, t.LeaseGrantResponse):
        arguments["ID"] = f"{response.ID:x}"
    elif isinstance(response, t.MemberAddResponse) and response.member is not None:
        arguments["ID"] = f"{response.member.ID:x}"
    return arguments


def _issuer_fields(issuer: t.TrustedIssuer) -> dict[str, Any]:
    """Describe an issuer. Its keys are hashed, because a rejected one may be private."""
    mappings = [
        {
            "subject": mapping.subject,
            "claims": [f"{claim.name}={claim.pattern}" for claim in mapping.claims],
            "roles": mapping.roles,
        }
        for mapping in issuer.mappings
    ]
    fields = {
        "name": issuer.name,
        "issuer": issuer.issuer,
        "audiences": issuer.audiences,
        # A rejected URL may contain a password.
        "keys_url": issuer.keys_url.rpartition("@")[2],
        "keys_sha256": issuer.keys and hashlib.sha256(issuer.keys.encode()).hexdigest(),
        "subject_claim": issuer.subject_claim,
        "client_id": issuer.sign_in and issuer.sign_in.client_id,
        "mappings": mappings,
    }
    return {name: value for name, value in fields.items() if value}


def _logged_fields(record: msgspec.Struct) -> dict[str, Any]:
    arguments: dict[str, Any] = {}
    for field in record.__struct_fields__:
        value = getattr(record, field)
        if field not in _LOGGED_FIELDS or isinstance(value, bytes):
            continue
        names = _ENUMS.get((type(record), field))
        if names is not None:
            arguments[field] = names(value).name if value in list(names) else value
        elif isinstance(value, str) and is_token(value):
            # A token in the place of a name, as in `curl -u TOKEN:`, is still a valid secret.
            arguments[field] = "(a token)"
        elif isinstance(value, str) and len(value) > KEY_BYTES_MAX:
            # Even an anonymous caller can send a name, and must not fill the log with it.
            arguments[field] = f"{value[:KEY_BYTES_MAX]}… ({len(value)} characters)"
        elif value:
            arguments[field] = f"{value:x}" if field in _IDS else value
    return arguments


def _operations(request: t.TxnRequest, done: t.TxnResponse | None) -> tuple[list[Operation], bool]:
    """Return the operations that ran (or could have), and whether the list was truncated.

    The walk is iterative and bounded, because a rejected transaction can have any shape.
    """
    operations: list[Operation] = []
    stack = _branch(request, done)
    while stack:
        if len(operations) == OPERATIONS_MAX:
            return operations, True
        operation, response = stack.pop()
        if operation.request_put is not None:
            operations.append(Operation("put", text_of(operation.request_put.key)))
        elif operation.request_txn is not None:
            inner = None if response is None else response.response_txn
            operations.append(Operation("txn", ""))
            stack += _branch(operation.request_txn, inner)
        else:
            ranged = operation.request_range or operation.request_delete_range
            call = "delete_range" if operation.request_range is None else "range"
            if ranged is not None:
                operations.append(Operation(call, text_of(ranged.key), text_of(ranged.range_end)))
    return operations, False


def _branch(
    request: t.TxnRequest, done: t.TxnResponse | None
) -> list[tuple[t.RequestOp, t.ResponseOp | None]]:
    """Return the executed branch's operations in reverse, or both branches if neither ran."""
    count = OPERATIONS_MAX + 1
    if done is None:
        both = (*request.success[:count], *request.failure[:count])
        return [(operation, None) for operation in reversed(both)]
    branch = request.success if done.succeeded else request.failure
    pairs = zip(branch[:count], done.responses, strict=False)
    return list(reversed(list(pairs)))
