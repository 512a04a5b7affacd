"""The time, author and message of a revision, as ``kvstore history`` prints them."""

import re
from collections.abc import Iterator
from datetime import datetime
from typing import Final

from kvstore.cli.common.escaping import escape_text
from kvstore.client import KeyVersion
from kvstore.types import RevisionSummary

VALUE_WIDTH: Final = 60
_FULL_HASH: Final = re.compile(r"\A([0-9a-f]{12})[0-9a-f]{28,}")


def attribution(revision: KeyVersion | RevisionSummary) -> dict[str, str]:
    """Return the user, message and commit that were recorded, by field name."""
    fields = {"user": revision.user, "message": revision.message, "commit": revision.commit}
    return {field: text for field, text in fields.items() if text}


def details(revision: KeyVersion | RevisionSummary) -> Iterator[str]:
    """Yield the lines that say who wrote a revision, and why."""
    if revision.expired:
        yield "lease expired"
    for field, text in attribution(revision).items():
        yield f"{field}: " + escape_text(_FULL_HASH.sub(r"\1", text) if field == "commit" else text)


def local_time(time: datetime | None) -> str:
    """Format a revision's time in the local time zone."""
    return f"{time.astimezone():%Y-%m-%d %H:%M:%S}" if time is not None else "time unknown"


def by(author: str | None) -> str:
    """Return the end of a message that names the selected author, if there is one."""
    return "" if author is None else f" by '{escape_text(author)}'"
