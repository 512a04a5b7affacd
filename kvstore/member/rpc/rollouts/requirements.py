"""The conditions for starting, resuming and approving a rollout. Each check raises ``KvError``."""

import re
from collections import Counter
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.policy.rollout_rules import emergency_problem
from kvstore.member.rpc.records.rollouts import StoredRollout, mod_revision, stray_key, text_of
from kvstore.member.rpc.rollouts.authors import author_of
from kvstore.store.apply import StateMachine
from kvstore.store.auth.identity import Identity, name_of
from kvstore.store.mvcc.policies import PolicyTable
lazy from kvstore.rollouts.machine.findings import Verdict
lazy from kvstore.rollouts.machine.selection import choose

STEPS_MAX: Final = 100
TOKEN: Final = re.compile(r"[0-9a-f]{8,32}")


def new_rollout(
    machine: StateMachine, given: t.Rollout, identity: Identity, caller: CallContext
) -> t.Rollout:
    """Return the fields of a rollout that its client chooses, with its author and its rules."""
    _check_fields(given)
    changes = [
        replace(each, base_revision=mod_revision(machine.store, each.key))
        if each.base_revision == t.CURRENT_REVISION
        else each
        for each in given.changes
    ]
    rollout = t.Rollout(
        given.prefix,
        given.id,
        changes,
        given.steps,
        given.bake_ms,
        given.timeout_ms,
        given.has_check,
        identity.name,
        caller.message,
        caller.commit,
        no_health=given.no_health,
        ignore=sorted(set(given.ignore)),
        require_traffic=given.require_traffic,
    )
    policy = _strictest(machine.policies, rollout)
    if caller.emergency and (problem := unmet_emergency(machine, rollout, identity.user)):
        raise ErrorKind.ROOT_REQUIRED.detailed(problem)
    if policy is not None:
        rollout.emergency = caller.emergency
        rollout.needs_approval = policy.require_approval and not rollout.emergency
    if policy is not None or given.by_leader or given.steps == [t.NO_STEPS]:
        rollout.by_leader, rollout.author = True, author_of(machine.auth, identity.user)
    if rollout.needs_approval:
        _person(machine, identity)
    if problem := unmet_rule(machine.policies, rollout):
        raise KvError(Code.FAILED_PRECONDITION, problem)
    return rollout


def unmet_emergency(machine: StateMachine, rollout: t.Rollout, user: str) -> str:
    """Return why a user may not make a rollout's changes in an emergency, or an empty string."""
    return emergency_problem(machine, user, ((each.key, b"") for each in rollout.changes))


def check_independent(rollout: t.Rollout, other: t.Rollout) -> None:
    """Check that a rollout can run beside another: it has other keys, and another prefix."""
    keys = {change.key for change in rollout.changes}
    shared = next((change.key for change in other.changes if change.key in keys), None)
    if shared is None and other.prefix != rollout.prefix:
        return
    advice = "wait for it, or use 'kvstore rollout resume' or 'kvstore rollout abort'"
    if shared is None:
        advice += f", or {t.NARROW_THE_PREFIX}"
    else:
        advice += f": it also changes {text_of(shared)}"
    message = f"a rollout of {text_of(other.prefix)} is in progress; {advice}"
    raise KvError(Code.FAILED_PRECONDITION, message)


def unmet_rule(policies: PolicyTable, rollout: t.Rollout) -> str:
    """Return why the current policies do not allow a rollout, or an empty string."""
    policy = _strictest(policies, rollout)
    if policy is None or rollout.emergency:
        return ""
    if (baking := bake_policy(policies, rollout)) is not None:
        seconds, subject = baking.min_bake_seconds, f"the policy of {text_of(baking.prefix)}"
        if rollout.steps[:1] in ([t.NO_STEPS], ["100%"]):
            return f"{subject} requires a canary step; begin with fewer instances, as in 1,100%"
        if rollout.bake_ms < seconds * 1000:
            return f"{subject} requires a bake time of at least {seconds}s; use a longer one"
    if rollout.needs_approval:
        return ""
    subject = f"the policy of {text_of(policy.prefix)}"
    if policy.require_approval:
        return f"{subject} now requires approval; start the rollout again"
    if not rollout.by_leader:
        return f"{subject} now requires that the leader drives rollouts; start the rollout again"
    if rollout.steps == [t.NO_STEPS]:
        return f"{subject} requires canaries: steps 'none' are only for changes that need approval"
    return ""


def bake_policy(policies: PolicyTable, rollout: t.Rollout) -> t.Policy | None:
    """Return the policy with the longest minimum bake time for any of a rollout's keys."""
    covering = (
        each for change in rollout.changes for each in policies.with_enclosing(change.key, b"")
    )
    baking = (each for each in covering if each.min_bake_seconds and not rollout.emergency)
    return max(baking, key=lambda each: each.min_bake_seconds, default=None)


def check_canary_step(
    policies: PolicyTable, rollout: t.Rollout, status: t.RolloutStatusResponse
) -> None:
    """Under a minimum bake time, check that the first step leaves a part of each group out."""
    if (policy := bake_policy(policies, rollout)) is None:
        return
    first, whole = (
        Counter(each.group for each in choose(replace(rollout, steps=[step]), 1, status))
        for step in (rollout.steps[0], "100%")
    )
    for group, count in whole.items():
        if first[group] == count > 1:
            raise KvError(
                Code.FAILED_PRECONDITION,
                f"the policy of {text_of(policy.prefix)} requires a canary step, but step "
                f"{rollout.steps[0]} includes all {count} instances of a group; begin with fewer",
            )


