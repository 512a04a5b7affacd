"""A team's limits on what no quota covers: its registrations, leases, locks, reports and rollouts.

A member checks them before it proposes a write, so concurrent writes can exceed one slightly.
"""

from collections import Counter
from collections.abc import Sequence

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.records.rollouts import RESULTS, ROLLOUTS, reports_of
from kvstore.store.apply import StateMachine
from kvstore.store.apply.state_machine import DEFAULT_QUOTA_BYTES
from kvstore.store.mvcc.keyrange import prefix_area, prefix_end
from kvstore.store.mvcc.revision_log import VERSION_OVERHEAD_BYTES, is_free_lock
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.validation import LEASE_BYTES
from kvstore.types import LeaseId
from kvstore.types.prefixes import SERVICES
from kvstore.types.teams import OWNED_FOLDERS, TeamLimits, limits_key, read_limits
from kvstore.util.quoting import command, escape_bytes, escape_text


def instance_rejection(
    machine: StateMachine, user: str, puts: Sequence[t.PutRequest]
) -> KvError | None:
    """Return the error for registrations that are too large or too many. Stored ones may stay."""
    if not puts or not machine.auth.team_of_user(user):
        return None
    store = machine.store
    added: dict[str, set[bytes]] = {}
    for put in puts:
        service, _, instance = put.key.removeprefix(SERVICES).partition(b"/")
        team = machine.auth.team_of(service.decode(errors="replace"))
        stored = store.get(put.key)
        if not team or (stored is not None and len(put.value) <= len(stored.value)):
            continue
        size, limit = len(instance) + len(put.value), _limits(store, team).instance_bytes
        if 0 < limit < size:
            problem = f"at most {limit:,} bytes in a registration, and this one has {size:,}"
            return _exceeded(team, "instance_bytes", problem, "shorten its name or metadata")
        if stored is None:
            added.setdefault(team, set()).add(put.key)
    for team, keys in added.items():
        limit = _limits(store, team).instances
        if 0 < limit < _count(store, SERVICES + team.encode()) + len(keys):
            return _exceeded(team, "instances", f"{limit:,} instances", "deregister some")
    return None


def lease_rejection(machine: StateMachine, user: str, quota_bytes: int | None) -> KvError | None:
    """Return the error for a lease beyond its team's share of the store's size."""
    team = machine.auth.team_of_user(user)
    percent = _limits(machine.store, team).lease_percent if team else 0
    limit = (quota_bytes or DEFAULT_QUOTA_BYTES) * percent // (100 * LEASE_BYTES)
    if not percent or machine.lessor.count_of(team) < limit:
        return None
    problem = f"{limit:,} leases, which take {percent}% of the store's size"
    return _exceeded(
        team,
        "lease_percent",
        problem,
        "revoke some, or stop the program that grants them and let them expire",
    )


def check_new_locks(store: Store, team: str, puts: Sequence[t.PutRequest]) -> None:
    """Reject a team's new lock keys if a prefix with a quota has too many, since they are free.

    Every other key adds at least ``VERSION_OVERHEAD_BYTES`` to the prefix's size. The keys that its
    size cannot account for are therefore locks, which gives a lower bound without a scan.
    """
    policies, added = store.policies, Counter[bytes]()
    for put in puts:
        if is_free_lock(put.key, put.value, put.lease) and store.get(put.key) is None:
            added.update(
                it.prefix for it in policies.with_enclosing(put.key, b"") if it.quota_bytes
            )
    for prefix, count in added.items():
        limit = _limits(store, team).locks
        others_max = policies.versions_size_of(prefix) // VERSION_OVERHEAD_BYTES
        if 0 < limit < store.count_keys(*prefix_area(prefix)) - others_max + count:
            problem = f"{limit:,} locks under {escape_bytes(prefix) or 'all prefixes'}"
            raise _exceeded(team, "locks", problem, "release some, or revoke their leases")


def check_revocation(machine: StateMachine, user: str, lease: LeaseId) -> None:
    """Keep a team's user from revoking another team's lease that no key protects yet."""
    auth, owner = machine.auth, machine.lessor.team_of(lease)
    team = auth.team_of_user(user) if owner and auth.enabled else ""
    is_foreign = team and owner not in (team, *auth.access(user).teams)
    if is_foreign and not machine.lessor.attached(lease):
        error = ErrorKind.PERMISSION_DENIED.error()
        error.hint = "the lease belongs to another team; ask that team or root to revoke it"
        raise error


def check_new_report(machine: StateMachine, name: str) -> None:
    """Reject a first report if it has a team's token, whose tokens have too many together."""
    token = machine.auth.services.tokens.get(name)
    if token is not None and (team := token.team):
        limit = _limits(machine.store, team).reports
        if 0 < limit <= _count(machine.store, reports_of(team).removesuffix(b"/")):
            raise _exceeded(team, "reports", f"{limit:,} reporting processes", "stop some")


def check_new_rollout(machine: StateMachine, user: str, rollout: t.Rollout) -> None:
    """Reject a team's rollout if it has too many in progress, or on too many prefixes.

    A prefix keeps the results of its last rollouts for good.
    """
    store, own_team = machine.store, machine.auth.team_of_user(user)
    if not own_team:
        return
    team = _team_of_prefix(machine, rollout.prefix) or own_team
    limits = _limits(store, team)
    owned = [folder + team.encode() for folder in OWNED_FOLDERS]
    if 0 < limits.rollouts <= sum(_count(store, ROLLOUTS + each) for each in owned):
        problem = f"{limits.rollouts:,} rollouts in progress"
        raise _exceeded(team, "rollouts", problem, "wait, or abort one")
    limit = limits.rollout_prefixes
    is_new = store.get(RESULTS + rollout.prefix) is None
    if is_new and 0 < limit <= sum(_count(store, RESULTS + each) for each in owned):
        problem = f"rollouts on {limit:,} different prefixes"
        raise _exceeded(team, "rollout_prefixes", problem, "use one that has had a rollout")


def _team_of_prefix(machine: StateMachine, prefix: bytes) -> str:
    names = (prefix.removeprefix(each) for each in OWNED_FOLDERS if prefix.startswith(each))
    return machine.auth.team_of(next(names, b"").decode(errors="replace"))


def _limits(store: Store, team: str) -> TeamLimits:
    record = store.get(limits_key(team))
    return read_limits(b"" if record is None else record.value)


def _count(store: Store, prefix: bytes) -> int:
    return store.count_keys(prefix, prefix_end(prefix))


def _exceeded(team: str, limit: str, allowed: str, advice: str) -> KvError:
    name = team.removesuffix(".")
    return ErrorKind.TEAM_LIMIT_EXCEEDED.detailed(
        f"team {escape_text(name)} may have {allowed}; {advice}"
    ).advise(f", or ask root to run 'kvstore team add {command(name)} --limit {limit}=NUMBER'")
