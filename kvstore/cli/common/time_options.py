"""The ``--revision`` and ``--time`` options, for reading past values."""

from datetime import UTC, datetime, time, timedelta
from typing import Any, Final

import click

from kvstore.cli.common.global_options import DurationType
from kvstore.cli.common.param_types import option_group
from kvstore.client import Client


def parse_time(text: str) -> datetime:
    """Parse a date and time, a time of day, or a duration before now.

    Without a time zone, it is local time.
    """
    now = datetime.now(UTC).astimezone()
    try:
        if text[-1:].isalpha() and text[:1].isdigit() and "-" not in text:
            return now - timedelta(seconds=DurationType()(text))
        if ":" in text[:3]:
            return datetime.combine(now, time.fromisoformat(text.zfill(5)), now.tzinfo)
        return datetime.fromisoformat(text).astimezone()
    except ValueError, OverflowError, click.BadParameter:
        message = f"{text!r} is not a time such as '2026-12-22 14:03', 14:03 (today) or 10m (ago)"
        raise click.BadParameter(message) from None


class PointType(click.ParamType[int | datetime]):
    """A revision or a time."""

    name = "time|revision"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> int | datetime:
        """Parse a number as a revision, and anything else as a time."""
        if str(value).isdecimal():
            return int(click.IntRange(1, 2**63 - 1).convert(value, param, ctx))
        return value if isinstance(value, datetime) else parse_time(value)


time_option: Final = click.option(
    "--time",
    "moment",
    type=parse_time,
    metavar="TIME",
    help="Read as of this time: '2026-12-22 14:03', 14:03 (today) or 10m (ago).",
)
revision_option: Final = option_group(
    click.option("--revision", "--rev", type=int, default=0, help="Read as of this revision."),
    time_option,
)


def point_of(revision: int, moment: datetime | None) -> int | datetime:
    """Return the requested time or revision, or 0 for the latest.

    Raises:
        click.UsageError: Both were given.
    """
    if moment is not None and revision:
        raise click.UsageError("--time and --revision are mutually exclusive")
    return moment or max(revision, 0)


def revision_at(client: Client, revision: int, moment: datetime | None) -> int:
    """Return the revision to read, or 0 for the latest.

    Raises:
        click.UsageError: Both a revision and a time were given.
        KvError: The revision at that time has been compacted.
    """
    if not isinstance(point_of(revision, moment), datetime):
        return revision
    match = client.revisions(time=moment).asked
    assert match is not None, "the request has a time"
    return match.revision
