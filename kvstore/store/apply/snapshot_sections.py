"""The named sections of a snapshot, which hold the tables added in format 4 and later.

To add a table, add a row to ``SECTIONS``. An empty section is not written, so snapshots that lack
it stay valid. An unknown section is an error, because dropping state would make a member diverge.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from kvstore.errors import KvError, StateError
from kvstore.store.apply.policies import FORMAT_WITH_POLICY_CHANGES
from kvstore.store.command_formats import oldest_form
from kvstore.store.commands import ServiceToken
from kvstore.store.mvcc.policy_changes import EVERY_KEY
from kvstore.store.mvcc.retained import PastVersion
from kvstore.store.mvcc.revision_log import Attribution
from kvstore.types import KeyValue, LeaseId, MemberId, Policy, TrustedIssuer

if TYPE_CHECKING:
    from kvstore.store.apply.state import ReplicatedState

type Row = tuple[object, ...]

_astuple = msgspec.structs.astuple


class Section(NamedTuple):
    """How one table is written and loaded.

    Attributes:
        export: Captures the table. The rows are read later, while commands are applied, so they
            must not change. A row of None is skipped, and lets the reader pause.
        load: Adds the next rows to a new state. Sections are loaded in order, before any version.
        is_summarized: Whether a backup's summary loads it. A summary has no keys and no leases, so
            it must skip the tables that refer to those.
    """

    export: Callable[[ReplicatedState], Iterable[Row | None]]
    load: Callable[[ReplicatedState, Sequence[Any]], None]
    is_summarized: bool


def _row_of(record: msgspec.Struct) -> Row:
    """Return a record as a row that earlier formats can hold, unless it uses a newer field."""
    return tuple(msgspec.to_builtins(oldest_form(record)[0], builtin_types=(bytes,)))


def _export_policy_revision(state: ReplicatedState) -> list[Row]:
    return [(state.policies.revision,)] if state.policies.revision else []


def _load_policy_revision(state: ReplicatedState, rows: Sequence[Any]) -> None:
    [(state.policies.revision,)] = msgspec.convert(rows, list[tuple[int]])
    # Earlier formats have no "policy_changes" section to replace this.
    state.policies.changes.add(EVERY_KEY, state.policies.revision)


def _export_policy_changes(state: ReplicatedState) -> Sequence[Row]:
    is_tracked = state.policies.revision and state.state_format >= FORMAT_WITH_POLICY_CHANGES
    return state.policies.changes.export() if is_tracked else []


def _load_policy_changes(state: ReplicatedState, rows: Sequence[Any]) -> None:
    for prefix, revision in msgspec.convert(rows, list[tuple[bytes, int]]):
        state.policies.changes.add(prefix, revision)


def _export_policies(state: ReplicatedState) -> Iterator[Row]:
    return map(_row_of, state.policies)


def _load_policies(state: ReplicatedState, rows: Sequence[Any]) -> None:
    for policy in msgspec.convert(rows, list[Policy]):
        state.policies.put(policy, 0)


def _export_retained(state: ReplicatedState) -> Iterator[Row | None]:
    return _retained_rows(state.store.retained.view())


def _retained_rows(batches: Iterable[list[PastVersion]]) -> Iterator[Row | None]:
    for batch in batches:
        if not batch:
            yield None
        for version in batch:
            attribution = version.attribution and _astuple(version.attribution)
            yield _astuple(version.record), version.time, attribution, version.replaced


def _load_retained(state: ReplicatedState, rows: Sequence[Any]) -> None:
    retained = state.store.retained
    for row in msgspec.convert(rows, list[tuple[KeyValue, int, Attribution | None, int]]):
        key = row[0].key
        policy = state.policies.match(key)
        if policy is None or retained.since(key, row[0].mod_revision, 1):
            raise StateError(
                "snapshot has a retained version that is out of order or has no policy"
            )
        retained.add(PastVersion(*row), policy)


def _export_replicas(state: ReplicatedState) -> list[Row]:
    return [(member.ID,) for member in state.roster.listed() if member.isReplica]


def _load_replicas(state: ReplicatedState, rows: Sequence[Any]) -> None:
    members = state.roster.members
    for (member_id,) in msgspec.convert(rows, list[tuple[MemberId]]):
        member = members.get(member_id)
        if member is None or not member.isLearner:
            raise StateError("snapshot has a replica that is not a non-voting member")
        members[member_id] = msgspec.structs.replace(member, isReplica=True)


def _export_tokens(state: ReplicatedState) -> Iterator[Row]:
    return map(_row_of, list(state.auth.services.tokens.values()))


def _load_tokens(state: ReplicatedState, rows: Sequence[Any]) -> None:
    for token in msgspec.convert(rows, list[ServiceToken]):
        try:
            state.auth.services.add_token(token)
        except KvError as error:
            raise StateError(f"snapshot has an invalid token {token.name!r}: {error}") from None


def _export_issuers(state: ReplicatedState) -> Iterator[Row]:
    return map(_row_of, state.auth.services.issuers.values())


def _load_issuers(state: ReplicatedState, rows: Sequence[Any]) -> None:
    for issuer in msgspec.convert(rows, list[TrustedIssuer]):
        state.auth.services.restore_issuer(issuer)


def _export_hints(state: ReplicatedState) -> Iterator[Row]:
    return state.store.hints.export()


def _load_hints(state: ReplicatedState, rows: Sequence[Any]) -> None:
    for row in msgspec.convert(rows, list[tuple[bytes, int, str]]):
        state.store.hints.add(*row)


def _export_lease_teams(state: ReplicatedState) -> Iterator[Row]:
    return state.lessor.export_teams()


def _load_lease_teams(state: ReplicatedState, rows: Sequence[Any]) -> None:
    for lease_id, team in msgspec.convert(rows, list[tuple[LeaseId, str]]):
        state.lessor.assign(lease_id, team)


def _export_auth_revisions(state: ReplicatedState) -> Sequence[Row]:
    return list(state.auth.changed_at.items())


def _load_auth_revisions(state: ReplicatedState, rows: Sequence[Any]) -> None:
    state.auth.changed_at.update(msgspec.convert(rows, list[tuple[str, int]]))


SECTIONS: Final = {
    "policy_revision": Section(_export_policy_revision, _load_policy_revision, is_summarized=True),
    "policy_changes": Section(_export_policy_changes, _load_policy_changes, is_summarized=True),
    "policies": Section(_export_policies, _load_policies, is_summarized=True),
    "retained": Section(_export_retained, _load_retained, is_summarized=False),
    "replicas": Section(_export_replicas, _load_replicas, is_summarized=True),
    "tokens": Section(_export_tokens, _load_tokens, is_summarized=True),
    "issuers": Section(_export_issuers, _load_issuers, is_summarized=True),
    "hints": Section(_export_hints, _load_hints, is_summarized=False),
    "lease_teams": Section(_export_lease_teams, _load_lease_teams, is_summarized=False),
    "auth_revisions": Section(_export_auth_revisions, _load_auth_revisions, is_summarized=True),
}
