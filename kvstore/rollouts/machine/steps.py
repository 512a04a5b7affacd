"""The steps of a rollout.

::

        ┌──────────────────────────────── next step ────────────────────────────────┐
        ▼        add canaries              all confirm            verdict           │
    CHOOSING ─────────────────▶ CONFIRMING ───────────▶ BAKING ───────────▶ RECONFIRMING
        │                           ▲                    │  ▲
        │ no step is left           │ a canary exits,    └──┘ inconclusive:
        ▼                           │ and is replaced         bake longer
     Commit                     any stage ── a fatal finding ──▶ RollBack

Canaries confirm twice because a lease outlives its process: only a new report proves that one is
alive. GUARDING is the leader's stage for a paused rollout, which it can only roll back.
"""

import math
from collections.abc import Sequence

from msgspec.structs import replace

import kvstore.types as t
from kvstore.rollouts.machine import selection, timing
from kvstore.rollouts.machine.canary import REGISTRATION_CAUSES, Phase
from kvstore.rollouts.machine.check_run import CheckRun, running_canaries
from kvstore.rollouts.machine.effects import (
    BakeBegan,
    BakeEnded,
    CanariesExited,
    Commit,
    Effect,
    Observation,
    RollBack,
    StepBegan,
    StepRepeated,
    StepSkipped,
    StopCheck,
    Wait,
    Warn,
    WriteStep,
)
from kvstore.rollouts.machine.findings import (
    BLOCKING,
    NEEDS_TIME,
    Doubt,
    Finding,
    Harm,
    Verdict,
    verdict_of,
)
from kvstore.rollouts.machine.state import Stage, State


def step(state: State, observation: Observation, now: float) -> list[Effect]:
    """Advance the state by one observation, and return the work to do before the next."""
    can_choose = state.is_choosing
    findings = _judge(state, observation, now)
    if fatal := [each for each in findings if each.is_fatal]:
        return [RollBack(fatal, state.tallies)]
    if state.stage is Stage.GUARDING:
        return []
    if state.exited:
        return _replace_canaries(state, observation, now) if can_choose else []
    if state.check is not None and (effects := _follow_check(state, state.check, observation, now)):
        return effects
    if state.awaits_registration:
        return _await_registrations(state, observation.rollout, findings)
    match state.stage:
        case Stage.CHOOSING:
            return _choose(state, observation, now)
        case Stage.CONFIRMING | Stage.RECONFIRMING:
            return _confirm(state, observation, findings, now)
        case Stage.BAKING:
            return _bake(state, observation, findings, now)


def _judge(state: State, observation: Observation, now: float) -> list[Finding]:
    rollout, status = observation.rollout, observation.status
    tick = state.advance_clock(observation, now)
    state.set_canaries(rollout.canaries, observation)
    findings = list(state.judge_reports(status, tick))
    if state.stage is Stage.GUARDING:
        # The command that resumes decides about reports, since it can replace canaries.
        findings = [each for each in findings if each.cause in REGISTRATION_CAUSES.values()]
    if state.awaits_registration:
        # A program that is not running does not bake.
        state.bake_until += tick.seconds
    if not rollout.no_health:
        is_final = state.stage is Stage.BAKING and now >= _bake_limit(state, rollout)
        findings += state.judge_services(status, tick, is_final=is_final)
    return findings


def _await_registrations(state: State, rollout: t.Rollout, findings: list[Finding]) -> list[Effect]:
    """Hold the rollout in its stage. During a bake, say why once."""
    if state.stage is not Stage.BAKING or Doubt.LOST_REGISTRATION in state.awaited:
        return [Wait(math.inf)]
    state.awaited.add(Doubt.LOST_REGISTRATION)
    awaited = [each for each in findings if each.cause is Doubt.LOST_REGISTRATION]
    return [_write(state, rollout, awaited=awaited)]


# --- Choosing canaries ----------------------------------------------------------------------------


