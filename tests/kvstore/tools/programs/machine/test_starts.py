"""Which values a process starts with after earlier ones were killed."""

import errno
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvstore import atomic_file
from kvstore.tools.programs.machine.state import Starts
from kvstore.tools.programs.start_file import COMMANDS_MAX, StartFile
from tests.kvstore.tools.programs.machine.world import World


def started_values(*steps: str, cache: str = "ok-0", has_been_ready: bool = True) -> list[str]:
    """Store each value for 12 seconds. The step ``outage`` also restarts the container."""
    world = World(0)
    world.mode, world.cache, world.stored = "restart", cache, steps[0]
    world.has_check = False
    world.starts = Starts() if has_been_ready else None

    def script() -> Iterator[int]:
        for step in steps:
            world.is_available = step != "outage"
            if step in ("outage", "reboot"):
                world.container.is_killed = True
            else:
                world.stored = step
            yield from range(12)

    world._script = script()
    world.run()
    return [line.removeprefix("start ") for line in world.trace if line.startswith("start ")]


@pytest.mark.parametrize("restart", ["reboot", "outage"])
def test_values_are_abandoned_after_two_killed_starts(restart: str) -> None:
    assert started_values("oom-1", restart, "oom-1") == ["oom-1", "oom-1", "ok-0", "ok-0"]


@pytest.mark.parametrize("between", ["ok-0", "invalid-2"])
def test_new_change_is_tried_even_with_abandoned_values(between: str) -> None:
    assert started_values("oom-1", between, "oom-1")[3] == "oom-1"


def test_cluster_is_tried_again_if_the_cache_fails_too() -> None:
    assert started_values("oom-1", cache="oom-0")[:4] == ["oom-1", "oom-1", "oom-0", "oom-1"]


def test_killed_job_never_gets_old_values() -> None:
    assert set(started_values("oom-1", has_been_ready=False)) == {"oom-1"}


def test_values_that_equal_the_cache_are_always_started() -> None:
    assert started_values("oom-1", cache="oom-1")[:4] == ["oom-1"] * 4


@pytest.mark.parametrize(("is_http", "starts"), [(True, 2), (False, 1)])
def test_hung_start_fails_liveness_only_with_an_http_check(is_http: bool, starts: int) -> None:
    world = World(0)
    world.is_http, world.hung_starts, world.cache = is_http, 1, "ok-0"
    world._script = iter(range(60))
    world.run()
    assert world.trace.count("start ok-0") == starts


@pytest.fixture
def cache(tmp_path: Path) -> str:
    return str(tmp_path / "cache")


def test_file_has_the_documented_bytes(cache: str) -> None:
    file = StartFile(cache, ["a"])
    file.save(Starts("d", 2), is_starting=False)
    command = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"
    assert file.path.read_text() == f'{{"{command}":{{"digest":"d","count":2}}}}\n'
    assert StartFile(cache, ["a", "migrate"]).load() is None
    file.path.write_bytes(b"\xff")
    assert file.load() is None


def test_start_in_progress_counts_only_once_its_process_is_gone(cache: str) -> None:
    other = StartFile(cache, ["a"])
    with closing(StartFile(cache, ["a"])) as first, closing(other):
        first.save(Starts("d", 1), is_starting=True)
        assert other.load() == Starts()
        other.save(Starts("d", 2), is_starting=True)
    assert other.load() == Starts("d", 1)


def test_read_only_count_is_ignored(cache: str, monkeypatch: pytest.MonkeyPatch) -> None:
    file = StartFile(cache, ["a"])
    file.save(Starts("d", 2), is_starting=False)
    monkeypatch.setattr(atomic_file, "replace_file", Mock(side_effect=OSError(errno.EROFS, "")))
    assert file.load() == Starts()


def test_oldest_command_line_is_forgotten(cache: str) -> None:
    for number in range(COMMANDS_MAX + 1):
        StartFile(cache, [str(number)]).save(Starts(), is_starting=False)
    assert StartFile(cache, ["0"]).load() is None
    assert StartFile(cache, ["1"]).load() == Starts()
