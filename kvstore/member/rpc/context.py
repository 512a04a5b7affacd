"""The per-call metadata that accompanies a request: credentials, timeout and options."""

from collections.abc import Callable

import msgspec

from kvstore.errors import KvError
from kvstore.member.rpc.read_set import ReadSet
from kvstore.shared.tracing.context import CallerTrace
from kvstore.store.commands import Hints
from kvstore.types.base import masked

type Reply[T] = Callable[[T | KvError], None]
"""A callback that receives a call's response or error."""


class CallContext(msgspec.Struct, frozen=True, gc=False):
    """The metadata of one call.

    Attributes:
        token: The bearer token, if any.
        timeout_seconds: The caller's timeout. None means the server's, and 0 means expired.
        has_leader: Whether to fail immediately instead of waiting when there is no leader.
        common_name: The name in a verified client certificate, on protocols that accept it.
        address: The client's address, or empty for a Unix socket.
        trace: The trace that the request belongs to. Needs ``Service.needs_details``.
        message: Why the caller writes.
        commit: The Git commit that the write comes from.
        emergency: Whether the caller asks to bypass the rollout rules, as root or an admin.
        hints: The checked hints of a batch or a rollout's commit. No protocol sets them.
        is_checked: Whether a write of a typed key goes through the engine, as Python asks.
        reads: The keys that the checks of a write have read. No protocol sets it.
    """

    token: str | None = None
    timeout_seconds: float | None = None
    has_leader: bool = False
    common_name: str | None = None
    address: str = ""
    trace: CallerTrace | None = None
    message: str = ""
    commit: str = ""
    emergency: bool = False
    hints: Hints = ()
    is_checked: bool = False
    reads: ReadSet | None = None

    def __repr__(self) -> str:
        return masked(self, "token")


class CommitContext(CallContext, frozen=True, gc=False):
    """The call with which the leader commits a rollout. No protocol creates one.

    Attributes:
        is_approved: Whether a second user approved the rollout.
    """

    is_approved: bool = False

    @classmethod
    def of(cls, caller: CallContext, *, is_approved: bool) -> CommitContext:
        """Mark a call as a rollout's commit."""
        fields = msgspec.structs.asdict(caller)
        fields["is_approved"] = is_approved
        return cls(**fields)


class RefreshContext(CallContext, frozen=True, gc=False):
    """A read with which an agent refreshes its copy of a document.

    Attributes:
        is_idle: Whether nobody has read that copy since the agent started.
    """

    is_idle: bool = False


ANONYMOUS_CALLER = CallContext()
"""A caller without credentials or options."""


type Sending = Callable[[CallContext, object], Callable[[], None]]
"""Accounts for a caller's large response, and returns the function to call once it is sent."""


def unaccounted(_caller: CallContext, _response: object) -> Callable[[], None]:
    """Do not account for a response. This is the default ``Sending``."""
    return nothing


def forward_errors[T](then: Callable[[T], None], reply: Callable[[KvError], None]) -> Reply[T]:
    """Return a callback that passes a result to ``then``, and an error to ``reply``."""
    return lambda result: reply(result) if isinstance(result, KvError) else then(result)


def nothing() -> None:
    """Do nothing. This is the cancellation callback of a call that has already replied."""
