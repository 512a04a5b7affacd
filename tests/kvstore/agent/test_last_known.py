"""The limits of the last known problems, and their file."""

from pathlib import Path

import pytest

from kvstore.agent import last_known
from kvstore.agent.last_known import LastKnown
from kvstore.types.service_health import FAILING, PASSING, STARTING, UNCHECKED


async def test_latest_unready_instances_outlast_a_restart(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(last_known, "SAVED_STATUSES_MAX", 2)
    known = LastKnown(tmp_path / "file")
    known.note_statuses({b"old": FAILING, b"recovered": FAILING, b"new": STARTING})
    known.note_statuses({b"recovered": PASSING})
    await known.close()
    restored = LastKnown(tmp_path / "file")
    statuses = [restored.status(key) for key in (b"old", b"recovered", b"new")]
    assert statuses == [UNCHECKED, UNCHECKED, STARTING]


async def test_ready_instances_write_nothing_and_are_forgotten_first(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(last_known, "STATUSES_MAX", 2)
    known = LastKnown(tmp_path / "file")
    known.note_statuses({b"a": PASSING, b"b": UNCHECKED})
    await known.close()
    assert not list(tmp_path.iterdir())  # noqa: ASYNC240 - a test may block
    known.note_statuses({b"c": FAILING})
    known.note_statuses({b"d": PASSING})
    await known.close()
    assert (known.status(b"a"), known.status(b"c")) == (UNCHECKED, FAILING)


async def test_unusable_file_is_only_logged(tmp_path: Path, caplog: pytest.LogCaptureFixture):
    (tmp_path / "file").mkdir()
    known = LastKnown(tmp_path / "file")
    known.note_outage(is_outage=True)
    await known.close()
    assert known.is_outage
    assert "ignoring" in caplog.text
    assert "cannot write" in caplog.text