def check_verdict(request: t.RolloutUpdateRequest) -> None:
    """Reject an unknown verdict."""
    verdicts = [each.value for each in Verdict]
    if request.verdict and request.verdict not in verdicts:
        raise KvError(Code.INVALID_ARGUMENT, f"verdict must be one of {', '.join(verdicts)}")


def approved(
    machine: StateMachine, stored: StoredRollout, digest: str, identity: Identity
) -> t.Rollout:
    """Return a rollout with the caller's approval."""
    rollout = stored.rollout
    if not rollout.needs_approval or rollout.author is None:
        raise KvError(Code.FAILED_PRECONDITION, "this rollout does not need approval")
    if name := _name_as_author(machine, rollout, identity):
        raise KvError(
            Code.PERMISSION_DENIED,
            f"{name} started this rollout, so a different user must approve it; "
            "a token counts as the user who created it",
        )
    if digest != stored.digest():
        raise KvError(
            Code.ABORTED, "this is not the change that was reviewed; review the rollout again"
        )
    return rollout if rollout.approved_by else replace(rollout, approved_by=identity.name)


def resumed(
    machine: StateMachine, rollout: t.Rollout, request: t.RolloutUpdateRequest, identity: Identity
) -> t.Rollout:
    """Return a rollout as the leader's, with or without a check."""
    if rollout.has_check and not (request.has_check or request.no_check):
        raise KvError(
            Code.FAILED_PRECONDITION,
            "this rollout has a check, which members cannot run: use 'kvstore rollout resume "
            "--check COMMAND', or set no_check to continue without it",
        )
    is_weakened = rollout.approved_by and rollout.has_check and not request.has_check
    if is_weakened and _name_as_author(machine, rollout, identity):
        raise KvError(
            Code.PERMISSION_DENIED,
            f"{rollout.approved_by} approved this rollout with its check, so its author cannot "
            "drop it; resume it with --check COMMAND, or have a different user pass --no-check",
        )
    if not rollout.by_leader:
        author = author_of(machine.auth, identity.user)
        rollout = replace(rollout, by_leader=True, author=author, user=identity.name)
    return replace(rollout, has_check=request.has_check)


def _name_as_author(machine: StateMachine, rollout: t.Rollout, identity: Identity) -> str:
    """Return the name under which a caller is a rollout's author, or an empty string."""
    author = rollout.author or t.RolloutAuthor()
    if _person(machine, identity) == author.person:
        return author.person
    # After a rotation, a token has another creator.
    return identity.name if identity.name == name_of(author.principal) else ""


def _check_fields(given: t.Rollout) -> None:
    problem = ""
    if not TOKEN.fullmatch(given.id):
        problem = "id must be 8 to 32 hexadecimal digits"
    elif not given.changes or len({change.key for change in given.changes}) < len(given.changes):
        problem = "a rollout must change at least one key, and each key only once"
    elif (key := stray_key(given)) is not None:
        problem = f"{text_of(key)} is empty, reserved, or not under {text_of(given.prefix)}"
    elif len(given.steps) > STEPS_MAX or min(given.bake_ms, given.timeout_ms - 1) < 0:
        problem = f"a rollout needs a positive timeout, and at most {STEPS_MAX} steps"
    elif max(given.bake_ms, given.timeout_ms) > t.ROLLOUT_MS_MAX:
        problem = "the bake time and the timeout must be at most 30 days"
    elif given.has_check and given.steps == [t.NO_STEPS]:
        problem = "a check runs while canaries bake, so it needs steps other than 'none'"
    if problem := problem or t.steps_problem(given.steps) or _traffic_problem(given):
        raise KvError(Code.INVALID_ARGUMENT, problem)


def _traffic_problem(given: t.Rollout) -> str:
    if unknown := [each for each in given.ignore if each not in t.SIGNALS]:
        return f"unknown signal {unknown[0][:64]!r}; expected one of {', '.join(t.SIGNALS)}"
    if set(given.ignore) == set(t.SIGNALS):
        return "at least one signal must be judged; to ignore them all, use --no-health"
    if given.has_traffic_options and (given.no_health or given.steps == [t.NO_STEPS]):
        return "--ignore and --require-traffic cannot be used with --no-health or steps 'none'"
    return ""


def _strictest(policies: PolicyTable, rollout: t.Rollout) -> t.Policy | None:
    each_key = (policies.rollout_policy(change.key) for change in rollout.changes)
    ruling = [policy for policy in each_key if policy is not None]
    return max(ruling, key=lambda policy: policy.require_approval, default=None)


def _person(machine: StateMachine, identity: Identity) -> str:
    """Return who is responsible for a caller that starts or approves a rollout."""
    if not machine.auth.enabled:
        raise KvError(
            Code.FAILED_PRECONDITION, "approvals need authentication; run 'kvstore auth enable'"
        )
    person = machine.auth.services.person_of(identity.user)
    if not person:
        raise KvError(
            Code.FAILED_PRECONDITION,
            f"the creator of token {identity.name} is unknown, so it cannot start or approve a "
            "rollout that needs approval; revoke it, and create it again as a user",
        )
    return person