def _choose(state: State, observation: Observation, now: float) -> list[Effect]:
    rollout, status = observation.rollout, observation.status
    if rollout.steps == [t.NO_STEPS]:
        return [Commit(None)]
    # An instance may have started since there was none to take a canary's place.
    if state.has_begun and rollout.exited and selection.replacements(rollout, [], status):
        return _replace_canaries(state, observation, now)
    if rollout.canaries and state.late_rounds and (late := selection.newcomers(rollout, status)):
        state.late_rounds -= 1
        return _begin_step(state, observation, rollout.step, late, now)
    skipped: list[Effect] = []
    for number in range(state.next_step, len(rollout.steps) + 1):
        added = selection.choose(rollout, number, status)
        if added or not state.has_begun:
            state.next_step, state.has_begun = number + 1, True
            return skipped + _begin_step(state, observation, number, added, now)
        skipped.append(StepSkipped(number))
    verdict = Verdict.INCONCLUSIVE if state.is_unjudged else Verdict.HEALTHY
    return [*skipped, Commit(None if rollout.no_health else verdict, state.tallies)]


def _begin_step(
    state: State, observation: Observation, number: int, added: list[t.Canary], now: float
) -> list[Effect]:
    rollout = replace(observation.rollout, step=number)
    state.set_canaries([*rollout.canaries, *added], observation)
    if not state.canaries:
        return [RollBack([Finding(Doubt.NO_INSTANCE_LEFT)])]
    _await_canaries(state, observation, now)
    affected = sum(each.affected for each in observation.status.instances)
    began = StepBegan([each.display_name for each in added], max(affected, len(state.canaries)))
    return [_write(state, rollout), began]


def _replace_canaries(state: State, observation: Observation, now: float) -> list[Effect]:
    """Drop the canaries that made a planned exit, and let other instances take their places."""
    rollout, exited = observation.rollout, [each.record for each in state.exited]
    counted = [each.record for each in state.exited if each.has_run]
    remaining = [each.record for each in state.canaries.values() if each.phase is not Phase.EXITED]
    state.exited_names |= {each.name: each.display_name for each in counted}
    earlier = [state.exited_names.get(name, name) for name in rollout.exited]
    if finding := _judge_exits(earlier, counted, remaining):
        return [RollBack([finding])]
    all_exits = [*rollout.exited, *(each.name for each in counted)]
    rollout = replace(rollout, canaries=remaining, exited=all_exits)
    added = selection.replacements(rollout, exited, observation.status)
    names = [each.display_name for each in exited]
    if not remaining and not added:
        return [RollBack([Finding(Doubt.NO_INSTANCE_LEFT, names)])]
    state.set_canaries([*remaining, *added], observation)
    effects: list[Effect] = [_write(state, rollout)]
    if exited:
        effects.append(CanariesExited(names))
    if added:
        _await_canaries(state, observation, now)
        effects += [StopCheck(), StepRepeated()]
    return effects


def _judge_exits(
    earlier: list[str], exited: list[t.Canary], remaining: list[t.Canary]
) -> Finding | None:
    """Return a finding if there are too many planned exits to be a coincidence."""
    if again := [each.display_name for each in exited if each.is_replacement]:
        return Finding(Harm.REPLACEMENT_EXITED, again, others=earlier)
    names = [*earlier, *(each.display_name for each in exited)]
    others = [each.display_name for each in remaining if not each.is_replacement]
    if exited and len(names) > max(len(others), 1):
        return Finding(Harm.MOST_EXITED, names, others=others)
    return None


def _write(
    state: State,
    rollout: t.Rollout,
    verdict: Verdict = Verdict.INCONCLUSIVE,
    awaited: Sequence[Finding] = (),
) -> WriteStep:
    # A canary may have registered since it was chosen.
    canaries = [
        replace(
            each.record,
            registration=each.report.registration or each.record.registration,
            was_registered=each.registration.has_existed,
        )
        for each in state.canaries.values()
    ]
    shown = None if rollout.no_health else verdict
    return WriteStep(rollout.step, canaries, rollout.exited, shown, awaited, state.tallies)


# --- Confirming -----------------------------------------------------------------------------------


def _await_canaries(state: State, observation: Observation, now: float) -> None:
    state.stage, state.check = Stage.CONFIRMING, None
    state.check_due_at = now + timing.CHECK_INTERVAL_SECONDS
    state.checked_canaries = len(running_canaries(observation))
    for service in state.services.values():
        service.begin_step(now)


