"""The pauses between the retries of a command."""

import itertools
from unittest import mock

from kvstore.errors import ErrorKind
from kvstore.tools.common import retry
from kvstore.tools.common.retry import with_retries


def test_pauses_are_jittered_and_do_not_grow() -> None:
    pauses: list[float] = []

    def call() -> None:
        if len(pauses) < 100:
            raise ErrorKind.NO_LEADER.error()

    with_retries(call, on_wait=lambda _: None, pause=pauses.append)
    assert 0.5 <= min(pauses) < 1 < max(pauses) <= 1.5


def test_pauses_grow_while_calls_fail_slowly() -> None:
    pauses: list[float] = []
    call = mock.Mock(side_effect=[*[ErrorKind.TIMEOUT.error()] * 3, None])
    clock = mock.Mock(monotonic=itertools.count(step=10).__next__)
    with mock.patch.multiple(retry, time=clock, jittered=float):
        with_retries(call, on_wait=lambda _: None, pause=pauses.append)
    assert pauses == [2, 4, 4]
