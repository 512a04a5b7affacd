"""Formats times for messages and tables."""

from datetime import UTC, datetime


def format_utc(unix_seconds: float) -> str:
    """Format a time as RFC 3339 in whole seconds, such as ``2027-01-08T14:03:00Z``."""
    return f"{datetime.fromtimestamp(unix_seconds, UTC):%Y-%m-%dT%H:%M:%SZ}"
