"""The transitions between the phases of ``state.py``."""

import math

from kvstore.tools.programs.machine.effects import (
    Accept,
    Action,
    Check,
    Effect,
    LoadCache,
    Log,
    Observation,
    Rehearse,
    Reject,
    Reload,
    SaveStarts,
    Start,
    Withdraw,
    Write,
)
from kvstore.tools.programs.machine.state import (
    EXPLAIN_SECONDS,
    RETRY_SECONDS,
    RETRY_SECONDS_MAX,
    TRANSITIONS,
    UNDO_SECONDS,
    UNFINISHED_STARTS_MAX,
    Attempt,
    Phase,
    Purpose,
    Settings,
    Starts,
    State,
    Version,
)


class Machine:
    """Decides when a program starts, with which values, and whether it has accepted them."""

    def __init__(self, settings: Settings, first: Version, starts: Starts | None) -> None:
        self._settings = settings
        self.state = State(
            attempt=Attempt(first, Purpose.FIRST), newest=first, good=first, starts=starts
        )
        is_exhausted = starts is not None and starts.count >= UNFINISHED_STARTS_MAX
        # After a start from the cache, the cluster's values arrive later.
        if starts is not None and is_exhausted and first.digest in ("", starts.digest):
            self.state.abandoned = starts.digest

    def step(self, seen: Observation) -> list[Effect]:
        """Advance the state, and return the effects to perform."""
        state = self.state
        if seen.change is not None:
            state.newest, state.is_pending = seen.change, True
            state.retry_at, state.retry_seconds = math.inf, RETRY_SECONDS
            if seen.change.digest != state.abandoned:
                state.abandoned = ""
        state.was_registered |= seen.is_registered
        effects = self._transition(seen)
        return [*self._judge_liveness(seen), *effects]

    def _transition(self, seen: Observation) -> list[Effect]:
        match self.state.phase:
            case Phase.NEW:
                return self._begin(seen)
            case Phase.LOADING_CACHE:
                return self._fall_back(seen)
            case Phase.CHECKING:
                return self._checking(seen)
            case Phase.REHEARSING:
                return self._rehearsed(seen)
            case Phase.LAUNCHING | Phase.SIGNALING:
                return self._delivered(seen)
            case Phase.RELOADING | Phase.STARTING | Phase.SETTLING | Phase.REGISTERING:
                return self._interrupted(seen) if seen.has_ended else self._coming_up(seen)
            case Phase.IDLE | Phase.AWAITING_TURN | Phase.SPLAYING:
                if seen.has_ended:
                    return self._exited(seen)
                return [*self._monitor(seen), *self._schedule(seen)]
            case Phase.REFRESHING:
                return self._refreshed(seen)
            case Phase.ENDED:
                return []

    def _enter(self, phase: Phase, deadline: float = math.inf) -> None:
        state = self.state
        assert phase is Phase.ENDED or phase in TRANSITIONS[state.phase], (state.phase, phase)
        state.phase, state.deadline = phase, deadline

    # --- Probes ---

    def accepts_traffic(self, seen: Observation) -> bool:
        """Return the result of ``/readyz``. A new instance must register, except in an outage."""
        is_outage = seen.has_store_error and not seen.registration_error
        return seen.is_in_service and seen.is_passing and (self.state.was_registered or is_outage)

    def _judge_liveness(self, seen: Observation) -> list[Effect]:
        state, was_hung = self.state, self.state.is_hung
        state.is_hung = state.should_respond(seen.now) and not seen.is_responding
        if state.is_hung and not was_hung:
            return [Log(f"{self._settings.name} does not respond, so /livez fails", seen.problem)]
        return []

    # --- Between attempts ---

    def _monitor(self, seen: Observation) -> list[Effect]:
        """Follow the readiness of a program that started late, or is a canary."""
        state, name = self.state, self._settings.name
        if not seen.has_candidates:
            state.unready = ""
            if not state.is_pending:
                state.stable = None  # The rollout was committed.
        if not state.is_ready and seen.is_ready:
            state.is_ready = True
            state.is_pending |= state.newest.matches(state.current)
            self._enter(Phase.IDLE)  # A turn that it had as a failing instance is void.
            return [Action.REGISTER, Log(f"{name} is ready"), Action.RELEASE_TURN]
        if seen.has_candidates and seen.keeps_failing and state.runs_newest and not state.unready:
            state.unready = seen.problem
            return [Log(f"{name} is no longer ready", seen.problem)]
        return []

    def _schedule(self, seen: Observation) -> list[Effect]:
        """Apply a pending version once it is due."""
        state = self.state
        if seen.now >= state.retry_at:
            state.is_pending, state.retry_at = True, math.inf
        if not state.is_pending:
            return []
        if not self._has_new_values() or seen.now >= state.deadline:
            return self._change(seen)
        if state.phase is Phase.IDLE:
            self._enter(Phase.AWAITING_TURN)
        elif state.phase is Phase.AWAITING_TURN and seen.has_turn:
            self._enter(Phase.SPLAYING, seen.now + seen.splay_seconds)
        return []

    def _has_new_values(self) -> bool:
        state = self.state
        return not self._problem() and not state.newest.matches(state.current)

    def _problem(self) -> str:
        """Return why the newest version is rejected without an attempt, if it is."""
        state, settings = self.state, self._settings
        is_abandoned = state.abandoned and state.newest.digest == state.abandoned
        if is_abandoned and not state.newest.matches(state.current):
            return (
                f"{settings.name} was killed during {UNFINISHED_STARTS_MAX} starts with these "
                "values, as by a probe or a memory limit; change them, or delete "
                f"{settings.start_file} and restart to try them again"
            )
        return state.newest.problem

    def _exited(self, seen: Observation) -> list[Effect]:
        """End with the program, unless other values may fix its crash."""
        state = self.state
        if seen.is_ending:
            return self._end()
        if not seen.has_crashed:
            return self._finished()
        reason = self._exit_reason(seen)
        withdrawal = Withdraw(reason)
        if state.is_pending and self._has_new_values():
            return [withdrawal, *self._change(seen)]  # It is down already, so it needs no turn.
        if state.stable is not None and not state.stable.matches(state.current):
            state.good = state.stable
            return [withdrawal, Reject(state.newest, reason), *self._return_to_good()]
        return [withdrawal, *self._end()]

    def _exit_reason(self, seen: Observation) -> str:
        return f"{self._settings.name} exited with code {seen.exit_code}"

    def _finished(self) -> list[Effect]:
        """End after a job. Without a readiness check, it only seemed ready by taking long."""
        return [*self._save(Starts() if self._settings.has_readiness else None), *self._end()]

    def _abort(self, error: str) -> list[Effect]:
        """End because the program cannot be started."""
        self.state.error = error
        return [self._not_started(), *self._end()]

    def _not_started(self) -> Effect:
        return Withdraw(f"{self._settings.name} could not be started; see the instance's log")

    def _end(self) -> list[Effect]:
        self._enter(Phase.ENDED)
        return []

    # --- The start of an attempt ---

    def _begin(self, seen: Observation) -> list[Effect]:
        if problem := self._problem():
            return self._failed(seen, problem)
        return self._check() if self._settings.has_check else self._deliver(seen)

    def _change(self, seen: Observation) -> list[Effect]:
        state, version = self.state, self.state.newest
        state.attempt, state.is_pending = Attempt(version, Purpose.CHANGE), False
        if problem := self._problem():
            return self._failed(seen, problem)
        if version.matches(state.stable):
            # The candidates were rolled back, so a failure must not bring them back.
            state.good = version
        if version.matches(state.current):
            self._enter(Phase.REFRESHING)
            return [Write(version)]
        if self._settings.has_check and not version.matches(state.good):
            return self._check()
        return self._deliver(seen)

    def _check(self) -> list[Effect]:
        self._enter(Phase.CHECKING)
        return [Check(self.state.attempt.version)]

    def _checking(self, seen: Observation) -> list[Effect]:
        """Wait for the check. If the program exits, the result decides which values restart it."""
        if seen.is_ending:
            return self._end()
        effects: list[Effect] = []
        if seen.is_in_service and not seen.is_running:
            effects = [Withdraw(self._exit_reason(seen)) if seen.has_crashed else Action.DEREGISTER]
        if self.state.is_withdrawn:
            return [*effects, *self._drop_change(seen)]
        return effects if seen.is_checking else [*effects, *self._checked(seen)]

    def _drop_change(self, seen: Observation) -> list[Effect]:
        """End the check of a change that nobody wants any more."""
        state = self.state
        message = f"{state.attempt.version.label} was withdrawn during its check"
        effects: list[Effect] = [Action.CANCEL_CHECK, Log(message)]
        if state.attempt.purpose is Purpose.FIRST:
            state.attempt, state.is_pending = Attempt(state.newest, Purpose.FIRST), False
            state.good = state.newest
            return [*effects, *self._begin(seen)]
        if not seen.is_running:
            return [*effects, *self._return_to_good()]
        assert state.current is not None, "a running program has a version"
        # A check in place that has just passed has left its files installed.
        return [*effects, *self._rest(), Write(state.current)]

    def _checked(self, seen: Observation) -> list[Effect]:
        return self._failed(seen, seen.error) if seen.error else self._deliver(seen)

    def _deliver(self, seen: Observation) -> list[Effect]:
        version = self.state.attempt.version
        if self._settings.reloads and seen.is_running:
            self._enter(Phase.SIGNALING)
            return [*self._count_start(), Reload(version)]
        if self._settings.has_files and seen.is_running:
            self._enter(Phase.REHEARSING)
            return [Rehearse(version)]
        return self._restart()

    def _rehearsed(self, seen: Observation) -> list[Effect]:
        if seen.is_ending:
            return self._end()
        return self._failed(seen, seen.error) if seen.error else self._restart()

    def _restart(self) -> list[Effect]:
        attempt, effects = self.state.attempt, self._count_start()
        if attempt.purpose is Purpose.CHANGE:
            effects.append(Log(f"restarting for {attempt.version.label}"))
        return [*effects, *self._launch()]

    def _return_to_good(self) -> list[Effect]:
        return [Log("restarting with the last good values"), *self._recover()]

    def _reload_good(self) -> list[Effect]:
        """Undo a reload without a restart, because the program may still serve its old values."""
        good = self.state.good
        self.state.attempt = Attempt(good, Purpose.RECOVERY, is_reload=True)
        self._enter(Phase.SIGNALING)
        return [Log("reloading the last good values"), *self._save(Starts()), Reload(good)]

    def _recover(self) -> list[Effect]:
        self.state.attempt = Attempt(self.state.good, Purpose.RECOVERY)
        # If these values are killed too, the next process tries the cluster's again.
        return [*self._save(Starts()), *self._launch()]

    def _launch(self) -> list[Effect]:
        self._enter(Phase.LAUNCHING)
        return [self._forget_readiness(), Start(self.state.attempt.version)]

    def _forget_readiness(self) -> Effect:
        self.state.is_ready, self.state.unready = False, ""
        return Action.RESET_READINESS

    # --- The record of starts ---

    def _count_start(self) -> list[Effect]:
        """Count the attempt as unfinished before it begins, because a kill gives no warning."""
        starts, digest = self.state.starts, self.state.attempt.version.digest
        earlier = starts.count if starts is not None and starts.digest == digest else 0
        count = min(earlier + 1, UNFINISHED_STARTS_MAX)
        return self._save(Starts(digest, count) if digest else Starts(), is_starting=True)

    def _save(self, starts: Starts | None, *, is_starting: bool = False) -> list[Effect]:
        """Update the record, if the command line has one."""
        if self.state.starts is None:
            return []
        self.state.starts = starts
        return [SaveStarts(starts, is_starting)]

    def _record_readiness(self) -> Effect:
        """Record that the command line is ready. Abandoned values stay so across a restart."""
        state = self.state
        state.starts = Starts(state.abandoned, UNFINISHED_STARTS_MAX if state.abandoned else 0)
        return SaveStarts(state.starts)

    # --- An attempt in progress ---

    def _delivered(self, seen: Observation) -> list[Effect]:
        state, settings = self.state, self._settings
        if seen.error and state.attempt.purpose is Purpose.RECOVERY:
            return self._return_to_good() if state.attempt.is_reload else self._abort(seen.error)
        if seen.error and state.phase is Phase.SIGNALING:
            # Only some of the files may have been replaced. The start has ended without a kill.
            effects = [*self._save(Starts()), *self._failed(seen, seen.error)]
            return [*effects, Write(state.good)] if state.is_between_attempts else effects
        if seen.error:
            return [self._not_started(), *self._failed(seen, seen.error)]
        state.current = state.attempt.version
        if state.phase is Phase.SIGNALING:
            state.attempt.is_reload = True
            self._enter(Phase.RELOADING, seen.now + settings.min_uptime_seconds)
        else:
            self._await_readiness(seen)
        return []

    def _await_readiness(self, seen: Observation) -> None:
        state, seconds = self.state, self._settings.ready_seconds
        if state.attempt.is_reload and state.attempt.purpose is Purpose.RECOVERY:
            seconds = min(seconds, UNDO_SECONDS)
        self._enter(Phase.STARTING, seen.now + seconds)
        state.attempt.explain_at = seen.now + EXPLAIN_SECONDS
        if self._settings.has_http_readiness:
            state.respond_by = state.deadline

    def _coming_up(self, seen: Observation) -> list[Effect]:
        phase, is_due = self.state.phase, seen.now >= self.state.deadline
        if phase is Phase.RELOADING and is_due:
            self._await_readiness(seen)
            return [self._forget_readiness()]
        if phase is Phase.STARTING:
            return self._starting(seen)
        if phase is Phase.SETTLING and is_due:
            self._enter(Phase.REGISTERING)
        if phase is Phase.REGISTERING and not seen.is_registering:
            return self._came_up(seen)
        return []

    def _starting(self, seen: Observation) -> list[Effect]:
        state, settings = self.state, self._settings
        if seen.is_ready:
            state.is_ready = True
            uptime_seconds = 0.0 if state.attempt.is_reload else settings.min_uptime_seconds
            self._enter(Phase.SETTLING, seen.now + uptime_seconds)
            return [Action.REGISTER]
        if state.is_on_trial and state.is_pending and state.newest.matches(state.good):
            return self._rest()  # The change was undone, so its result no longer matters.
        if seen.now < state.deadline:
            return self._explain(seen)
        limit = f"{settings.ready_seconds:g}s (--ready-timeout)"
        reason = f"{settings.name} was not ready within {limit}"
        details = f"{reason}: {seen.problem}"
        if not state.attempt.is_reload:
            return [Withdraw(reason), *self._failed(seen, details)]
        if state.attempt.purpose is Purpose.CHANGE:
            return [Reject(state.attempt.version, details), *self._reload_good()]
        # The program still has callers.
        return [Action.DRAIN, Withdraw(reason), *self._return_to_good()]

    def _explain(self, seen: Observation) -> list[Effect]:
        """Show which check a slow start or reload is waiting for."""
        attempt, settings = self.state.attempt, self._settings
        if seen.now < attempt.explain_at or seen.problem == attempt.problem:
            return []
        attempt.problem, attempt.explain_at = seen.problem, seen.now + EXPLAIN_SECONDS
        limit = f"{settings.ready_seconds:g}s (--ready-timeout)"
        return [Log(f"waiting up to {limit} for {settings.name} to be ready", seen.problem)]

    def _interrupted(self, seen: Observation) -> list[Effect]:
        """Judge a program that has exited during an attempt."""
        state, settings, purpose = self.state, self._settings, self.state.attempt.purpose
        was_ready = state.is_ready and state.phase is not Phase.RELOADING
        if seen.is_ending:
            # A failed probe sends SIGTERM too, so a start that was not ready stays counted.
            return [*(self._save(Starts()) if state.is_ready else []), *self._end()]
        if seen.exit_code == 0 and (was_ready or not settings.has_readiness):
            accepted = self._accept() if purpose is Purpose.FIRST else []
            return [*accepted, *self._finished()]
        # A Node.js server that only logs a startup error exits with 0, as a migration does. Only
        # the server has been ready before, and the migration must not run twice.
        if seen.exit_code == 0 and purpose is Purpose.FIRST and state.starts is None:
            return [Log(f"{settings.name} exited with code 0 before it was ready"), *self._end()]
        if settings.has_readiness:
            when = "soon after it was ready" if was_ready else "before it was ready"
        else:
            since = "the change" if purpose is Purpose.CHANGE else "starting"
            when = f"within {settings.min_uptime_seconds:g}s of {since}"
        reason = f"{self._exit_reason(seen)} {when}"
        return [Withdraw(reason), *self._failed(seen, reason)]

    # --- The end of an attempt ---

    def _came_up(self, seen: Observation) -> list[Effect]:
        state, purpose = self.state, self.state.attempt.purpose
        if purpose is Purpose.RECOVERY:
            # Values that the program could not reload may work after a restart.
            state.is_pending |= state.newest.matches(state.current)
            return [self._record_readiness(), *self._rest()]
        if purpose is Purpose.CHANGE and seen.registration_error:
            # Otherwise a rollout would succeed while it takes every instance out of service.
            return self._failed(seen, f"cannot register the instance: {seen.registration_error}")
        return [self._record_readiness(), *self._accept(), *self._rest()]

    def _refreshed(self, seen: Observation) -> list[Effect]:
        if seen.error:
            return self._failed(seen, seen.error)
        self.state.current = self.state.attempt.version  # It knows which files are secret now.
        accepted = [self._record_readiness(), *self._accept()] if self.state.is_ready else []
        return [*accepted, *self._rest()]

    def _accept(self) -> list[Effect]:
        state, version = self.state, self.state.attempt.version
        if not version.rollout:
            state.stable = None
        elif version.rollout != state.good.rollout and self._settings.has_files:
            state.stable = state.good
        state.good = version
        return [Accept(version)]

    def _failed(self, seen: Observation, reason: str) -> list[Effect]:
        state, attempt = self.state, self.state.attempt
        if seen.is_disk_full:
            state.retry_at = seen.now + state.retry_seconds
            state.retry_seconds = min(2 * state.retry_seconds, RETRY_SECONDS_MAX)
        if attempt.purpose is Purpose.FIRST:
            attempt.failure = reason
            self._enter(Phase.LOADING_CACHE)
            return [LoadCache(attempt.version)]
        if attempt.purpose is Purpose.RECOVERY and attempt.is_reload:
            return self._return_to_good()
        if attempt.purpose is Purpose.RECOVERY:
            self._enter(Phase.IDLE)
            return [Log("the last good values failed too", reason)]
        is_undisturbed = seen.is_running and state.good.matches(state.current)
        if is_undisturbed and not attempt.is_reload:
            return [Reject(attempt.version, reason), *self._rest()]
        return [Reject(attempt.version, reason), *self._return_to_good()]

    def _fall_back(self, seen: Observation) -> list[Effect]:
        """Replace the first values, which have failed, with the cached ones."""
        state, attempt = self.state, self.state.attempt
        rejection = Reject(attempt.version, attempt.failure)
        if seen.cached is not None:
            if seen.cached.problem:
                return [rejection, *self._abort(seen.cached.problem)]
            state.good = seen.cached
            return [rejection, *self._recover()]
        if state.abandoned and attempt.version.digest:
            state.abandoned = ""  # There are no other values to try.
            return self._begin(seen)
        if state.current is None:
            return self._abort(attempt.failure)
        if seen.is_running:
            return [rejection, *self._rest()]  # It may still become ready.
        return [Log(f"{attempt.failure}, and there are no other values to try"), *self._end()]

    def _rest(self) -> list[Effect]:
        """Wait for the next change. A program that is not ready keeps its turn."""
        self._enter(Phase.IDLE)
        return [Action.RELEASE_TURN] if self.state.is_ready else []
