"""Responses are sent together and in order, by the end of the loop iteration."""

from typing import Any

import pytest

from kvstore.shared.http.write_coalescing import BYTES_MAX, RESPONSES_HELD_MAX, Batching


class Wire:
    """A transport that records its writes in a shared list."""

    def __init__(self, heard: list[tuple[str, bytes]], name: str) -> None:
        self._heard = heard
        self._name = name
        self.is_over = False

    def is_closing(self) -> bool:
        return self.is_over

    def write(self, data: bytes) -> None:
        assert not self.is_over, "nothing is written to a connection that is gone"
        self._heard.append((self._name, data))


class Setting:
    """A coalescer, two clients and a manually stepped loop."""

    def __init__(self) -> None:
        self.heard: list[tuple[str, bytes]] = []
        self.one: Any = Wire(self.heard, "one")
        self.other: Any = Wire(self.heard, "other")
        self._soon: list[Any] = []
        self.batching = Batching(self._soon.append)

    def after_two(self) -> Setting:
        """Create a rig whose last iteration had two responses."""
        self.batching.write(self.one, b"a")
        self.batching.write(self.other, b"b")
        self.turn()
        self.heard.clear()
        return self

    def turn(self) -> int:
        """Run one iteration and return the number of callbacks."""
        due, self._soon[:] = list(self._soon), []
        for function in due:
            function()
        return len(due)


def test_writes_are_sent_in_order_after_the_iteration():
    setting = Setting().after_two()
    setting.batching.write(setting.one, b"1")
    setting.batching.write(setting.other, b"2")
    setting.batching.write(setting.one, b"3")
    assert setting.heard == []
    assert setting.turn() == 1
    assert setting.heard == [("one", b"1"), ("other", b"2"), ("one", b"3")]
    assert setting.turn() == 0
    setting.batching.write(setting.other, b"4")
    assert setting.heard[-1] == ("one", b"3")
    assert setting.turn() == 1
    assert setting.heard[-1] == ("other", b"4")


def test_many_or_long_responses_are_sent_early():
    setting = Setting().after_two()
    for number in range(RESPONSES_HELD_MAX):
        assert setting.heard == []
        setting.batching.write(setting.one, b"%d" % number)
    assert len(setting.heard) == RESPONSES_HELD_MAX
    setting.batching.write(setting.other, b"x" * BYTES_MAX)
    assert setting.heard[-1] == ("other", b"x" * BYTES_MAX)
    setting.turn()
    assert len(setting.heard) == RESPONSES_HELD_MAX + 1, "each leaves once"


def test_after_a_flush_other_writes_follow_in_order():
    setting = Setting().after_two()
    setting.batching.write(setting.one, b"1")
    setting.batching.flush()
    setting.one.write(b"2")
    setting.turn()
    assert setting.heard == [("one", b"1"), ("one", b"2")]


def test_closed_client_does_not_affect_others():
    setting = Setting().after_two()
    setting.batching.write(setting.one, b"1")
    setting.batching.write(setting.other, b"2")
    setting.one.is_over = True
    setting.turn()
    assert setting.heard == [("other", b"2")]


def test_single_response_is_sent_immediately():
    setting = Setting()
    for number in (b"1", b"2"):
        setting.batching.write(setting.one, number)
        assert setting.heard[-1] == ("one", number)
        setting.turn()
    setting.batching.write(setting.one, b"3")
    setting.batching.write(setting.other, b"4")
    assert setting.heard[-1] == ("one", b"3"), "the second one waits for the turn"
    setting.turn()
    setting.batching.write(setting.one, b"5")
    assert setting.heard[-1] == ("other", b"4"), "and so does the first one after many"


def test_failed_write_does_not_block_later_responses():
    setting = Setting().after_two()
    setting.batching.write(setting.one, b"1")
    setting.one.write = None
    with pytest.raises(TypeError):
        setting.turn()
    setting.batching.write(setting.other, b"2")
    setting.turn()
    assert setting.heard == [("other", b"2")]
