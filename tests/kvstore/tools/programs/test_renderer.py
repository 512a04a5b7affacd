"""Retries and partial updates of a rendered file, on a virtual clock."""

from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from kvstore.client.settings.config_cache import ConfigCache
from kvstore.client.settings.config_feed import ConfigView
from kvstore.tools.programs import renderer
from kvstore.tools.programs.destination import ProgramDown, ReloadFailed
from kvstore.tools.programs.feed import Rejected


class Scene:
    """A feed and a file. A key's value names how it fails, and instances named bad… fail."""

    def __init__(self, record: Path | None = None) -> None:
        self.now = self.until = 0.0
        self.is_down = False
        self.file = ""
        self.reloads: list[float] = []
        self.reports: list[str] = []
        self.view: ConfigView | None = None
        feed: Any = self
        cache = None if record is None else ConfigCache(record, [b"app/", b""])
        self.renderer = renderer.Renderer(
            "file", feed, 1, lambda view: view.layers[1], self.write, self.sleep, cache
        )

    def write(self, view, instances):
        value, names = view.layers[0][b"k"].decode(), [name.decode() for name in sorted(instances)]
        if value == "invalid" or any(name.startswith("bad") for name in names):
            raise Rejected("check")
        if self.is_down:
            raise ProgramDown("down")
        if value == "unloadable":
            self.reloads.append(self.now)
            raise ReloadFailed("reload")
        self.file = " ".join([value, *names])
        return True

    def sleep(self, seconds):
        self.now += 1 if seconds else 0
        return self.now <= self.until

    def poll(self):
        view, self.view = self.view, None
        return view

    def applied(self, view):
        self.reports.append("applied")

    def rejected(self, view, reason):
        self.reports.append(reason)

    def run(self, seconds, text=None):
        self.view, self.until = text and view_of(text), self.now + seconds
        self.renderer.follow(0)
        self.now = self.until
        return self.file


def view_of(text):
    value, *names = text.encode().split()
    return ConfigView(1, ({b"k": value}, dict.fromkeys(names, b"address")))


@pytest.fixture
def scene(monkeypatch):
    scene = Scene()
    monkeypatch.setattr(renderer, "time", SimpleNamespace(monotonic=lambda: scene.now))
    scene.renderer.start(view_of("one a"), may_retry=lambda: False)
    return scene


def test_change_is_applied_soon_after_a_long_stopped_program_returns(scene):
    scene.is_down = True
    assert scene.run(3600, "one b") == "one a"
    scene.is_down = False
    assert scene.run(2) == "one b"
    assert scene.reports == ["applied", "down", "applied"]


def test_stopped_program_is_waited_for_at_startup_only_on_request(scene):
    scene.is_down = True
    with pytest.raises(ProgramDown):
        scene.renderer.start(view_of("two"), may_retry=lambda: False)
    scene.renderer.start(view_of("two"), may_retry=lambda: True)
    scene.is_down = False
    assert scene.run(2) == "two"


def test_rejected_first_values_keep_the_file_until_they_are_fixed():
    scene = Scene()
    scene.renderer.start(view_of("invalid"), may_retry=lambda: True)
    assert scene.run(1, "two") == "two"
    assert scene.reports == ["check", "applied"]


@pytest.mark.parametrize(("value", "reason"), [("invalid", "check"), ("unloadable", "reload")])
def test_services_are_followed_while_a_key_is_rejected(scene, value, reason):
    assert scene.run(1, f"{value} a b") == "one a b"
    assert scene.run(1, f"{value} c") == "one c"
    assert len(scene.reloads) <= 1
    assert scene.run(1, "two c") == "two c"
    assert scene.reports == ["applied", reason, reason, "applied"]


@pytest.mark.parametrize("value", ["invalid", "unloadable"])
@pytest.mark.parametrize("rollout", ["", "0a1b2c3d"])
def test_services_are_followed_after_restarts_with_a_rejected_key(tmp_path, value, rollout):
    def start(view):
        scene = Scene(tmp_path / "record")
        scene.renderer.start(view, may_retry=lambda: True)
        return scene

    start(replace(view_of("one a"), rollout=rollout))
    assert start(view_of(f"{value} b")).file == "one b"
    assert start(view_of(f"{value} a")).file == "one a"
    scene = start(view_of(value))
    assert scene.file == "one"
    assert scene.run(1, f"{value} c") == "one c"
    assert "applied" not in scene.reports
    assert start(replace(view_of(f"{value} d"), cluster_id=7)).file == ""


def test_retries_of_a_bad_file_become_rare(scene):
    scene.run(1200, "unloadable a")
    pauses = [later - earlier for earlier, later in pairwise(scene.reloads)]
    assert pauses == [2, 4, 8, 16, 32, 64, 128, 256, 300, 300]


def test_rejected_instance_does_not_block_the_others(scene):
    assert scene.run(1, "one bad c") == "one c"
    assert scene.run(1, "one bad d") == "one d"
    assert scene.run(1, "one d") == "one d"
    assert scene.reports == ["applied", "check", "check", "applied"]


def test_instances_beyond_the_limit_are_tried_in_later_attempts(scene):
    bad = " ".join(f"bad{number}" for number in range(renderer.SINGLE_INSTANCES_MAX))
    assert scene.run(1, f"one {bad} z") == "one"
    assert scene.run(2) == "one z"


@pytest.mark.parametrize("is_committed", [False, True])
def test_earlier_keys_are_a_rollback_only_until_the_commit(scene, is_committed):
    scene.source = SimpleNamespace(has_candidates=not is_committed)
    scene.view, scene.until = replace(view_of("two a"), rollout="r1"), 3
    scene.renderer.follow(0)
    assert not scene.renderer.is_rollback(view_of("three a"))
    scene.source.has_candidates, scene.is_down = False, True
    scene.run(10, "one b")
    assert scene.renderer.is_rollback(view_of("one b")) != is_committed
