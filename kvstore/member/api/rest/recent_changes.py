"""The entries of ``/v1/history`` with ``since``."""

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.member.api.rest.fields import Base64, Maybe, Timestamp, text_field
from kvstore.member.api.rest.serialize import attribution
from kvstore.shared.runtime.json_log import timestamp


class _RecentKey(msgspec.Struct, kw_only=True):
    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    action: str
    old_value: Maybe[str] = UNSET
    old_value_base64: Maybe[Base64] = UNSET
    value: Maybe[str] = UNSET
    value_base64: Maybe[Base64] = UNSET
    truncated: Maybe[bool] = UNSET
    masked: Maybe[bool] = UNSET
    old_type: Maybe[str] = UNSET
    type: Maybe[str] = UNSET


class _RecentRollout(msgspec.Struct):
    id: str
    state: str
    reason: str
    ended_by: str


class RecentRevision(msgspec.Struct, kw_only=True):
    """One revision and the keys that it changed."""

    revision: int
    time: Timestamp
    user: Maybe[str] = UNSET
    message: Maybe[str] = UNSET
    commit: Maybe[str] = UNSET
    expired: Maybe[bool] = UNSET
    rollout: Maybe[_RecentRollout] = UNSET
    keys: list[_RecentKey]
    omitted_keys: int


def revision_summary(summary: t.RevisionSummary) -> RecentRevision:
    """Convert one revision to its REST form."""
    ending = summary.rollout
    return RecentRevision(
        revision=summary.revision,
        time=timestamp(summary.time),
        **attribution(summary),
        rollout=UNSET if ending is None else _RecentRollout(**msgspec.structs.asdict(ending)),
        keys=list(map(_changed_key, summary.keys)),
        omitted_keys=summary.omitted_keys,
    )


def _changed_key(changed: t.ChangedKey) -> _RecentKey:
    fields = {}
    for name, value in changed.byte_fields().items():
        fields.update(text_field(name, value))
    return _RecentKey(
        action=changed.action,
        truncated=changed.truncated or UNSET,
        masked=changed.masked or UNSET,
        old_type=changed.old_type or UNSET,
        type=changed.type or UNSET,
        **fields,
    )
