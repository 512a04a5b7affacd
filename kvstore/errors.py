"""The exception hierarchy, and etcd's error codes and messages.

``KvError`` carries a gRPC status code and etcd's exact message, because client libraries identify
errors by both. Each protocol maps the code to its own status (``kvstore/member/api/error_map.py``).
``UnknownOutcomeError`` means that a write may or may not have been applied.
"""

# ruff: noqa: PIE796 - `ErrorKind.__new__` gives each member its own value

import enum
from typing import Final, Self

__all__ = [
    "GENERAL_KINDS",
    "RETRYABLE",
    "UNCONFIRMED_HINT",
    "Code",
    "CommandError",
    "ConfigError",
    "DivergedError",
    "ErrorKind",
    "KvError",
    "KvstoreError",
    "LostStateError",
    "RemovedError",
    "RenamedError",
    "StateError",
    "UnknownOutcomeError",
    "UnsupportedStateError",
    "error_of_reason",
    "is_unconfirmed_rejection",
    "plain_kind",
]


class Code(enum.IntEnum):
    """gRPC status codes."""

    OK = 0
    CANCELED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class KvstoreError(Exception):
    """Base class for all exceptions raised by kvstore."""

    def __reduce__(self) -> tuple[object, ...]:
        # By default, pickle and copy call ``cls(*self.args)``. That fails for subclasses whose
        # constructor takes anything but the message, so restore the attributes without calling it.
        return _restore, (type(self), self.args), self.__dict__


def _restore(cls: type[KvstoreError], args: tuple[object, ...]) -> KvstoreError:
    error = cls.__new__(cls)
    error.args = args
    return error


class CommandError(KvstoreError):
    """A replicated command could not be decoded.

    This is fatal: the member stops to avoid diverging from its peers.
    """


class StateError(KvstoreError):
    """A snapshot or recovered state is inconsistent. This is fatal."""


class UnsupportedStateError(StateError):
    """A snapshot is intact, but has a format, table or field that this version does not know."""


class LostStateError(StateError):
    """The state underlying the log is irreparably corrupt, not merely in an unsupported format."""


class DivergedError(StateError):
    """This member's state has diverged from the majority."""


class RemovedError(KvstoreError):
    """This member was removed from the cluster and must exit."""


class ConfigError(KvstoreError):
    """A flag, environment variable or configuration file entry is invalid.

    The message names the setting and its accepted values.
    """


class KvError(KvstoreError):
    """An error response from the API.

    Errors compare equal by code and message. ``retryable`` is true if the call is safe to resend.
    ``hint`` adds details and advice; it is separate from the message because etcd clients match
    messages exactly. ``kind`` is a stable name to decide by, such as ``"breaks_reader"``: the label
    of an ``ErrorKind``, or else a general name for the code, such as ``"invalid_argument"``.
    """

    def __init__(
        self, code: Code, message: str, *, retryable: bool = False, hint: str = "", kind: str = ""
    ) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.retryable = retryable
        self.hint = hint
        self.kind = kind or _kind_of(code, message)
        self.cause = ""

    def advise(self, advice: str) -> Self:
        """Append advice that fits only commands and programs. It starts with its own punctuation.

        The message so far becomes the ``cause``, which the console shows with its own advice.
        Clients get only the whole message.
        """
        self.cause = self.cause or self.message
        self.message += advice
        self.args = (self.message,)
        return self

    def __eq__(self, other: object) -> bool:
        return isinstance(other, KvError) and (self.code, self.message) == (
            other.code,
            other.message,
        )

    def __hash__(self) -> int:
        return hash((self.code, self.message))


class UnknownOutcomeError(KvError):
    """The request was proposed, but its outcome is unknown.

    It may have been applied, may be applied later, or may never be applied.
    """


