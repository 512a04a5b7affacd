"""Detects whether this system can sync a file without a thread."""

from wal.aio import SystemCalls


def unavailable_reason() -> str:
    """Return why kernel syncs are unavailable, or "" if they are available."""
    try:
        calls = SystemCalls()
        calls.destroy(calls.setup())
    except OSError as error:
        return f"asynchronous I/O is unavailable: {error}"
    return ""
