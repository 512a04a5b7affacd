"""Every kind of input that takes a duration accepts days."""

import pytest

from kvstore.agent.request import parse_seconds
from kvstore.cli.common.global_options import DurationType, TtlType
from kvstore.client import config
from kvstore.member.api.rest.query import duration
from kvstore.member.config.setting import duration_ms, parse_retention
from kvstore.util.durations import format_duration, nanoseconds

PARSERS = {
    "option": lambda text: DurationType().convert(text, None, None),
    "ttl": lambda text: TtlType().convert(text, None, None),
    "setting": lambda text: duration_ms(text, "it") / 1000,
    "retention": lambda text: parse_retention("periodic", text).seconds,
    "rest": lambda text: duration().parse(text.encode(), "ttl"),
    "agent": lambda text: parse_seconds("wait", text),
    "client": lambda text: config.seconds({"timeout": text}, default=1),
}


@pytest.mark.parametrize("source", PARSERS)
@pytest.mark.parametrize(("text", "hours"), [("1d", 24), ("1.5d", 36), ("2d3h", 51)])
def test_days_are_accepted(source, text, hours):
    assert PARSERS[source](text) == hours * 3600


@pytest.mark.parametrize("text", ["d", "1dd", "-1d", "1 d", "1w", "106752d"])
def test_invalid_days_are_rejected(text):
    assert nanoseconds(text) is None


@pytest.mark.parametrize(
    ("seconds", "rounded", "exact"),
    [
        (0.25, "250 ms", "250.000ms"),
        (1, "1 second", "1s"),
        (1.375, "1.4 seconds", "1.375s"),
        (30.25, "30 seconds", "30.25s"),
        (119, "119 seconds", "1m59s"),
        (120, "2 minutes", "2m"),
        (7199, "119 minutes", "1h59m59s"),
        (7200, "2 hours", "2h"),
        (90.5 * 86_400, "90 days", "90d12h"),
    ],
)
def test_duration_is_formatted(seconds, rounded, exact):
    assert (format_duration(seconds), format_duration(seconds, exact=True)) == (rounded, exact)
    assert nanoseconds(exact) == seconds * 10**9
