"""The bodies of the REST requests that start a rollout and act on it."""

import secrets
from typing import ClassVar, Literal

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.member.api.rest.bodies import Body, RejectedBodyError, decode_body
from kvstore.member.api.rest.fields import Bytes, Count, Maybe, bytes_of


class _NewChange(msgspec.Struct, forbid_unknown_fields=True):
    key: Bytes
    value: Maybe[Bytes] = UNSET
    deleted: bool = False
    revision: Maybe[Count] = UNSET
    hint: Maybe[str] = UNSET

    def __post_init__(self) -> None:
        if self.deleted != (self.value is UNSET):
            raise ValueError("needs either 'value' or \"deleted\": true")


class NewRollout(Body):
    """A change for the leader to roll out. `revision` is the mod revision that a key must have."""

    changes: list[_NewChange]
    steps: Maybe[list[str]] = UNSET
    bake_ms: Count = 60_000
    timeout_ms: Count = 60_000
    id: str = ""
    no_health: bool = False
    ignore: Maybe[list[str]] = UNSET
    require_traffic: bool = False

    example: ClassVar = {
        "changes": [{"key": "config/shop/rps", "value": "5"}],
        "steps": ["1", "100%"],
    }


class RolloutCommand(Body):
    """An action on a rollout. To approve it, copy the `digest` of the diff that you reviewed."""

    id: str
    action: Literal["approve", "abort", "resume"]
    digest: str = ""
    reason: str = ""
    no_check: bool = False
    now: bool = False

    example: ClassVar = {"id": "5c1e7a90b3d2f401", "action": "abort", "reason": "wrong port"}


def parse_rollout(prefix: bytes, body: bytes) -> t.Rollout:
    """Parse a new rollout, or raise ``KvError``."""
    given = decode_body(body, NewRollout)
    return t.Rollout(
        prefix,
        given.id or secrets.token_hex(8),
        list(map(_change, given.changes)),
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
    given = decode_body(body, RolloutCommand)
    if given.action == "approve" and not given.digest:
        problem = "'digest' is required: copy it from the rollout that you reviewed"
        raise RejectedBodyError(RolloutCommand, [problem])
    return t.RolloutUpdateRequest(
        prefix,
        given.id,
        t.RolloutAction[given.action.upper()],
        reason=given.reason or "no reason was given",
        digest=given.digest,
        no_check=given.no_check,
        immediate=given.now,
        # The response that has the digest also lists the ignored signals.
    )


def _change(given: _NewChange) -> t.RolloutChange:
    return t.RolloutChange(
        bytes_of(given.key),
        t.CURRENT_REVISION if given.revision is UNSET else given.revision,
        given.deleted,
        b"" if given.value is UNSET else bytes_of(given.value),
        hint="" if given.hint is UNSET else given.hint,
        sets_hint=given.hint is not UNSET,
    )
