"""The message and the Git commit that are recorded with a write."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from contextvars import ContextVar
from typing import Final
from urllib.parse import quote

MESSAGE_HEADER: Final = "X-Kvstore-Message"
_EMERGENCY_HEADER: Final = "X-Kvstore-Emergency"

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
    # Command-line arguments that are not valid UTF-8 contain surrogates.
    encoded = {
        name: quote(text, safe="", errors="replace") for name, text in fields.items() if text
    }
    token = _HEADERS.set({**attribution_headers(), **encoded})
    try:
        yield
    finally:
        _HEADERS.reset(token)


def attribution_headers() -> Mapping[str, str]:
    """Return the headers of the enclosing ``attributed`` blocks."""
    return _HEADERS.get({})


def has_message() -> bool:
    """Return whether an enclosing ``attributed`` block gives a message."""
    return MESSAGE_HEADER in attribution_headers()


def is_emergency() -> bool:
    """Return whether an enclosing ``attributed`` block declares an emergency."""
    return _EMERGENCY_HEADER in attribution_headers()
