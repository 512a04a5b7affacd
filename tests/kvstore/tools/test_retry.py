"""The pauses between the retries of a command."""

from kvstore.errors import ErrorKind
from kvstore.tools.common.retry import with_retries


def test_pauses_are_jittered_and_do_not_grow() -> None:
    pauses: list[float] = []

    def call() -> None:
        if len(pauses) < 100:
            raise ErrorKind.NO_LEADER.error()

    with_retries(call, on_wait=lambda _: None, pause=pauses.append)
    assert 0.5 <= min(pauses) < 1 < max(pauses) <= 1.5
