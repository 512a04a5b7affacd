"""Whether the running code is one of the client's background loops, or belongs to the caller."""

import contextlib
from collections.abc import Iterator
from contextvars import Context, ContextVar, copy_context
from typing import Final

_IS_BACKGROUND: Final = ContextVar("kvstore_is_background", default=False)


def is_background() -> bool:
    """Return whether a background loop is running, such as the one that renews a lease."""
    return _IS_BACKGROUND.get()


def mark_background() -> None:
    """Mark the current thread or context as a background loop."""
    _IS_BACKGROUND.set(True)


def background_context() -> Context:
    """Return the context for the task of a background loop."""
    context = copy_context()
    context.run(mark_background)
    return context


@contextlib.contextmanager
def as_caller() -> Iterator[None]:
    """Treat a callback, and the tasks that it starts, as the caller's code."""
    token = _IS_BACKGROUND.set(False)
    try:
        yield
    finally:
        # The garbage collector closes an abandoned coroutine in another context.
        with contextlib.suppress(ValueError):
            _IS_BACKGROUND.reset(token)