def _confirm(
    state: State, observation: Observation, findings: list[Finding], now: float
) -> list[Effect]:
    """Wait until every canary has reported on the record, and has passed its health check."""
    rollout, canaries = observation.rollout, state.canaries.values()
    if any(each.phase is Phase.STARTING for each in canaries):
        return [Wait(math.inf)]
    if not all(each.is_confirmed for each in canaries):
        if _is_check_due_between_restarts(state, observation, now):
            return _start_check(state, observation, now)
        return [Wait(math.inf)]
    if state.stage is Stage.RECONFIRMING:
        is_blocked = any(each.cause in BLOCKING for each in findings)
        state.stage = Stage.BAKING if is_blocked else Stage.CHOOSING
        return []
    state.stage, state.bake_until = Stage.BAKING, now + rollout.bake_ms / 1000
    state.check_due_at, state.checked_at, state.awaited = now, -math.inf, set()
    return [BakeBegan()] if rollout.bake_ms or state.has_check else []


# --- Baking ---------------------------------------------------------------------------------------


def _bake(
    state: State, observation: Observation, findings: list[Finding], now: float
) -> list[Effect]:
    """Watch the canaries for the bake time, and longer while that may lead to a verdict."""
    rollout = observation.rollout
    _extend_after_outage(state, rollout)
    lacks_last_check = state.checked_at < state.bake_until <= now
    if state.has_check and (now >= state.check_due_at or lacks_last_check):
        return _start_check(state, observation, now)
    if now < state.bake_until:
        return [Wait(state.bake_until - now)]
    reasons = BLOCKING if now >= _bake_limit(state, rollout) else BLOCKING + NEEDS_TIME
    awaited = [each for each in findings if each.cause in reasons]
    if not awaited:
        return _end_bake(state, rollout, findings)
    if state.awaited.issuperset(each.cause for each in awaited):
        return [Wait(math.inf)]
    state.awaited.update(each.cause for each in awaited)
    return [_write(state, rollout, awaited=awaited)]


def _extend_after_outage(state: State, rollout: t.Rollout) -> None:
    """Give the gateways time to register again, and to report what happened in the meantime."""
    is_registered = any(each.report.registration for each in state.canaries.values())
    if rollout.bake_ms and is_registered and not rollout.no_health:
        state.bake_until = max(state.bake_until, state.recovering_until)


def _bake_limit(state: State, rollout: t.Rollout) -> float:
    """Return when the step stops waiting for evidence."""
    wants_evidence = rollout.bake_ms or rollout.require_traffic
    return state.bake_until + (timing.extension_seconds(rollout) if wants_evidence else 0)


def _end_bake(state: State, rollout: t.Rollout, doubts: list[Finding]) -> list[Effect]:
    if doubts and rollout.require_traffic:
        return [RollBack(doubts, state.tallies)]
    for service in state.services.values():
        service.end_bake()
    effects: list[Effect] = [BakeEnded(verdict_of(doubts), state.tallies)] if state.tallies else []
    if doubts and not state.is_unjudged:
        state.is_unjudged = True
        effects.append(Warn(doubts))
    if rollout.bake_ms or state.has_check or state.awaited:
        state.stage = Stage.RECONFIRMING
        effects.append(_write(state, rollout, verdict_of(doubts)))
    else:
        state.stage = Stage.CHOOSING
    return effects


# --- The check ------------------------------------------------------------------------------------


def _is_check_due_between_restarts(state: State, observation: Observation, now: float) -> bool:
    """Return whether one more canary has restarted, while others still take their turns."""
    running = len(running_canaries(observation))
    is_restarting = any(e.report.turn and not e.is_confirmed for e in state.canaries.values())
    is_due = running > state.checked_canaries or (running > 0 and now >= state.check_due_at)
    return state.has_check and is_restarting and is_due


def _start_check(state: State, observation: Observation, now: float) -> list[Effect]:
    state.check = CheckRun(now, has_timeout=not observation.rollout.by_leader)
    state.checked_canaries = len(running_canaries(observation))
    return _follow_check(state, state.check, observation, now)


def _follow_check(
    state: State, run: CheckRun, observation: Observation, now: float
) -> list[Effect]:
    """Return the effects of a run, or nothing once it has passed."""
    rollout = observation.rollout
    if effect := run.step(observation, now):
        return [effect]
    if not run.has_passed:
        return [Wait(math.inf)]
    state.check, state.checked_at = None, run.due_at
    state.check_due_at = now + timing.CHECK_INTERVAL_SECONDS
    if rollout.by_leader and now - run.due_at > rollout.timeout_ms / 1000 + t.DRIVER_TTL_SECONDS:
        # No command was attached, so the check did not cover that time.
        state.bake_until = now + rollout.bake_ms / 1000
    return []
