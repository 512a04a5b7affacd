"""The definition of a row in the table of RPCs (``calls.py``).

This package ships with the client, so a row names its rules as data. Higher layers implement them.
"""

import enum
from collections.abc import Callable
from functools import cached_property
from typing import Any, NamedTuple

import msgspec

from kvstore.types.base import Record


class Shape(enum.Enum):
    """The streaming pattern of an RPC."""

    UNARY = "unary"
    """One request, one response."""
    BLOCKING = "blocking"
    """Unary, but it may block for a long time, and the client may disconnect first."""
    SERVER_STREAM = "server stream"
    """One request, many responses."""
    BIDI_STREAM = "bidirectional stream"
    """Many requests, many responses."""

    @property
    def is_stream(self) -> bool:
        """Whether the RPC can return several responses."""
        return self in (Shape.SERVER_STREAM, Shape.BIDI_STREAM)


class Access(enum.Enum):
    """Who may make a call. ``kvstore/store/auth/authorize.py`` implements each rule."""

    ANYONE = "anyone, even without logging in"
    ANY_USER = "any authenticated user"
    ROOT = "the root role"
    ROOT_TO_CHANGE = "any user to read, and the root role to change"
    BACKUP = "the root role, or read permission on all keys and on exactly __kvstore/backup"
    POLICY_ADMIN = "the root role, or admin permission on a shorter prefix"
    NEW_TOKEN = "the root role, or an admin of the token's team who has its permissions"  # noqa: S105 - not a password
    OWN_TOKEN = "the root role, or an admin of the team that created the token"  # noqa: S105 - not a password
    ADMIN_KEY = "the root role, or admin permission on the key"
    OWN_USER = "the named user, or the root role"
    OWN_ROLE = "a holder of the named role, or the root role"
    FILTERED = "any user; the response holds only what they may see"
    READ_RANGE = "read permission on the range"
    READ_KEY = "read permission on the key"
    READ_PREFIX = "read permission on the whole prefix"
    READ_UNDER_PREFIX = "read permission on any key under the prefix"
    READ_LAYERS = "read permission on all of the instance's prefixes"
    WATCH = "read permission on each watched range"
    PUT = "write permission on the key, and on the keys of its lease"
    WRITE_KEY = "write permission on the key"
    DELETE = "write permission on the range"
    TXN = "the permissions for every comparison and operation"
    VALIDATE = "the permissions to check each write"
    ROLLOUT = "write permission on the rollout's prefix"
    READ_LEASE = "read permission on the lease's keys, if they are requested"
    READ_LEASES = "read permission on the keys of all leases"
    WRITE_LEASE = "write permission on the lease's keys"
    CANDIDATE = "the permissions to queue for the lock or election"
    UNLOCK = "write permission on the lock's key"
    READ_LEADER = "read permission on the election's keys"
    AS_LEADER = "write permission on the leader's key"


class Lane(enum.Enum):
    """The queue in which a call waits for admission (``kvstore/member/rpc/fairness``)."""

    READS = enum.auto()
    LISTS = enum.auto()
    WRITES = enum.auto()
    BY_REQUEST = enum.auto()
    """The lane and the cost depend on the request, so the interceptor has code for this RPC."""
    EXEMPT = enum.auto()
    """For keep-alives, watches, logins, calls that block or have limits of their own, and those
    that an operator needs to diagnose and repair an overloaded cluster.
    """


class Effect(enum.Enum):
    """The effect of a call, which determines auditing and read-only mode."""

    READ = enum.auto()
    SENSITIVE_READ = enum.auto()
    """Changes nothing, but exposes all data or identifies a user, so it is always audited."""
    RENEWAL = enum.auto()
    """Keeps keys from expiring. It repeats every few seconds, so it is audited like a read."""
    WRITE = enum.auto()


class Learners(enum.Enum):
    """Whether a learner serves a call. A read replica serves all of them."""

    NO = enum.auto()
    IF_SERIALIZABLE = enum.auto()
    YES = enum.auto()


class Retry(enum.Enum):
    """Whether a client may repeat a call whose outcome is unknown."""

    SAFE = enum.auto()
    IF_READ_ONLY = enum.auto()
    """Only if the request's ``is_read_only`` is true, as for a dry run."""
    UNSAFE = enum.auto()


class Rest(NamedTuple):
    """A REST operation, such as ``Rest("GET", "/v1/policies/{prefix}")``."""

    method: str
    path: str


class GrpcMethod[RequestT: Record, ResponseT: Record](msgspec.Struct, frozen=True, dict=True):
    """A method of a gRPC service.

    Attributes:
        method: The name of the handler method.
        messages: Returns the request and response types. It is a function so that a command
            defines only the messages that it uses.
        rpc: The gRPC path, such as ``/etcdserverpb.KV/Put``.
    """

    method: str
    messages: Callable[[], tuple[type[RequestT], type[ResponseT]]]
    shape: Shape
    rpc: str

    @cached_property
    def request(self) -> type[RequestT]:
        """The type of the request."""
        return self.messages()[0]

    @cached_property
    def response(self) -> type[ResponseT]:
        """The type of the response."""
        return self.messages()[1]

    @property
    def service(self) -> str:
        """The gRPC service name, such as ``etcdserverpb.KV``."""
        return self.rpc[1:].partition("/")[0]


class Rpc[RequestT: Record, ResponseT: Record](
    GrpcMethod[RequestT, ResponseT], frozen=True, kw_only=True
):
    """Everything about one RPC of the store. No field has a default.

    Attributes:
        path: The JSON path under each of ``PREFIXES``, or empty if the RPC is gRPC only.
        rest: The REST operations that are served by this call alone.
    """

    path: str
    rest: tuple[Rest, ...]
    access: Access
    lane: Lane
    effect: Effect
    learners: Learners
    retry: Retry

    @property
    def is_read(self) -> bool:
        """Whether the audit log may omit the call."""
        return self.effect in (Effect.READ, Effect.RENEWAL)


Row = Rpc[Any, Any]
"""Any RPC."""
