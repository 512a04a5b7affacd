"""A parser for the headers that etcd's gateway reads (``Grpc-Metadata-X`` is metadata ``x``)."""

import re
from typing import Final
from urllib.parse import unquote_to_bytes

from msgspec.structs import replace
from multidict import MultiMapping, istr

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext

_AUTHORIZATION: Final = istr("Authorization")
_METADATA_AUTHORIZATION: Final = istr("Grpc-Metadata-Authorization")
_TOKEN: Final = istr("Grpc-Metadata-Token")
_TIMEOUT: Final = istr("Grpc-Timeout")
_HAS_LEADER: Final = istr("Grpc-Metadata-Hasleader")
_API_VERSION: Final = istr("Grpc-Metadata-Client-Api-Version")
_MESSAGE: Final = istr("X-Kvstore-Message")
_COMMIT: Final = istr("X-Kvstore-Commit")
_EMERGENCY: Final = istr("X-Kvstore-Emergency")
_CHECK: Final = istr("X-Kvstore-Check")
EMERGENCY_MARK: Final = "[emergency] "
"""Starts the recorded message of an emergency change."""
MESSAGE_BYTES_MAX: Final = 1024
COMMIT_BYTES_MAX: Final = 128
BEARER: Final = "Bearer "
"""Optional token prefix."""

_TIMEOUT_TEXT: Final = re.compile(r"([-+]?[0-9]{1,18})([HMSmun])")
UNIT_SECONDS: Final = {"H": 3600.0, "M": 60.0, "S": 1.0, "m": 1e-3, "u": 1e-6, "n": 1e-9}
QUICKEST_SECONDS: Final = 1e-4
"""Timeouts shorter than this count as already expired, since no call completes that fast."""


def caller_of(headers: MultiMapping[str], waited_seconds: float = 0.0) -> CallContext:
    """Build the call context from request headers.

    Args:
        headers: The request headers.
        waited_seconds: Time already spent, which is deducted from the timeout.

    Raises:
        KvError: The timeout is malformed, or a header is too long or not UTF-8.
    """
    version = headers.get(_API_VERSION)
    if version is not None and not is_unicode(version):
        raise ErrorKind.INVALID_CLIENT_API_VERSION.error()
    token = headers.get(_TOKEN)
    if token is None:
        token = headers.get(_AUTHORIZATION)
    if token is None:
        token = headers.get(_METADATA_AUTHORIZATION)
    timeout = headers.get(_TIMEOUT)
    has_leader = headers.get(_HAS_LEADER)
    attribution = headers.get(_MESSAGE, ""), headers.get(_COMMIT, ""), headers.get(_EMERGENCY, "")
    is_checked = _CHECK in headers
    if token is None and timeout is None and has_leader is None and not any(attribution):
        return CallContext(is_checked=True) if is_checked else ANONYMOUS_CALLER
    caller = CallContext(
        # An empty token is invalid, not absent.
        None if token is None else token.removeprefix(BEARER).rstrip(" \t"),
        None if timeout is None else _seconds_left(timeout, waited_seconds),
        has_leader == "true",
        is_checked=is_checked,
    )
    return attributed(caller, *attribution) if any(attribution) else caller


def attributed(caller: CallContext, message: str, commit: str, emergency: str = "") -> CallContext:
    """Add the values of the message, commit and emergency headers to a call context.

    Raises:
        KvError: A value is invalid, or an emergency has no message.
    """
    message = _decoded(message, "message", MESSAGE_BYTES_MAX)
    emergency = emergency.strip().lower()
    if emergency not in ("", "true", "false"):
        raise KvError(Code.INVALID_ARGUMENT, f"kvstore: {_EMERGENCY} must be true or false")
    is_emergency = emergency == "true"
    if is_emergency and not message:
        raise ErrorKind.MESSAGE_REQUIRED.detailed(
            f"say why this is an emergency, with -m, the {_MESSAGE} header or message="
        )
    return replace(
        caller,
        message=EMERGENCY_MARK + message if is_emergency else message,
        commit=_decoded(commit, "commit", COMMIT_BYTES_MAX),
        emergency=is_emergency,
    )


def _decoded(text: str, name: str, bytes_max: int) -> str:
    data = unquote_to_bytes(text.encode("utf-8", "surrogateescape")).strip()
    if len(data) > bytes_max:
        problem = f"has {len(data)} bytes; shorten it to {bytes_max}"
        raise KvError(Code.INVALID_ARGUMENT, f"kvstore: the {name} {problem}")
    try:
        return data.decode()
    except UnicodeDecodeError:
        problem = "is not UTF-8; percent-encode it, and write % as %25"
        raise KvError(Code.INVALID_ARGUMENT, f"kvstore: the {name} {problem}") from None


def is_unicode(text: str) -> bool:
    """Return whether a header was valid UTF-8. Invalid bytes were decoded as lone surrogates."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def check_deadline(caller: CallContext) -> CallContext:
    """Return the caller unless its deadline has passed.

    Raises:
        KvError: DEADLINE_EXCEEDED: the timeout expired before the call started.
    """
    if caller.timeout_seconds == 0.0:
        raise ErrorKind.DEADLINE_EXCEEDED.error()
    return caller


def _seconds_left(text: str, waited_seconds: float) -> float | None:
    """Return the remaining time: 0.0 if expired, or None for a zero (unlimited) timeout."""
    match = _TIMEOUT_TEXT.fullmatch(text)
    if match is None:
        raise KvError(Code.INVALID_ARGUMENT, f"invalid grpc-timeout: {text}")
    seconds = int(match[1]) * UNIT_SECONDS[match[2]]
    if not seconds:
        return None
    left = seconds - waited_seconds
    return left if left >= QUICKEST_SECONDS else 0.0
