"""The machine's input, and the work that it asks the supervisor to perform.

The supervisor performs the effects in order, and then makes the next observation. An effect that
can fail is the last of its list, and that observation has its ``error``.
"""

import enum

import msgspec

from kvstore.tools.programs.machine.state import Starts, Version


class Observation(msgspec.Struct, kw_only=True):
    """The supervisor's latest view of the world.

    Attributes:
        now: The monotonic time, in seconds.
        error: Why the last effect failed, if it did.
        is_disk_full: Whether that error is a lack of space.
        change: A version that has arrived since the last observation.
        cached: The result of ``LoadCache``.
        has_candidates: Whether the instance is a canary. It is read before ``change``, so a
            rollback cannot be mistaken for a commit.
        exit_code: The code of a program that was started and has exited.
        is_ending: Whether ``run`` was asked to exit.
        is_ready: Whether a program that was not ready has just passed its check.
        problem: Why the latest readiness check failed.
        keeps_failing: Whether a program that was ready has failed several checks in a row.
        is_passing: Whether its latest readiness check passed.
        is_responding: False if probes are served, and the program is known not to respond.
        is_in_service: Whether ``REGISTER`` is in effect. A withdrawal or any stop ends that.
        is_checking: Whether ``--check`` is still running.
        has_turn: Whether the requested turn has come.
        splay_seconds: The delay that replaces a turn if the cluster grants none.
        is_registered: Whether the store has accepted the registration, or none is needed.
        has_store_error: Whether the registration or the feed has failed.
        is_registering: Whether the first attempt to register is still in flight.
        registration_error: Why the store rejects the registration. An outage is not a rejection.
    """

    now: float
    error: str = ""
    is_disk_full: bool = False
    change: Version | None = None
    cached: Version | None = None
    has_candidates: bool = False
    is_running: bool = False
    exit_code: int | None = None
    is_ending: bool = False
    is_ready: bool = False
    problem: str = ""
    keeps_failing: bool = False
    is_passing: bool = False
    is_responding: bool = True
    is_in_service: bool = False
    is_checking: bool = False
    has_turn: bool = False
    splay_seconds: float = 0.0
    is_registered: bool = False
    has_store_error: bool = False
    is_registering: bool = False
    registration_error: str = ""

    @property
    def has_ended(self) -> bool:
        """Whether the program has exited, or is about to."""
        return self.is_ending or not self.is_running

    @property
    def has_crashed(self) -> bool:
        """Whether the program has exited with an error, without being asked to."""
        return bool(self.exit_code) and not self.is_ending


class Check(msgspec.Struct, frozen=True):
    """Start ``--check``, unless the cache shows that the version has worked. This can fail."""

    version: Version


class Rehearse(msgspec.Struct, frozen=True):
    """Find out whether a version's files can be written, without changing them. This can fail."""

    version: Version


class Start(msgspec.Struct, frozen=True):
    """Drain and stop the program if it is running, and start it with a version. This can fail."""

    version: Version


class Reload(msgspec.Struct, frozen=True):
    """Write a version's files, and send the reload signal if there is one. This can fail."""

    version: Version


class Write(msgspec.Struct, frozen=True):
    """Write a version's files without notifying the program. This can fail."""

    version: Version


class LoadCache(msgspec.Struct, frozen=True):
    """Look for cached values that can replace this version."""

    version: Version


class Accept(msgspec.Struct, frozen=True):
    """Report a version as applied, and cache it once it has no candidates."""

    version: Version


class Reject(msgspec.Struct, frozen=True):
    """Report that the program cannot use a version."""

    version: Version
    reason: str


class Withdraw(msgspec.Struct, frozen=True):
    """Take a failed program out of service. Its callers see the reason, which quotes no output."""

    reason: str


class SaveStarts(msgspec.Struct, frozen=True):
    """Replace or delete the command line's record. It may count a start that is about to begin."""

    starts: Starts | None
    is_starting: bool = False


class Log(msgspec.Struct, frozen=True):
    """Print a message, and then a problem, in which secret values are masked."""

    message: str
    problem: str = ""


class Action(enum.Enum):
    """The effects without arguments."""

    CANCEL_CHECK = enum.auto()
    REGISTER = enum.auto()
    DRAIN = enum.auto()
    DEREGISTER = enum.auto()
    RELEASE_TURN = enum.auto()
    RESET_READINESS = enum.auto()


type Effect = (
    Check
    | Rehearse
    | Start
    | Reload
    | Write
    | LoadCache
    | Accept
    | Reject
    | Withdraw
    | SaveStarts
    | Log
    | Action
)
