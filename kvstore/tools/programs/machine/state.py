"""The phases of ``kvstore run``, and what it remembers between them.

Each *attempt* gives one version to the program. ``TRANSITIONS`` enforces this table::

    phase           event                               next phase
    ─────────────   ─────────────────────────────────   ──────────────────────────────────
    NEW             the first values are valid          CHECKING or LAUNCHING
    IDLE            new values arrive                   AWAITING_TURN
                    a retry after a full disk is due    AWAITING_TURN
    AWAITING_TURN   the turn comes                      SPLAYING
    SPLAYING        the delay ends                      CHECKING, REHEARSING, LAUNCHING or SIGNALING
    these three     the current values arrive again     REFRESHING, and then IDLE
                    a late program becomes ready        IDLE
                    a crash that other values may fix   CHECKING or LAUNCHING
    CHECKING        --check passes                      REHEARSING, LAUNCHING or SIGNALING
                    the change is withdrawn             IDLE, LAUNCHING or CHECKING
    REHEARSING      the files can be written            LAUNCHING
    LAUNCHING       the program runs                    STARTING
    SIGNALING       the program has the new files       RELOADING
    RELOADING       --min-uptime passes                 STARTING
    STARTING        the program is ready                SETTLING
                    the change is undone                IDLE
                    a reloaded change is never ready    SIGNALING, with the last good values
    SETTLING        --min-uptime passes                 REGISTERING
    REGISTERING     the store responds, or is down      IDLE
    any attempt     the first start fails               LOADING_CACHE
                    a change fails                      LAUNCHING, or IDLE if undisturbed
                    a recovery fails                    IDLE, or LAUNCHING after a reload
    LOADING_CACHE   there are values to try             CHECKING or LAUNCHING
                    there are none, but a program runs  IDLE
    any phase       a stop, or nothing is left to run   ENDED

The generated tests check these invariants:

- Values are reported as applied only while the program serves them, and otherwise as rejected.
- Values that fail ``--check`` never reach the program, and stop nothing.
- Values that are withdrawn during their check never reach the program.
- A program that can reload its last good values is not restarted for them.
- A full disk stops no serving program, and the change is applied once there is space.
- A serving program is stopped only in its turn, and a registered one only after a drain.
- A program that has exited is neither registered nor ready, in any phase.
- ``/livez`` fails only for a program that does not respond, and never during a start or reload.
  With an HTTP check, a start ends at ``--ready-timeout`` if no other values are left to try.
- A slow start logs which check fails, and a program that serves reports no such problem.
- After any bad values, crashes and kills, the program serves again.
"""

import enum
import math
from typing import TYPE_CHECKING, Any, Final

import msgspec

if TYPE_CHECKING:
    from kvstore.client.settings.config_feed import ConfigView

UNFINISHED_STARTS_MAX: Final = 2
"""The unfinished starts after which values are abandoned. One may have been a reboot."""
RETRY_SECONDS: Final = 2.0
RETRY_SECONDS_MAX: Final = 30.0
"""The pause before a change that found the disk full is tried again doubles up to this."""
UNDO_SECONDS: Final = 5.0
"""How long a program may stay unready after reloading its last good values, until it restarts."""
EXPLAIN_SECONDS: Final = 3.0
"""How long a start may take before its failing check is shown, and how often that is updated."""


class Phase(enum.Enum):
    """A phase. Its value names the event that the supervisor waits for."""

    NEW = "the first step"
    LOADING_CACHE = "the cached values, because the first ones have failed"
    CHECKING = "the result of --check"
    REHEARSING = "the result of trying to write the files, before the program is stopped for them"
    LAUNCHING = "the result of starting the program"
    SIGNALING = "the result of giving new files to the running program"
    RELOADING = "the program to read those files, because its old values would pass the check"
    STARTING = "the program to be ready"
    SETTLING = "the minimum uptime"
    REGISTERING = "the result of the registration"
    IDLE = "a change, or the program's exit"
    AWAITING_TURN = "a turn to restart"
    SPLAYING = "a random delay, in place of a turn"
    REFRESHING = "the result of rewriting unchanged values, which may have become secret"
    ENDED = "nothing"


