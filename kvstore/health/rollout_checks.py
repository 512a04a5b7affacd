"""Checks of rollouts and instances. They run in the client, and see only what its user may read."""

from collections.abc import Iterator
from typing import Final

from kvstore.health.formatting import listed
from kvstore.health.models import Problem, warning
from kvstore.types import (
    RECENT_ROLLBACK_SECONDS,
    InstanceReport,
    Rollout,
    RolloutState,
    RolloutStatusResponse,
)
from kvstore.types.unreadable_files import unreadable_warnings
from kvstore.util.quoting import command, some_of

NAMED_MAX: Final = 5
"""The number of instances that a problem names."""


def check_rollouts(status: RolloutStatusResponse, unix_seconds: float = 0.0) -> Iterator[Problem]:
    """Report waiting, paused and rolled back rollouts, and instances that rejected values."""
    for rollout in status.rollouts:
        is_recent = unix_seconds - rollout.time / 1000 < RECENT_ROLLBACK_SECONDS
        if rollout.awaits_approval:
            yield _awaiting_approval(rollout)
        elif rollout.state is RolloutState.PAUSED:
            yield _paused(rollout)
        elif rollout.state is RolloutState.ROLLED_BACK and is_recent:
            yield _rolled_back(rollout)
    yield from check_rejections(status)


def check_rejections(status: RolloutStatusResponse) -> Iterator[Problem]:
    """Report the instances that may be unable to restart, for ``doctor`` and the console."""
    # A canary reports rejected candidates until it is back on the stored values. They need no fix.
    withdrawn = [each.id for each in status.rollouts if each.is_withdrawn and each.id]
    if rejecting := [e for e in status.instances if e.error and not any(map(e.has, withdrawn))]:
        yield _rejecting(rejecting)
    yield from _unreadable_files(status.instances)


def _awaiting_approval(rollout: Rollout) -> Problem:
    prefix = rollout.prefix.decode(errors="backslashreplace")
    return warning(
        id="rollout-awaiting-approval",
        title=f"The rollout of '{prefix}' by {rollout.user} is awaiting approval",
        advice="No other rollout of these keys can start. Have a different user approve it, or "
        "decline it with 'kvstore rollout abort'.",
        command=f"kvstore rollout approve {command(rollout.prefix)}",
        runbook="docs/runbooks/rollouts.md#kvstorerolloutawaitingapproval",
    )


def _rolled_back(rollout: Rollout) -> Problem:
    prefix = rollout.prefix.decode(errors="backslashreplace")
    return Problem(
        id="rollout-rolled-back",
        severity="info",
        title=f"The last rollout of '{prefix}' was rolled back",
        advice=f"The stored values did not change. Fix the change, and roll it out again. The "
        f"reason was: {rollout.reason}",
        command=f"kvstore rollout list {command(rollout.prefix)}",
        runbook="docs/runbooks/rollouts.md#kvstorerolloutrolledback",
    )


def _paused(rollout: Rollout) -> Problem:
    prefix = rollout.prefix.decode(errors="backslashreplace")
    return warning(
        id="rollout-paused",
        title=f"The rollout of '{prefix}' is paused at step {rollout.step} of {len(rollout.steps)}",
        advice="Its command has stopped. Its canaries keep running values that are not in the "
        "store, and no other rollout of these keys can start. Continue it with 'kvstore rollout "
        "resume', or end it with 'kvstore rollout abort'.",
        command=f"kvstore rollout status {command(rollout.prefix)}",
        runbook="docs/runbooks/rollouts.md#kvstorerolloutpaused",
    )


def _unreadable_files(instances: list[InstanceReport]) -> Iterator[Problem]:
    """Describe the first problem. Its fix is the command, which is printed on one line.

    It is only a note, because a program may read its files as root before it changes its user.
    """
    affected = [each for each in instances if each.file_access and each.file_access.unreadable]
    if affected and (access := affected[0].file_access):
        names = some_of([each.display_name for each in affected])
        yield Problem(
            id="instances-unreadable-files",
            severity="info",
            title="Some programs have no permission to read their configuration files",
            advice="kvstore cannot know when a program reads a file. No fix is needed for a file "
            "that it reads as root before it changes its user, as HAProxy does. "
            f"This affects {names}; 'kvstore rollout status' lists all files and fixes. "
            f"On {unreadable_warnings(instances)[0]}",
            command=access.fix(access.unreadable),
            runbook="docs/reference/programs.md#files-that-the-program-cannot-read",
        )


def _rejecting(instances: list[InstanceReport]) -> Problem:
    names, first = [each.display_name for each in instances[:NAMED_MAX]], instances[0]
    names += [f"{len(instances) - NAMED_MAX} more"] if instances[NAMED_MAX:] else []
    return warning(
        id="instances-rejecting",
        title=f"The configuration was rejected by {listed(names)}",
        advice="An instance that rejects a change keeps its previous values, and may be unable to "
        f"restart. Fix or revert the change. {first.name} reports: {first.error}",
        command="kvstore rollout status",
        runbook="docs/runbooks/rollouts.md#kvstoreinstancesrejecting",
    )
