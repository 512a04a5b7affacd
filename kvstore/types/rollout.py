"""Messages for staged rollouts."""

import enum
import re
from typing import Final

from kvstore.types.base import Int64, Record, ResponseEnum, ResponseHeader, Uint64, masked
from kvstore.types.policy import SYSTEM_PREFIX
from kvstore.types.reports import InstanceHealth, InstanceReport, StoredRecord, with_registration

DRIVER_TTL_SECONDS: Final = 5
"""How long after its driver's last call a rollout counts as paused."""
DEFAULT_STEPS: Final = ("1", "25%", "100%")
NO_STEPS: Final = "none"
"""The only step of a rollout that is committed without canaries."""
CURRENT_REVISION: Final = -1
"""In a new rollout, the base revision of a change that applies to any version of its key."""
ROLLOUT_MS_MAX: Final = 30 * 24 * 3600 * 1000
"""The longest bake time and timeout."""
ROLLOUTS_KEPT: Final = 50
"""How many finished rollouts each prefix keeps, and a history lists."""
RECENT_ROLLBACK_SECONDS: Final = 3600
"""How long metrics and ``doctor`` report a rollback that no later rollout has followed."""
NARROW_THE_PREFIX: Final = "use a longer prefix"
"""Ends the error for a rollout that shares only its prefix with one in progress."""

ROLLOUTS_PREFIX: Final = SYSTEM_PREFIX + b"rollouts/"
RESTORED_KEY: Final = SYSTEM_PREFIX + b"restored"
"""A restore writes this key, which aborts the rollouts that are older than it."""

_STEP: Final = re.compile(r"[1-9][0-9]{0,8}|([1-9][0-9]?|100)%")


def steps_problem(steps: list[str]) -> str:
    """Return why these are not the steps of a rollout, or an empty string."""
    if steps == [NO_STEPS]:
        return ""
    if not steps or not all(map(_STEP.fullmatch, steps)):
        return "steps must be counts or percentages of instances, such as 1,25%,100%"
    for is_share in (False, True):
        sizes = [int(step.rstrip("%")) for step in steps if step.endswith("%") == is_share]
        if sizes != sorted(set(sizes)):
            return "steps must increase, because each includes the instances of those before it"
    return "100% must be the last step" if "100%" in steps[:-1] else ""


class RolloutState(ResponseEnum):
    """The state of a rollout."""

    PAUSED = 0
    RUNNING = 1
    COMMITTED = 2
    ROLLED_BACK = 3
    ABORTED = 4


class RolloutChange(StoredRecord):
    """The change to one key.

    Attributes:
        base_revision: The key's mod revision before the change, or 0 if it does not exist.
        value: The candidate. In responses, it is set only if ``values`` was requested.
        masked: Whether the value is secret and was replaced by the mask.
        old_value: The value at ``base_revision``. It is set and masked like ``value``.
        truncated: In a history, whether the values are only excerpts around the first difference.
        hint: The candidate's type and position in its document.
        sets_hint: Whether to write ``hint``, even if it is empty. Otherwise the key keeps its own.
        old_hint: The hint at ``base_revision``. It is set like ``old_value``.
    """

    key: bytes = b""
    base_revision: Int64 = 0
    deleted: bool = False
    value: bytes = b""
    masked: bool = False
    old_value: bytes = b""
    truncated: bool = False
    hint: str = ""
    sets_hint: bool = False
    old_hint: str = ""

    def __repr__(self) -> str:
        return masked(self, "value", "old_value")


class Canary(StoredRecord):
    """An instance that gets a rollout's candidates, perhaps in place of a canary that exited.

    Attributes:
        service: Its ``group``, under the name that the API first gave it.
        before: Its health when it was chosen, if it already had failures, or if only its own check
            showed that it passed.
        leftover: Takes the place of ``before`` if another rollout has just caused those failures.
        registration: Its key under ``services/``, which makes gateways publish that service.
        was_registered: Whether that key has existed since it was chosen.
    """

    id: str = ""
    name: str = ""
    is_replacement: bool = False
    service: str = ""
    before: InstanceHealth | None = None
    leftover: InstanceHealth | None = None
    registration: str = ""
    was_registered: bool = False

    @property
    def display_name(self) -> str:
        """Its name in messages, with its registration."""
        return with_registration(self.name, self.registration)

    @property
    def group(self) -> str:
        """The ID of its group; see ``kvstore/rollouts/groups.py``."""
        return self.service