class ErrorKind(enum.Enum):
    """Well-known errors.

    Call ``ErrorKind.X.error()`` or ``.detailed()`` to create the exception, and ``.matches()`` to
    recognize it. A few kinds, such as CLUSTER_ID_MISMATCH, occur only when ``kvstore.client``
    connects to etcd.

    Attributes:
        code: The gRPC status code.
        message: The exact message, which details may follow. Empty if each error has its own.
        label: The name in lowercase, which is the value of ``KvError.kind``.
    """

    def __new__(cls, *_: object) -> Self:
        """Number the members, so that two with the same code and no message are not aliases."""
        member = object.__new__(cls)
        member._value_ = len(cls.__members__)
        return member

    def __init__(self, code: Code, message: str = "") -> None:
        self.code = code
        self.message = message
        self.label = self.name.lower()

    EMPTY_KEY = (Code.INVALID_ARGUMENT, "etcdserver: key is not provided")
    KEY_NOT_FOUND = (Code.INVALID_ARGUMENT, "etcdserver: key not found")
    VALUE_PROVIDED = (Code.INVALID_ARGUMENT, "etcdserver: value is provided")
    LEASE_PROVIDED = (Code.INVALID_ARGUMENT, "etcdserver: lease is provided")
    TOO_MANY_OPS = (Code.INVALID_ARGUMENT, "etcdserver: too many operations in txn request")
    DUPLICATE_KEY = (Code.INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request")
    INVALID_SORT_OPTION = (Code.INVALID_ARGUMENT, "etcdserver: invalid sort option")
    INVALID_CLIENT_API_VERSION = (Code.INVALID_ARGUMENT, "etcdserver: invalid client api version")
    REQUEST_TOO_LARGE = (Code.INVALID_ARGUMENT, "etcdserver: request is too large")
    MEMBER_BAD_URLS = (Code.INVALID_ARGUMENT, "etcdserver: given member URLs are invalid")
    USER_EMPTY = (Code.INVALID_ARGUMENT, "etcdserver: user name is empty")
    ROLE_EMPTY = (Code.INVALID_ARGUMENT, "etcdserver: role name is empty")
    AUTH_FAILED = (
        Code.INVALID_ARGUMENT,
        "etcdserver: authentication failed, invalid user ID or password",
    )
    PERMISSION_NOT_GIVEN = (Code.INVALID_ARGUMENT, "etcdserver: permission not given")
    INVALID_AUTH_MANAGEMENT = (Code.INVALID_ARGUMENT, "etcdserver: invalid auth management")
    AUTH_OLD_REVISION = (Code.INVALID_ARGUMENT, "etcdserver: revision of auth store is old")
    WRONG_DOWNGRADE_VERSION_FORMAT = (
        Code.INVALID_ARGUMENT,
        "etcdserver: wrong downgrade target version format",
    )
    INVALID_DOWNGRADE_TARGET_VERSION = (
        Code.INVALID_ARGUMENT,
        "etcdserver: invalid downgrade target version",
    )
    LEASE_NOT_FOUND = (Code.NOT_FOUND, "etcdserver: requested lease not found")
    MEMBER_NOT_FOUND = (Code.NOT_FOUND, "etcdserver: member not found")
    LEASE_EXIST = (Code.FAILED_PRECONDITION, "etcdserver: lease already exists")
    MEMBER_EXIST = (Code.FAILED_PRECONDITION, "etcdserver: member ID already exist")
    PEER_URL_EXIST = (Code.FAILED_PRECONDITION, "etcdserver: Peer URLs already exists")
    MEMBER_NOT_LEARNER = (Code.FAILED_PRECONDITION, "etcdserver: can only promote a learner member")
    LEARNER_NOT_READY = (
        Code.FAILED_PRECONDITION,
        "etcdserver: can only promote a learner member which is in sync with leader",
    )
    TOO_MANY_LEARNERS = (
        Code.FAILED_PRECONDITION,
        "etcdserver: too many learner members in cluster",
    )
    TOO_MANY_REPLICAS = (
        Code.FAILED_PRECONDITION,
        "kvstore: the cluster has the maximum number of replicas; remove one first",
    )
    REPLICA_NOT_PROMOTABLE = (
        Code.FAILED_PRECONDITION,
        "kvstore: a replica cannot be promoted; remove it, and add it again as a learner",
    )
    CLUSTER_ID_MISMATCH = (Code.FAILED_PRECONDITION, "etcdserver: cluster ID mismatch")
    ROOT_USER_NOT_EXIST = (Code.FAILED_PRECONDITION, "etcdserver: root user does not exist")
    ROOT_ROLE_NOT_EXIST = (
        Code.FAILED_PRECONDITION,
        "etcdserver: root user does not have root role",
    )
    USER_ALREADY_EXIST = (Code.FAILED_PRECONDITION, "etcdserver: user name already exists")
    USER_NOT_FOUND = (Code.FAILED_PRECONDITION, "etcdserver: user name not found")
    ROLE_ALREADY_EXIST = (Code.FAILED_PRECONDITION, "etcdserver: role name already exists")
    ROLE_NOT_FOUND = (Code.FAILED_PRECONDITION, "etcdserver: role name not found")
    ROLE_NOT_GRANTED = (Code.FAILED_PRECONDITION, "etcdserver: role is not granted to the user")
    PERMISSION_NOT_GRANTED = (
        Code.FAILED_PRECONDITION,
        "etcdserver: permission is not granted to the role",
    )
    AUTH_NOT_ENABLED = (Code.FAILED_PRECONDITION, "etcdserver: authentication is not enabled")
    NOT_LEADER = (Code.FAILED_PRECONDITION, "etcdserver: not leader")
    BAD_LEADER_TRANSFEREE = (Code.FAILED_PRECONDITION, "etcdserver: bad leader transferee")
    NOT_CAPABLE = (Code.FAILED_PRECONDITION, "etcdserver: not capable")
    NOT_SUPPORTED_FOR_LEARNER = (
        Code.FAILED_PRECONDITION,
        "etcdserver: rpc not supported for learner",
    )
    CLUSTER_VERSION_UNAVAILABLE = (
        Code.FAILED_PRECONDITION,
        "etcdserver: cluster version not found during downgrade",
    )
    DOWNGRADE_IN_PROCESS = (
        Code.FAILED_PRECONDITION,
        "etcdserver: cluster has a downgrade job in progress",
    )
    NO_INFLIGHT_DOWNGRADE = (Code.FAILED_PRECONDITION, "etcdserver: no inflight downgrade job")
    COMPACTED = (Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")
    FUTURE_REVISION = (
        Code.OUT_OF_RANGE,
        "etcdserver: mvcc: required revision is a future revision",
    )
    LEASE_TTL_TOO_LARGE = (Code.OUT_OF_RANGE, "etcdserver: too large lease TTL")
    NO_SPACE = (Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
    # Released clients match this exact message to retry a listing with smaller pages.
    RESPONSE_TOO_LARGE = (
        Code.RESOURCE_EXHAUSTED,
        "kvstore: the answer would exceed the memory limit of a request; use limit and page on",
    )
    PERMISSION_DENIED = (Code.PERMISSION_DENIED, "etcdserver: permission denied")
    INVALID_AUTH_TOKEN = (Code.UNAUTHENTICATED, "etcdserver: invalid auth token")
    NO_LEADER = (Code.UNAVAILABLE, "etcdserver: no leader")
    LEADER_CHANGED = (Code.UNAVAILABLE, "etcdserver: leader changed")
    STOPPED = (Code.UNAVAILABLE, "etcdserver: server stopped")
    TIMEOUT = (Code.UNAVAILABLE, "etcdserver: request timed out")
    TIMEOUT_LEADER_FAIL = (
        Code.UNAVAILABLE,
        "etcdserver: request timed out, possibly due to previous leader failure",
    )
    TIMEOUT_CONNECTION_LOST = (
        Code.UNAVAILABLE,
        "etcdserver: request timed out, possibly due to connection lost",
    )
    TIMEOUT_WAIT_APPLIED = (
        Code.UNAVAILABLE,
        "etcdserver: request timed out, waiting for the applied index took too long",
    )
    REBUILDING = (
        Code.UNAVAILABLE,
        "kvstore: this member is rebuilding its state from the leader's, ask another",
    )
    DISK_FULL = (Code.UNAVAILABLE, "kvstore: this member's disk is full; use another member")
    NOT_CAUGHT_UP = (
        Code.UNAVAILABLE,
        "kvstore: this member has not caught up with a leader; use another member",
    )
    RIGHTS_UNKNOWN = (
        Code.UNAVAILABLE,
        "kvstore: rights may have changed, and this member has not caught up yet, ask another",
    )
    POLICY_VIOLATION = (Code.INVALID_ARGUMENT, "kvstore: policy violation")
    INVALID_POLICY = (Code.INVALID_ARGUMENT, "kvstore: invalid policy")
    MESSAGE_REQUIRED = (Code.INVALID_ARGUMENT, "kvstore: a message is required")
    ROLLOUT_REQUIRED = (Code.FAILED_PRECONDITION, "kvstore: a rollout is required")
    ROOT_REQUIRED = (Code.PERMISSION_DENIED, "kvstore: the root role is required")
    PRECONDITION_FAILED = (Code.FAILED_PRECONDITION, "precondition failed")
    KEYS_CHANGED = (Code.ABORTED, "kvstore: concurrent change")
    DELETES_MOST = (Code.FAILED_PRECONDITION, "kvstore: the upload would delete most properties")
    BREAKS_READER = (Code.FAILED_PRECONDITION, "kvstore: the change would break a reader")
    EMPTIES_LAYER = (Code.FAILED_PRECONDITION, "kvstore: the prune would empty a reader's layer")
    WRONG_TYPE = (Code.FAILED_PRECONDITION, "kvstore: the value does not fit its key's type")
    UNMASKS_SECRET = (Code.FAILED_PRECONDITION, "kvstore: the change would unmask a secret")
    PARTIAL_UPDATE = (Code.FAILED_PRECONDITION, "kvstore: readers would see half of the change")
    MISSING_SLASH = (Code.FAILED_PRECONDITION, "kvstore: the prefix has no trailing slash")
    SPLITS_FILE = (Code.FAILED_PRECONDITION, "kvstore: the program would not get the file")
    POLICY_NEEDS_FORCE = (Code.FAILED_PRECONDITION, "kvstore: the policy change needs force")
    INVALID_GATEWAY_DOCUMENT = (Code.INVALID_ARGUMENT, "kvstore: invalid gateway document")
    UNINTENDED_ACCESS = (
        Code.FAILED_PRECONDITION,
        "kvstore: the change has a side effect on access",
    )
    NO_SUCH_KEY = (Code.NOT_FOUND, "there is no such key")
    INVALID_DEFINITION = (Code.INVALID_ARGUMENT, "kvstore: invalid service definition")
    UNDEFINED_SERVICE = (Code.FAILED_PRECONDITION, "kvstore: undefined service")
    POLICY_NOT_FOUND = (Code.NOT_FOUND, "kvstore: policy not found")
    PREFIX_QUOTA_EXCEEDED = (Code.RESOURCE_EXHAUSTED, "kvstore: prefix quota exceeded")
    TEAM_LIMIT_EXCEEDED = (Code.RESOURCE_EXHAUSTED, "kvstore: team limit exceeded")
    CHECK_TIMED_OUT = (
        Code.RESOURCE_EXHAUSTED,
        "kvstore: the member could not check the change in time, so nothing was written",
    )
    POLICY_CHANGED = (Code.ABORTED, "kvstore: policies changed during the request; retry it")
    STALE_CHECK = (Code.ABORTED, "kvstore: keys changed after the write was checked; retry it")
    INVALID_CREDENTIAL = (Code.INVALID_ARGUMENT, "kvstore: invalid token or issuer")
    NAME_TAKEN = (
        Code.FAILED_PRECONDITION,
        "kvstore: a user or token with this name already exists",
    )
    TOKEN_NOT_FOUND = (Code.NOT_FOUND, "kvstore: token not found")
    ISSUER_NOT_FOUND = (Code.NOT_FOUND, "kvstore: issuer not found")
    ISSUER_CHANGED = (Code.ABORTED, "kvstore: the issuer has changed; read it again and retry")
    ISSUER_KEYS_UNAVAILABLE = (Code.UNAVAILABLE, "kvstore: the issuer's keys are not available")
    ROLLOUT_DRIVEN = (
        Code.FAILED_PRECONDITION,
        "kvstore: another command is driving this rollout; stop that command, or abort the rollout",
    )
    UPGRADE_REQUIRED = (
        Code.FAILED_PRECONDITION,
        "kvstore: this feature is off until every member supports it; upgrade or start the others",
    )
    TOO_MANY_CONNECTIONS = (Code.UNAVAILABLE, "too many connections")
    UNHEALTHY = (Code.UNAVAILABLE, "etcdserver: unhealthy cluster")
    CORRUPT = (Code.DATA_LOSS, "etcdserver: corrupt cluster")
    WATCH_CANCELED = (Code.CANCELED, "etcdserver: watch canceled")
    CANCELED = (Code.CANCELED, "etcdserver: request canceled")
    DEADLINE_EXCEEDED = (Code.DEADLINE_EXCEEDED, "context deadline exceeded")
    MEMBER_NOT_ENOUGH_STARTED = (
        Code.UNKNOWN,
        "etcdserver: re-configuration failed due to not enough started members",
    )
    TOO_MANY_REQUESTS = (Code.UNKNOWN, "etcdserver: too many requests")
    NO_PASSWORD_USER = (
        Code.UNKNOWN,
        "auth: authentication failed, password was given for no password user",
    )
    TIMEOUT_LEADER_TRANSFER = (
        Code.UNKNOWN,
        "etcdserver: request timed out, leader transfer took too long",
    )
    UNKNOWN_METHOD = (Code.UNKNOWN, "etcdserver: unknown method")
    NOT_PRIMARY_LESSOR = (Code.UNKNOWN, "not a primary lessor")
    PASSWORD_TOO_LONG = (Code.UNKNOWN, "bcrypt: password length exceeds 72 bytes")
    MUTEX_SESSION_EXPIRED = (Code.UNKNOWN, "mutex: session is expired")
    ELECTION_NO_LEADER = (Code.UNKNOWN, "election: no leader")
    ELECTION_NOT_LEADER = (Code.UNKNOWN, "election: not leader")
    ELECTION_LEADER_MISSING = (Code.UNKNOWN, '"leader" field must be provided')
    # These have no common message. Only `kind` identifies them.
    ROLLOUT_IN_PROGRESS = Code.FAILED_PRECONDITION
    DELETES_ALL = Code.FAILED_PRECONDITION
    TOO_LARGE_TO_COMMIT = Code.FAILED_PRECONDITION
    LEASE_IN_ROLLOUT = Code.FAILED_PRECONDITION
    INVALID_SOURCE = Code.INVALID_ARGUMENT
    CONTENDED = Code.ABORTED
    INVALID_PREFIX = Code.INVALID_ARGUMENT
    INVALID_TARGET = Code.FAILED_PRECONDITION
    TARGET_EXISTS = Code.FAILED_PRECONDITION
    SOURCE_NOT_FOUND = Code.FAILED_PRECONDITION
    INCOMPLETE_SOURCE = Code.FAILED_PRECONDITION
    MISSING_VALUES = Code.FAILED_PRECONDITION
    MISSING_LAYER = Code.FAILED_PRECONDITION
    NOT_A_DOCUMENT = Code.FAILED_PRECONDITION
    UNDOES_FIX = Code.FAILED_PRECONDITION
    AMBIGUOUS_UNDO = Code.FAILED_PRECONDITION
    CANNOT_REVERT = Code.FAILED_PRECONDITION
    CANNOT_MERGE = Code.FAILED_PRECONDITION
    COVERS_NEIGHBOR = Code.FAILED_PRECONDITION
    LITERAL_WILDCARD = Code.FAILED_PRECONDITION
    NOT_RETAINED = Code.OUT_OF_RANGE
    MESSAGE_TOO_LARGE = Code.RESOURCE_EXHAUSTED
    TOO_MANY_VALUES = Code.INVALID_ARGUMENT

    def error(self) -> KvError:
        """Create an exception of this kind. Instances carry tracebacks, so they are not shared."""
        text = self.message or self.label.replace("_", " ")
        return KvError(self.code, text, retryable=self in RETRYABLE, kind=self.label)

    def detailed(self, detail: str, *, hint: str = "") -> KvError:
        """Create an exception with details in its message, where etcd's clients show them."""
        text = f"{self.message}: {detail}" if self.message else detail
        return KvError(self.code, text, hint=hint, kind=self.label)

    def matches(self, error: KvError) -> bool:
        """Return whether an error is of this kind."""
        return error.kind == self.label

    def unknown_outcome(self) -> UnknownOutcomeError:
        """Create an exception of this kind for a request that was already proposed."""
        return UnknownOutcomeError(self.code, self.message, kind=self.label)


GENERAL_KINDS: Final = frozendict(
    {code: code.name.lower() for code in Code if code is not Code.OK}
    # The names of these codes belong to etcd's errors in ``ErrorKind``.
    | {
        Code.CANCELED: "interrupted",
        Code.DEADLINE_EXCEEDED: "too_slow",
        Code.PERMISSION_DENIED: "forbidden",
    }
)
"""The kind of an error that has no ``ErrorKind``."""
_BY_MESSAGE: Final = frozendict({kind.message: kind for kind in ErrorKind if kind.message})
_MESSAGE_PARTS_MAX: Final = 1 + max(each.count(": ") for each in _BY_MESSAGE)
_BY_BEGINNING: Final = frozendict(
    {
        "grpc: received message larger than": ErrorKind.MESSAGE_TOO_LARGE,
        "grpc: received message after decompression larger than": ErrorKind.MESSAGE_TOO_LARGE,
        "kvstore: more than ": ErrorKind.TOO_MANY_VALUES,
        "kvstore: the requested revision has been compacted": ErrorKind.NOT_RETAINED,
        "nothing was written: there are too many other writes": ErrorKind.CONTENDED,
    }
)
"""The kinds without a common message that reach a client as an error, and not as a rejection."""


def _kind_of(code: Code, message: str) -> str:
    """Return the kind of an error that came without one, as all errors of etcd's APIs do.

    The code may differ from the kind's: locks and elections replace it with Unknown, and etcd's
    versions use different codes for some messages.
    """
    if kind := _BY_MESSAGE.get(message):
        return kind.label
    parts = message.split(": ", _MESSAGE_PARTS_MAX)
    for count in range(len(parts) - 1, 0, -1):
        kind = _BY_MESSAGE.get(": ".join(parts[:count]))
        if kind and code in (kind.code, Code.UNKNOWN):
            return kind.label
    for beginning, kind in _BY_BEGINNING.items():
        if code == kind.code and message.startswith(beginning):
            return kind.label
    return GENERAL_KINDS.get(code, "unknown")


def plain_kind(error: KvError) -> ErrorKind | None:
    """Return the kind of an error whose message has no details, so that general advice fits it."""
    return _BY_MESSAGE.get(error.message)


def error_of_reason(reason: str, default: Code) -> KvError:
    """Decode a watch's cancel reason, a formatted gRPC error. An unknown one gets ``default``."""
    message = reason.rpartition(" desc = ")[2]
    kind = _BY_MESSAGE.get(message)
    return kind.error() if kind else KvError(default, message)


class RenamedError(KvError):
    """An apply error that early builds of 0.1.0 reported as a different kind.

    Errors are part of the hash that members compare, and versions are mixed during an upgrade, so
    the hash keeps using the former kind.

    Args:
        kind: The kind returned to the client.
        former: The kind that is hashed.
    """

    def __init__(self, kind: ErrorKind, former: ErrorKind) -> None:
        super().__init__(kind.code, kind.message, kind=kind.label)
        self.former = former


RETRYABLE: Final = frozenset(
    {
        ErrorKind.NO_LEADER,
        ErrorKind.LEADER_CHANGED,
        ErrorKind.STOPPED,
        ErrorKind.REBUILDING,
        ErrorKind.DISK_FULL,
        ErrorKind.NOT_CAUGHT_UP,
        ErrorKind.RIGHTS_UNKNOWN,
        ErrorKind.POLICY_CHANGED,
        ErrorKind.CHECK_TIMED_OUT,
        ErrorKind.ISSUER_KEYS_UNAVAILABLE,
        ErrorKind.TOO_MANY_REQUESTS,
        ErrorKind.TIMEOUT_WAIT_APPLIED,
    }
)

UNCONFIRMED_HINT: Final = (
    "This member's last known users and roles do not allow the request, and it cannot reach a "
    "leader to confirm that."
)


def is_unconfirmed_rejection(error: KvError) -> bool:
    """Return whether a member without a leader rejected a caller by its last known state."""
    return ErrorKind.RIGHTS_UNKNOWN.matches(error) and error.hint == UNCONFIRMED_HINT
