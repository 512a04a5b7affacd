"""The bodies of the REST requests that start a rollout and act on it."""

import secrets
from typing import Literal, TypeVar

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.member.api.json import base64
from kvstore.member.api.rest.fields import Base64, Count, Maybe
from kvstore.member.api.rest.request import bad_request

T = TypeVar("T")


class _Base64Bytes(msgspec.Struct, forbid_unknown_fields=True):
    base64: Base64


class _NewChange(msgspec.Struct, forbid_unknown_fields=True):
    key: str | _Base64Bytes
    value: Maybe[str | _Base64Bytes] = UNSET
    deleted: bool = False
    revision: Maybe[Count] = UNSET
    hint: Maybe[str] = UNSET


class NewRollout(msgspec.Struct, forbid_unknown_fields=True):
    """A change for the leader to roll out. `revision` is the mod revision that a key must have."""

    changes: list[_NewChange]
    steps: Maybe[list[str]] = UNSET
    bake_ms: Count = 60_000
    timeout_ms: Count = 60_000
    id: str = ""
    no_health: bool = False
    ignore: Maybe[list[str]] = UNSET
    require_traffic: bool = False


class RolloutCommand(msgspec.Struct, forbid_unknown_fields=True):
    """An action on a rollout. To approve it, copy the `digest` of the diff that you reviewed."""

    id: str
    action: Literal["approve", "abort", "resume"]
    digest: str = ""
    reason: str = ""
    no_check: bool = False
    now: bool = False


def parse_rollout(prefix: bytes, body: bytes) -> t.Rollout:
    """Parse a new rollout, or raise ``KvError``."""
    given = _decode(body, NewRollout, '{"changes": [{"key": "config/rps", "value": "5"}]}')
    return t.Rollout(
        prefix,
        given.id or secrets.token_hex(8),
        [_change(each, f"changes[{index}]") for index, each in enumerate(given.changes)],
        list(t.DEFAULT_STEPS) if given.steps is UNSET else given.steps,
        given.bake_ms,
        given.timeout_ms,
        by_leader=True,
        no_health=given.no_health,
        ignore=given.ignore or [],
        require_traffic=given.require_traffic,
    )


def parse_action(prefix: bytes, body: bytes) -> t.RolloutUpdateRequest:
    """Parse an action on a rollout, or raise ``KvError``."""
    given = _decode(body, RolloutCommand, '{"id": "…", "action": "abort"}')
    if given.action == "approve" and not given.digest:
        raise bad_request("'digest' is required: copy it from the rollout that you reviewed")
    return t.RolloutUpdateRequest(
        prefix,
        given.id,
        t.RolloutAction[given.action.upper()],
        reason=given.reason or "no reason was given",
        digest=given.digest,
        no_check=given.no_check,
        immediate=given.now,
        # The response that has the digest also lists the ignored signals.
        reviewed_ignore=True,
    )


def _decode(body: bytes, kind: type[T], example: str) -> T:
    try:
        return msgspec.json.decode(body, type=kind)
    except (ValueError, RecursionError) as error:
        raise bad_request(f"invalid body: {error}; for example, send {example}") from None


def _change(given: _NewChange, where: str) -> t.RolloutChange:
    if given.deleted != (given.value is UNSET):
        raise bad_request(f"{where} needs either 'value' or \"deleted\": true")
    return t.RolloutChange(
        _bytes(given.key, where),
        t.CURRENT_REVISION if given.revision is UNSET else given.revision,
        given.deleted,
        b"" if given.value is UNSET else _bytes(given.value, where),
        hint="" if given.hint is UNSET else given.hint,
        sets_hint=given.hint is not UNSET,
    )


def _bytes(given: str | _Base64Bytes, where: str) -> bytes:
    try:
        return given.encode() if isinstance(given, str) else base64.decode(given.base64)
    except ValueError:
        raise bad_request(f"{where} has invalid base64") from None