class RolloutAuthor(StoredRecord):
    """The identity in whose name the leader commits. Responses omit it.

    Attributes:
        principal: The user, token or subject, as commands name it.
        person: The user or subject who is responsible for it, and so cannot approve.
        mappings: For a JWT, the hashes of the issuer's mappings that it matched.
    """

    principal: str = ""
    person: str = ""
    mappings: list[str] = []


class Rollout(StoredRecord):
    """A change that is given to instances in steps.

    Attributes:
        id: A random string, chosen by the client.
        exited: The names of the canaries that made a planned exit.
        immediate: Whether it was aborted so that its canaries restart without turns.
        steps: Counts or percentages of instances, such as ``1`` and ``25%``.
        has_check: Whether the driver runs a check command. The command is never stored.
        step: The current step, starting at 1.
        reason: Why it was rolled back or aborted. Otherwise, the counts of requests that support
            its verdict.
        rejection: The report that caused the rollback, if any.
        revision: The revision of its last update, which canaries must confirm. Once it is
            committed, this is the revision of the change.
        time: The time of that revision, in Unix milliseconds.
        cluster_id: The cluster in which it was started, or 0 if that is unknown.
        by_leader: Whether the leader drives it. Clients then cannot advance or commit it.
        needs_approval: Whether a policy required approval when it was started.
        emergency: Whether it was started in an emergency, so that no rule applies.
        digest: In responses, identifies the diff to approve, if the caller may read all of it.
        check_run: In responses, identifies the run of the check that the leader waits for.
        no_health: Do not judge canaries by their health checks, readiness or traffic.
        unjudged: Which canaries were not judged by traffic, and why.
        checks_restarts: Unused.
        ended_by: The user who aborted it or rolled it back. Empty if a member did.
        omitted_changes: In a history, how many more changes it had than fit.
        ignore: The ``SIGNALS`` not to judge canaries by.
        require_traffic: Roll back instead of continuing with canaries that were not judged.
        verdict: ``healthy``, ``harmful`` or ``inconclusive``, for the current step or the ending.
            It is empty if nothing was judged.
        waiting: Why the current step bakes for longer than the bake time.
        exposed: Once it is withdrawn, the names of the canaries that were not failing before it.
            If it is empty, they may be any instances.
        guarded_kinds: The kinds of finding that it did not have when it was checked, and that
            therefore prevent its commit. Responses omit it.
    """

    prefix: bytes = b""
    id: str = ""
    changes: list[RolloutChange] = []
    steps: list[str] = []
    bake_ms: Int64 = 0
    timeout_ms: Int64 = 0
    has_check: bool = False
    user: str = ""
    message: str = ""
    commit: str = ""
    step: Int64 = 0
    canaries: list[Canary] = []
    state: RolloutState = RolloutState.PAUSED
    reason: str = ""
    rejection: InstanceReport | None = None
    revision: Int64 = 0
    time: Int64 = 0
    exited: list[str] = []
    immediate: bool = False
    cluster_id: Uint64 = 0
    by_leader: bool = False
    author: RolloutAuthor | None = None
    needs_approval: bool = False
    approved_by: str = ""
    emergency: bool = False
    digest: str = ""
    check_run: Int64 = 0
    no_health: bool = False
    unjudged: str = ""
    checks_restarts: bool = False
    ended_by: str = ""
    omitted_changes: Int64 = 0
    ignore: list[str] = []
    require_traffic: bool = False
    verdict: str = ""
    waiting: str = ""
    exposed: list[str] = []
    guarded_kinds: list[str] = []

    @property
    def in_progress(self) -> bool:
        """Whether the rollout is running or paused."""
        return self.state in (RolloutState.PAUSED, RolloutState.RUNNING)

    @property
    def is_withdrawn(self) -> bool:
        """Whether the rollout was rolled back or aborted."""
        return self.state in (RolloutState.ROLLED_BACK, RolloutState.ABORTED)

    @property
    def has_traffic_options(self) -> bool:
        """Whether it has options about judging its traffic."""
        return bool(self.ignore) or self.require_traffic

    @property
    def awaits_approval(self) -> bool:
        """Whether the rollout is paused because nobody has approved it yet."""
        return self.in_progress and self.needs_approval and not self.approved_by

    @property
    def is_for_leader(self) -> bool:
        """Whether the leader may advance the rollout now."""
        return self.by_leader and not self.awaits_approval

    @property
    def state_name(self) -> str:
        """The state as users see it. ``RolloutState`` is stored, and has no value for approvals."""
        return "awaiting_approval" if self.awaits_approval else self.state.name.lower()

    def described(self) -> dict[str, object]:
        """Return the REST API's fields, except for the prefix, the time and the changes."""
        plain = ("id", "steps", "step", "bake_ms", "timeout_ms", "has_check", "revision", "reason")
        people = ("user", "message", "commit", "needs_approval", "approved_by", "digest")
        judging = ("by_leader", "no_health", "ignore", "require_traffic")
        ending = ("verdict", "waiting", "unjudged", "ended_by", "omitted_changes")
        return {name: getattr(self, name) for name in (*plain, *people, *judging, *ending)} | {
            "state": self.state_name,
            "canaries": [{"id": canary.id, "name": canary.name} for canary in self.canaries],
            "rejection": None if self.rejection is None else self.rejection.described(),
        }


