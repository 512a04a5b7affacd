"""``--time`` reads past values, and accepts several time formats."""

from datetime import UTC, datetime, timedelta

import pytest

from kvstore.cli.common.time_options import parse_time

pytest_plugins = ["kvstore.testing.fixtures"]


def test_time_without_a_zone_is_local():
    assert parse_time("2026-12-22T14:03:00Z") == datetime(2026, 12, 22, 14, 3, tzinfo=UTC)
    here = parse_time("2026-12-22 14:03")
    assert (here.hour, here.utcoffset()) == (14, here.astimezone().utcoffset())
    assert (parse_time("9:05").hour, parse_time("09:05:30").second) == (9, 30)
    ago = datetime.now(UTC) - parse_time("1h30m")
    assert timedelta(minutes=89) < ago < timedelta(minutes=91)


@pytest.mark.parametrize("text", ["", "soon", "25:00", "2026", "10", "5x", "2026-13-01", "-5m"])
def test_invalid_time_is_rejected(run, text):
    code, _, err = run("get", "a", f"--time={text}")
    assert (code, "is not a time such as" in err) == (2, True), err


def test_keys_are_read_as_of_a_time(run, kvstore_server, db):
    db.put("a/b", "old")
    written = db.history("a/b")[0].time
    kvstore_server.advance(60)
    db.put("a/b", "new")
    db.put("a/c", "x")
    moment = f"--time={written + timedelta(seconds=30)}"
    assert run("get", "a/b", moment) == (0, b"a/b\nold\n", "")
    assert b"(1 key, revision 2)" in run("tree", "a/", moment)[1]
    assert run("search", "old", moment)[1] == b"a/b  old\n"
    assert run("get", "a/b", moment, "--rev=3")[0] == 2
    assert run("get", "a/b", "--time=1970-01-01T00:00:01Z") == (0, b"", "")
    assert run("compaction", "3")[0] == 0
    assert "has been compacted" in run("get", "a/b", moment)[2]
