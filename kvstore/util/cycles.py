"""Helpers for avoiding reference cycles, which servers rarely collect (``gc_tuning.py``).

``tests/e2e/aging/test_cycles.py`` fails, and prints the cycle, where one of them is missing.
"""

from copy import copy as shallow_copy
from typing import NoReturn


def copy_of[E: BaseException](error: E) -> E:
    """Return a copy of an error without its frames, to store or to raise in its place.

    A raised error refers to every frame that it passes, and so to the object that stores it.
    """
    # The errors of the operating system and of codecs have fields that only their constructors set.
    if isinstance(error, (OSError, UnicodeError)):
        return shallow_copy(error)
    copy = type(error).__new__(type(error))
    copy.args = error.args
    vars(copy).update(vars(error))
    return copy


def released(*_: object) -> NoReturn:
    """Replace a callback that a closed object has dropped, because it refers to the owner."""
    raise AssertionError("a closed object used a callback that it had released")


def drop_frames(error: BaseException | None) -> None:
    """Drop the frames of an error that a library has stored and raised, such as a reset."""
    if error is not None:
        error.__traceback__ = error.__context__ = None