class RolloutStatusRequest(Record):
    """List the instances that read keys under a prefix, and the rollouts that change them.

    Attributes:
        keys: Mark the instances that a change to these keys would affect.
        values: Include the candidates' values.
        reveal: Do not mask secret values.
        history: List no instances, but the rollouts in progress and the last ``ROLLOUTS_KEPT``
            finished ones, newest first. Values are excerpts, and secret ones are always masked.
        own_checks: Unused.
    """

    prefix: bytes = b""
    keys: list[bytes] = []
    values: bool = False
    reveal: bool = False
    history: bool = False
    own_checks: bool = False


class RolloutStatusResponse(Record):
    """Live instances sorted by name, rollouts in progress, and then each prefix's last rollout.

    Attributes:
        exits: The processes that removed their reports within the last TTL.
        own_checks: Unused.
        skipped: Why results may be missing; see ``SKIPPED_FORBIDDEN``.
    """

    header: ResponseHeader | None = None
    instances: list[InstanceReport] = []
    rollouts: list[Rollout] = []
    exits: list[InstanceReport] = []
    own_checks: bool = False
    skipped: list[str] = []


class RolloutStartRequest(Record):
    """Check a change and store it as a rollout without canaries. Repeating the call is harmless.

    The message and commit come from the call's metadata.

    Attributes:
        dry_run: Only run the checks.
    """

    rollout: Rollout | None = None
    dry_run: bool = False


class RolloutStartResponse(Record):
    """The stored rollout, or after a dry run, the one that would be stored.

    Attributes:
        warnings: If the leader drives it, what it will not judge, and which services it interrupts.
    """

    header: ResponseHeader | None = None
    rollout: Rollout | None = None
    warnings: list[str] = []


class RolloutAction(enum.IntEnum):
    """An action on a rollout."""

    DRIVE = 0
    """Become or remain its only driver, for ``DRIVER_TTL_SECONDS``.

    If the leader drives the rollout, the caller only runs its check.
    """
    PAUSE = 1
    STEP = 2
    """Set the step and the canaries, which must all confirm again."""
    COMMIT = 3
    ROLL_BACK = 4
    ABORT = 5
    """Like ``APPROVE``, this is allowed while another command is the driver."""
    APPROVE = 6
    RESUME = 7
    """Hand the rollout to the leader, or change whether the leader waits for a check."""
    PASS_CHECK = 8


class RolloutUpdateRequest(Record):
    """Act on a rollout. If it has already ended, nothing changes.

    Attributes:
        driver: A random string that identifies the calling command.
        exited: For ``STEP``, the names of all canaries that have made a planned exit.
        immediate: For ``ABORT``, let the canaries restart without turns.
        digest: For ``APPROVE``, the digest of the diff that was reviewed.
        check_run: For ``PASS_CHECK``, the run that passed.
        has_check: For ``RESUME``, whether the caller will run a check.
        no_check: For ``RESUME``, continue without the check that the rollout had.
        unjudged: For ``STEP`` and ``COMMIT``, as in ``Rollout``.
        verdict: For ``STEP``, ``COMMIT`` and ``ROLL_BACK``, as in ``Rollout``.
        waiting: For ``STEP``, as in ``Rollout``.
        reason: For ``STEP`` and the actions that end it, as in ``Rollout``.
        reviewed_ignore: Unused.
    """

    prefix: bytes = b""
    id: str = ""
    action: RolloutAction = RolloutAction.DRIVE
    driver: str = ""
    step: Int64 = 0
    canaries: list[Canary] = []
    reason: str = ""
    rejection: InstanceReport | None = None
    exited: list[str] = []
    immediate: bool = False
    digest: str = ""
    check_run: Int64 = 0
    has_check: bool = False
    no_check: bool = False
    unjudged: str = ""
    verdict: str = ""
    waiting: str = ""
    reviewed_ignore: bool = False


class RolloutUpdateResponse(Record):
    """The rollout after the action."""

    header: ResponseHeader | None = None
    rollout: Rollout | None = None