_AFTER_FAILURE: Final = {Phase.LOADING_CACHE, Phase.LAUNCHING, Phase.IDLE}
_AFTER_CHANGE: Final = {
    Phase.CHECKING,
    Phase.REHEARSING,
    Phase.LAUNCHING,
    Phase.SIGNALING,
    Phase.REFRESHING,
    Phase.IDLE,
}
TRANSITIONS: Final = {
    Phase.NEW: {Phase.CHECKING, Phase.LAUNCHING, Phase.LOADING_CACHE},
    Phase.IDLE: {Phase.AWAITING_TURN, *_AFTER_CHANGE},
    Phase.AWAITING_TURN: {Phase.SPLAYING, *_AFTER_CHANGE},
    Phase.SPLAYING: _AFTER_CHANGE,
    Phase.REFRESHING: {Phase.IDLE, Phase.LAUNCHING},
    Phase.CHECKING: {Phase.CHECKING, Phase.REHEARSING, Phase.SIGNALING, *_AFTER_FAILURE},
    Phase.REHEARSING: _AFTER_FAILURE,
    Phase.LAUNCHING: {Phase.STARTING, *_AFTER_FAILURE},
    Phase.SIGNALING: {Phase.RELOADING, *_AFTER_FAILURE},
    Phase.RELOADING: {Phase.STARTING, *_AFTER_FAILURE},
    Phase.STARTING: {Phase.SETTLING, Phase.SIGNALING, *_AFTER_FAILURE},
    Phase.SETTLING: {Phase.REGISTERING, *_AFTER_FAILURE},
    Phase.REGISTERING: {Phase.IDLE, *_AFTER_FAILURE},
    Phase.LOADING_CACHE: {Phase.CHECKING, *_AFTER_FAILURE},
}
"""The phases that can follow each phase, in addition to ENDED."""


class Purpose(enum.Enum):
    """Why an attempt is made."""

    FIRST = enum.auto()
    """The first start. If it fails, the cached values are recovered."""
    CHANGE = enum.auto()
    """A new version. If it fails, the last good values are recovered."""
    RECOVERY = enum.auto()
    """A reload or restart with values that have worked before. After that, nothing is left."""


class Version(msgspec.Struct, frozen=True):
    """One state of the configuration.

    Attributes:
        view: Its source, which the machine only passes on.
        values: Its variables or files, which the machine only compares. None if it is invalid.
        label: Its name in log messages.
        rollout: The rollouts whose candidates it includes.
        problem: Why it is invalid.
        digest: Identifies its values in ``Starts``. It is empty for cached values.
    """

    view: ConfigView
    values: Any
    label: str
    rollout: str = ""
    problem: str = ""
    digest: str = ""

    def matches(self, other: Version | None) -> bool:
        """Return whether the program would read the same values from both versions."""
        return other is not None and (self is other or self.values == other.values)

    @property
    def rollout_ids(self) -> set[str]:
        """The IDs in ``rollout``."""
        return set(self.rollout.split(",")) - {""}


