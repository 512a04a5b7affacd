"""Hints that follow an error, where the API's message does not explain what to do."""

import os
import sys
from typing import Final

from kvstore.errors import ErrorKind, KvError, KvstoreError, UnknownOutcomeError, plain_kind
from kvstore.tools.common.terminal import print_escaped
from kvstore.util.quorum_advice import RESTORE_MAJORITY
from kvstore.util.space_advice import KEPT_HISTORY

HINTS: Final[dict[ErrorKind | None, str]] = {
    ErrorKind.USER_EMPTY: (
        "authentication is enabled: run 'kvstore login' or pass --user; "
        "a service, such as 'kvstore run', needs KVSTORE_TOKEN or KVSTORE_USER"
    ),
    ErrorKind.AUTH_FAILED: "check --user, KVSTORE_USER and KVSTORE_PASSWORD",
    ErrorKind.TOKEN_NOT_FOUND: "'kvstore token list' shows the tokens",
    ErrorKind.ISSUER_NOT_FOUND: "'kvstore issuer list' shows the issuers",
    ErrorKind.PERMISSION_DENIED: (
        "'kvstore whoami' shows your permissions; root can add one with "
        "'kvstore role grant-permission'"
    ),
    ErrorKind.ROOT_USER_NOT_EXIST: (
        "first run 'kvstore user add root', 'role add root', 'user grant-role root root'"
    ),
    ErrorKind.ROOT_ROLE_NOT_EXIST: (
        "first run 'kvstore role add root', 'kvstore user grant-role root root'"
    ),
    ErrorKind.INVALID_AUTH_MANAGEMENT: (
        "the user root must exist and keep the role root until 'kvstore auth disable'; "
        "to change its password, run 'kvstore user passwd root'"
    ),
    ErrorKind.NO_SPACE: (
        "'kvstore doctor' shows whether the quota or a disk is full; free disk space, raise "
        f"--quota-backend-bytes, or delete keys and compact (which discards history). "
        f"{KEPT_HISTORY}"
    ),
    ErrorKind.NO_LEADER: RESTORE_MAJORITY,
    ErrorKind.CORRUPT: "'kvstore endpoint hashkv --cluster' shows which member differs",
    ErrorKind.COMPACTED: "request a newer revision, or omit it to read the latest",
    ErrorKind.TOO_MANY_LEARNERS: "promote or remove a learner, or raise --max-learners",
    ErrorKind.LEARNER_NOT_READY: (
        "try again later; 'kvstore endpoint status --cluster' shows the learner's progress"
    ),
    ErrorKind.MEMBER_NOT_ENOUGH_STARTED: (
        "start the members that 'kvstore member list' shows as unstarted, or remove them"
    ),
    ErrorKind.UNHEALTHY: (
        "'kvstore doctor' names any member that is missing; if none is, a member has just "
        "connected: retry in a few seconds"
    ),
    ErrorKind.MEMBER_NOT_FOUND: "'kvstore member list' shows the members",
}
_WRONG_SERVERS: Final = {
    # Debian's etcd returns this when it is started with a configuration file.
    "404 page not found": "etcd serves HTTP/JSON only if its configuration file sets "
    "'enable-grpc-gateway: true'",
    "use GET or HEAD": "this is a gateway's metrics port; use a member's client port, "
    "2379 by default",
    "Not Found": "the server does not support this request; it may be etcd, or an older kvstore",
}
"""Hints by the response of a server that lacks the API, and so reports no kind."""


def hint_for(error: Exception) -> str:
    """Return the hint for an error, or an empty string."""
    if not isinstance(error, KvError):
        return ""
    if ErrorKind.MESSAGE_REQUIRED.matches(error):
        return "give the reason for the change with -m"
    return error.hint or HINTS.get(plain_kind(error)) or _WRONG_SERVERS.get(error.message, "")


def describe_error(error: Exception) -> str:
    """Format an error and its hint on one line, for a log."""
    hint = hint_for(error)
    return f"{error} ({hint})" if hint else str(error)


def print_error(error: KvstoreError) -> None:
    """Print an error and its hint to standard error."""
    message = f"outcome unknown: {error}" if isinstance(error, UnknownOutcomeError) else str(error)
    print_escaped(f"error: {message}", is_error=True)
    if hint := hint_for(error):
        print(f"hint: {hint}", file=sys.stderr)


def print_file_error(error: OSError) -> None:
    """Print why a file or directory could not be used, and what to do."""
    if error.filename is None:
        # `tempfile` raises this after it has tried each directory.
        print(f"error: {error.strerror}", file=sys.stderr)
        hint = "Set TMPDIR to a writable directory. In a container, mount a tmpfs at /tmp."
    else:
        print(
            f"error: cannot use {os.path.abspath(error.filename)}: {error.strerror}",
            file=sys.stderr,
        )
        hint = "Check that this user can use the path, or choose another one."
    print(f"hint: {hint}", file=sys.stderr)
