"""The message and the Git commit that are recorded with a write."""

import contextlib
from collections.abc import Iterator, Mapping
from contextvars import ContextVar, Token
from typing import Final
from urllib.parse import quote

MESSAGE_HEADER: Final = "X-Kvstore-Message"
_EMERGENCY_HEADER: Final = "X-Kvstore-Emergency"
_CHECK: Final = {"X-Kvstore-Check": "true"}

_HEADERS: Final[ContextVar[Mapping[str, str]]] = ContextVar("kvstore.attribution")


@contextlib.contextmanager
def attributed(message: str = "", commit: str = "", *, emergency: bool = False) -> Iterator[None]:
    """Record a message and a Git commit with every write in a ``with`` block.

    This applies to all clients in the current thread or task, and to tasks that it starts. An empty
    argument keeps the value of an enclosing block.

    With ``emergency`` and a message, root can change keys whose policy requires a rollout. History
    marks these writes.

    Examples:
        >>> with attributed("raise the limit"):
        ...     revision = db.put("config/shop/rps", "100")
    """
    fields = {
        MESSAGE_HEADER: message,
        "X-Kvstore-Commit": commit,
        _EMERGENCY_HEADER: "true" if emergency else "",
    }
    token = _add(fields)
    try:
        yield
    finally:
        _HEADERS.reset(token)


@contextlib.contextmanager
def checked(message: str, *, force: bool) -> Iterator[None]:
    """Like ``attributed``, and ask the member to check a write for types and readers."""
    token = _add({MESSAGE_HEADER: message}, {} if force else _CHECK)
    try:
        yield
    finally:
        _HEADERS.reset(token)


def _add(
    texts: Mapping[str, str], encoded: Mapping[str, str] = frozendict()
) -> Token[Mapping[str, str]]:
    # Command-line arguments that are not valid UTF-8 contain surrogates.
    quoted = {name: quote(text, safe="", errors="replace") for name, text in texts.items() if text}
    return _HEADERS.set({**attribution_headers(), **quoted, **encoded})


def attribution_headers() -> Mapping[str, str]:
    """Return the headers of the enclosing ``attributed`` blocks."""
    return _HEADERS.get({})


def has_message() -> bool:
    """Return whether an enclosing ``attributed`` block gives a message."""
    return MESSAGE_HEADER in attribution_headers()


def is_emergency() -> bool:
    """Return whether an enclosing ``attributed`` block declares an emergency."""
    return _EMERGENCY_HEADER in attribution_headers()
