"""Helpers for avoiding reference cycles, which servers rarely collect (``gc_tuning.py``)."""

from typing import NoReturn, TypeVar

E = TypeVar("E", bound=BaseException)


def copy_of(error: E) -> E:
    """Return a copy of a stored error, to raise in its place.

    A raised error refers to every frame that it passes, and so to the object that stores it.
    """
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
