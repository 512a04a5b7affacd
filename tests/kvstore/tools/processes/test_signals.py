"""Diverted signals get their usual effect back."""

import signal

from kvstore.tools.processes.signals import FORWARDED, signal_queue


def test_handlers_are_restored_and_a_late_sigchld_still_has_one() -> None:
    original = signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    try:
        before = [signal.getsignal(each) for each in FORWARDED]
        with signal_queue() as events:
            signal.raise_signal(signal.SIGCHLD)
            assert events.get_nowait() == signal.SIGCHLD
        assert [signal.getsignal(each) for each in FORWARDED] == before
        # Without a handler, Python prints "Signal 17 ignored due to race condition".
        assert callable(signal.getsignal(signal.SIGCHLD))
        signal.raise_signal(signal.SIGCHLD)
        assert events.empty()
    finally:
        signal.signal(signal.SIGCHLD, original)