class Starts(msgspec.Struct, frozen=True, omit_defaults=True):
    """The record of a command line that has been ready, which outlasts a kill of ``run``.

    Attributes:
        digest: The values that it was last started with.
        count: How many starts with them have not finished.
    """

    digest: str = ""
    count: int = 0


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The options that affect decisions.

    Attributes:
        name: The program's name in messages.
        reloads: Whether the program loads a change without a restart.
        has_files: Whether it reads files instead of variables.
        has_readiness: Whether it has a readiness check. Otherwise it is ready once it runs.
        has_http_readiness: Whether that check is an HTTP request.
        has_check: Whether new files must pass ``--check``.
        start_file: The file of ``Starts``, for messages.
    """

    name: str
    reloads: bool
    has_files: bool
    has_readiness: bool
    has_http_readiness: bool
    has_check: bool
    start_file: str
    min_uptime_seconds: float
    ready_seconds: float


class Attempt(msgspec.Struct):
    """One attempt to run the program with a version.

    Attributes:
        is_reload: Whether the running program has received the version without a restart.
        failure: Why a first start has failed, while the cache is loaded.
        problem: The failing readiness check, as it was last shown.
        explain_at: When a different problem may be shown.
    """

    version: Version
    purpose: Purpose
    is_reload: bool = False
    failure: str = ""
    problem: str = ""
    explain_at: float = math.inf


class State(msgspec.Struct, kw_only=True):
    """The machine's memory.

    Attributes:
        deadline: When the phase's time is up.
        attempt: The latest attempt.
        newest: The last version that arrived.
        is_pending: Whether ``newest`` still needs a result.
        retry_at: When it is tried again, if it found the disk full.
        retry_seconds: The pause after the next such failure.
        current: The version that the program was last given.
        good: The version to recover. It is the last accepted one, which may have candidates, and
            until then the first one.
        stable: The files that were good before those candidates, until their rollouts end.
        is_ready: Whether the program has been ready since it was given ``current``.
        respond_by: When it must respond, even if it has not been ready.
        is_hung: Whether ``/livez`` fails.
        was_registered: Whether the store has ever accepted the instance.
        unready: Why a canary is no longer ready. It is kept until its rollout ends.
        starts: The saved record, or None if the command line has never been ready.
        abandoned: The digest of values whose starts have killed earlier processes, until another
            version arrives.
        error: Why ``run`` has ended without a program.
    """

    phase: Phase = Phase.NEW
    deadline: float = math.inf
    attempt: Attempt
    newest: Version
    is_pending: bool = False
    retry_at: float = math.inf
    retry_seconds: float = RETRY_SECONDS
    current: Version | None = None
    good: Version
    stable: Version | None = None
    is_ready: bool = False
    respond_by: float = math.inf
    is_hung: bool = False
    was_registered: bool = False
    unready: str = ""
    starts: Starts | None = None
    abandoned: str = ""
    error: str = ""

    @property
    def is_between_attempts(self) -> bool:
        """Whether an exit cannot be blamed on a change."""
        return self.phase in (Phase.IDLE, Phase.AWAITING_TURN, Phase.SPLAYING)

    @property
    def is_on_trial(self) -> bool:
        """Whether the program is starting with new values, which a rollback would interrupt."""
        return self.phase is Phase.STARTING and not self.good.matches(self.current)

    @property
    def is_withdrawn(self) -> bool:
        """Whether the attempt's change has been undone, or its rollout has ended without it.

        Any other change waits for the attempt, or frequent changes would outrun a slow check.
        """
        version, newest = self.attempt.version, self.newest
        if not self.is_pending or newest.matches(version):
            return False
        return newest.matches(self.current) or not version.rollout_ids <= newest.rollout_ids

    @property
    def awaits_readiness(self) -> bool:
        """Whether the machine needs to know when the program is ready."""
        return not self.is_ready and (self.phase is Phase.STARTING or self.is_between_attempts)

    def should_respond(self, now: float) -> bool:
        """Return whether a program that does not respond is hung, and not starting or reloading."""
        if self.is_ready:
            return self.phase not in (Phase.SIGNALING, Phase.RELOADING)
        has_nothing_to_try = self.phase is Phase.IDLE and not self.is_pending
        return has_nothing_to_try and now >= self.respond_by

    @property
    def reported_problem(self) -> str:
        """The failing check that a canary reports to its rollout."""
        if self.phase is not Phase.STARTING:
            return self.unready
        # A rollout that the instance has already confirmed would take a slow reload for harm.
        rollouts = self.attempt.version.rollout_ids
        is_new = self.attempt.purpose is Purpose.FIRST or rollouts.isdisjoint(self.good.rollout_ids)
        return self.attempt.problem if rollouts and is_new else ""

    @property
    def runs_newest(self) -> bool:
        """Whether the program has accepted the newest version."""
        is_settled = self.phase is Phase.IDLE and self.is_ready and not self.is_pending
        return is_settled and self.newest.matches(self.current)
