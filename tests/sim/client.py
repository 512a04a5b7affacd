"""A cluster client that makes one call at a time and records it in the history."""

import asyncio
import copy
import itertools
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, Protocol

from msgspec.structs import replace

from kvstore.errors import ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.types import AuthenticateRequest, LeaseGrantRequest, Record
from kvstore.types.calls import CALLS
from tests.checking.history import History, Operation, Outcome
from tests.sim.situations import SituationCounts
from tests.support.host import ProcessLostError

if TYPE_CHECKING:
    import random
    from collections.abc import Awaitable

    from tests.checking.violation import ViolationError

STRANGER = (ErrorKind.USER_EMPTY.error(), ErrorKind.INVALID_AUTH_TOKEN.error())
"""Errors after which a client logs in."""
LOST_TURN = (ErrorKind.MUTEX_SESSION_EXPIRED.message, ErrorKind.ELECTION_NOT_LEADER.message)
"""A lock call that fails with one of these held a key while it waited, so it changed the store."""

METHODS = {row.request: row.method for row in reversed(CALLS)}
"""The method for each request type. For streaming calls, this is the unary form."""

Login = tuple[str, str]
"""A user's name and password."""

ROOT: Login = ("root", "roots-secret")
"""The user that creates the other users, and enables and disables authentication."""
WORKER: Login = ("worker", "workers-secret")
"""The default user for clients. It always has the root role."""


class Member(Protocol):
    """A cluster member as seen by clients."""

    @property
    def number(self) -> int:
        """The zero-based member number."""

    @property
    def up(self) -> bool:
        """Whether the member can be called."""

    def send(self, method: str, request: Any, caller: CallContext) -> Awaitable[Any]:
        """Make a call and return an awaitable response."""


class Site(ABC):
    """The environment in which clients run: a simulated cluster or real processes.

    Attributes:
        history: The recorded history.
        situations: The situation counts.
        working: Whether clients should continue.
        prefix: The key prefix of all workloads.
        leased_share: The fraction of locks taken with a lease. The store names the keys of the
            others, so their effect is unknown if the response is lost.
    """

    prefix = b""
    leased_share = 0.9

    def __init__(self) -> None:
        self.history = History()
        self.situations = SituationCounts()
        self.working = False
        self._clients = itertools.count(1)
        self._tokens = itertools.count(1)

    @property
    @abstractmethod
    def now(self) -> float:
        """The monotonic time in seconds."""

    @abstractmethod
    async def find(self, rng: random.Random) -> Member:
        """Return a member that is up."""

    @abstractmethod
    def report(self, violation: ViolationError) -> None:
        """Report a violation."""

    async def wait_end(self, lease: int) -> Member | None:
        """Wait until a lease's expiry is proposed; return the proposer, or None if unknown."""
        del lease
        return None

    def note(self, kind: str, member: int, text: str) -> None:  # noqa: B027
        """Add a line to the trace. Does nothing by default."""

    def new_client_number(self) -> int:
        """Return an unused client number."""
        return next(self._clients)

    def new_token(self) -> int:
        """Return a unique number, used to make values distinct."""
        return next(self._tokens)


class Client:
    """Calls members and records the calls.

    If a member rejects a call as unauthenticated, the client logs in before its next call.

    Args:
        world: The run that the client belongs to.
        rng: The random number generator.
        login: The credentials to log in with.
    """

    timeout_seconds = 8.0
    """The call timeout. It exceeds the server's own deadline so that clients can observe that."""

    def __init__(self, world: Site, rng: random.Random, login: Login = WORKER) -> None:
        self.world = world
        self.rng = rng
        self.number = world.new_client_number()
        self.login = login
        self.token: str | None = None
        self.login_error = ""
        """The error of the last failed login."""
        self.error: KvError | None = None
        """The error of the last call."""

    def another(self) -> Client:
        """Return another client with the same user, for concurrent calls."""
        other = copy.copy(self)
        other.number = self.world.new_client_number()
        other.error = None
        return other

    @property
    def caller(self) -> CallContext:
        """The call context passed to members."""
        return ANONYMOUS_CALLER if self.token is None else CallContext(self.token)

    @property
    def user(self) -> str:
        """The user whose token the client holds."""
        return "" if self.token is None else self.login[0]

    # --- building blocks for workloads ------------------------------------------------------------

    async def turn(self, *pause_seconds: float) -> bool:
        """Pause for a random time within the bounds, and return whether to continue."""
        if not self.world.working:
            return False
        await asyncio.sleep(self.rng.uniform(*pause_seconds))
        return True

    def value(self) -> bytes:
        """Return a unique value."""
        return b"%d" % self.world.new_token()

    async def ask(self, request: Record, **options: Any) -> Any:
        """Make a call and return its response, or None if it failed."""
        return (await self.call(request, **options)).response

    async def grant(self, *seconds: int) -> int:
        """Grant a lease with a random TTL within the bounds; return its ID, or 0 on failure."""
        granted = await self.ask(LeaseGrantRequest(self.rng.randint(*seconds)))
        return 0 if granted is None else granted.ID

    async def log_in(self) -> None:
        """Request a token."""
        self.token = self.error = None
        operation = await self.call(AuthenticateRequest(*self.login))
        self.login_error = operation.error
        if operation.outcome is Outcome.OK:
            self.token = operation.response.token

    async def call(
        self,
        request: Record,
        *,
        host: Member | None = None,
        timeout_seconds: float | None = None,
        message: str = "",
    ) -> Operation:
        """Send a request to ``host``, or to any member that is up, and wait for the outcome.

        Returns:
            The recorded call. Errors are reported in its ``outcome``, not raised.
        """
        if self.error is not None and self.error in STRANGER:
            await self.log_in()
        method = METHODS[type(request)]
        world, member = self.world, host if host is not None and host.up else await self.find()
        operation = Operation(
            self.number, method, request, member.number, world.now, user=self.user
        )
        world.history.operations.append(operation)
        world.note("call", member.number, f"c{self.number} {method}")
        self.error = None
        caller = replace(self.caller, message=message) if message else self.caller
        try:
            async with asyncio.timeout(timeout_seconds or self.timeout_seconds):
                operation.response = await member.send(method, request, caller)
            operation.outcome = Outcome.OK
        except (UnknownOutcomeError, ProcessLostError, TimeoutError) as error:
            operation.error = str(error) or "no response"
        except KvError as error:
            self.error = error
            operation.error = str(error)
            if method not in ("lock", "campaign") or operation.error not in LOST_TURN:
                operation.outcome = Outcome.REJECTED
        if operation.outcome is Outcome.UNKNOWN:
            # The call may still apply, so later calls count as another client's.
            self.number = world.new_client_number()
        else:
            operation.returned_at = world.now
        world.note(
            "response",
            member.number,
            f"c{operation.client} {method} {operation.outcome.value} {operation.error}",
        )
        return operation

    async def find(self) -> Member:
        """Some member that is up."""
        return await self.world.find(self.rng)
