"""Clocks that are wrong for less than the probation period never expire history early."""

import re

from hypothesis import given
from hypothesis import strategies as st

from kvstore.member.node.replication import steady_clock
from kvstore.member.node.replication.steady_clock import PROBATION_SECONDS, SteadyClock

DAY = 86_400
EPOCH = 20_000 * DAY
"""The true Unix time when the monotonic clock reads 0."""
PROBATION_MINUTES = int(PROBATION_SECONDS) // 60

errors = st.integers(-30 * 24 * 60, 30 * 24 * 60).map(lambda minutes: minutes * 60)
retentions = st.integers(1, 600).map(lambda minutes: minutes * 60)


@st.composite
def readings(draw: st.DrawFn) -> list[tuple[int, bool]]:
    """Draw, for each minute, the error of the clocks and whether a write happens."""
    minutes: list[tuple[int, bool]] = []
    for _ in range(draw(st.integers(1, 4))):
        for error in draw(st.lists(errors, max_size=3, unique=True)):
            minutes += [(error, draw(st.booleans()))] * draw(st.integers(1, PROBATION_MINUTES))
        minutes += [(0, draw(st.booleans()))] * draw(st.integers(1, 3 * PROBATION_MINUTES))
    return minutes


def settled_clock() -> SteadyClock:
    clock = SteadyClock(-DAY, EPOCH - DAY, EPOCH - DAY)
    clock.follow(0, EPOCH)
    return clock


@given(readings(), retentions)
def test_write_is_retained_for_its_whole_period_and_expiry_then_catches_up(minutes, retention):
    clock = settled_clock()
    writes: list[tuple[int, int]] = []
    monotonic = 0
    for error, has_write in minutes + [(0, False)] * (PROBATION_MINUTES + retention // 60):
        monotonic += 60
        now = EPOCH + monotonic + error
        clock.follow(monotonic, now)
        if has_write:
            clock.record_writes(monotonic, now, now)
            writes.append((monotonic, now))
        expiry = clock.expiry_time(monotonic, retention)
        assert expiry <= EPOCH + monotonic
        writes = [(written, date) for written, date in writes if monotonic < written + retention]
        assert all(expiry < date + retention for _, date in writes)
    assert clock.expiry_time(monotonic, retention) == EPOCH + monotonic
    assert clock.rewound_seconds == 0


@given(errors)
def test_leap_is_credited_when_its_probation_ends(leap):
    clock = settled_clock()
    assert clock.follow(0, EPOCH + leap) == leap
    for monotonic, credited in (PROBATION_SECONDS - 1, min(leap, 0)), (PROBATION_SECONDS, leap):
        assert clock.rewound_seconds == max(-leap, 0)
        assert clock.follow(monotonic, EPOCH + monotonic + leap) == 0
        assert clock.expiry_time(monotonic, DAY) == EPOCH + monotonic + credited
    assert clock.rewound_seconds == 0


def test_timeline_in_the_module_docstring_is_correct():
    rows = re.findall(r"^ +(\d\d:\d\d) +(\S+) +(\S+)(.*)", steady_clock.__doc__ or "", re.MULTILINE)
    assert len(rows) == 9
    clock = settled_clock()
    for *times, remark in rows:
        monotonic, wall, expiry = (int(time[:2]) * 3600 + int(time[3:]) * 60 for time in times)
        clock.follow(monotonic, EPOCH + wall)
        if "A write is dated" in remark:
            clock.record_writes(monotonic, EPOCH + wall, EPOCH + wall)
        assert clock.expiry_time(monotonic, 6 * 3600) == EPOCH + expiry, remark
