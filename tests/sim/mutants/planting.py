"""Plants a bug in the product and removes it again.

A *mutant* temporarily swaps the code of functions in ``raft``, ``wal`` or ``kvstore``. No file
changes, and each function keeps its identity, so the bug applies wherever it was imported.
"""

from annotationlib import Format
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from inspect import iscoroutinefunction, isgeneratorfunction, signature
from types import FunctionType
from typing import Any

import msgspec

from tests.checking.violation import CHECKERS

AGED = 60
"""A log length that few unit tests reach. Many bugs activate only beyond it."""

Original = Callable[..., Any]
"""The original function, passed as the first argument to its replacement."""


class Mutant(msgspec.Struct):
    """A bug that can be planted.

    Attributes:
        name: A short name for the command line.
        checker: The intended checker, a key of ``CHECKERS``.
        profile: A profile that exercises the affected code often enough.
        patches: The original functions, each with its replacement.
    """

    name: str
    checker: str
    profile: str = "default"
    patches: list[tuple[Original, Original]] = []

    def also(self, original: Original) -> Callable[[Original], Original]:
        """Return a decorator that replaces another function as part of this mutant."""

        def add(replacement: Original) -> Original:
            given, wanted = (
                signature(each, annotation_format=Format.FORWARDREF).parameters
                for each in (replacement, original)
            )
            takes_any = any(str(each).startswith("*") for each in given.values())
            assert takes_any or len(given) == 1 + len(wanted), f"{replacement}: signature mismatch"
            self.patches.append((original, replacement))
            return replacement

        return add

    @contextmanager
    def planted(self) -> Iterator[None]:
        """Plant the bug for the duration of the ``with`` block."""
        with ExitStack() as stack:
            for original, replacement in self.patches:
                stack.enter_context(_patched(original, replacement))
            yield


def mutant(
    checker: str, original: Original, profile: str = "default"
) -> Callable[[Original], Mutant]:
    """Return a decorator that makes a mutant from a replacement function.

    The mutant takes the function's name. Its docstring describes the bug and its source: a project
    that made this mistake, or the rule that it breaks.
    """
    assert checker in CHECKERS, f"unknown checker: {checker}"

    def decorate(replacement: Original) -> Mutant:
        new = Mutant(replacement.__name__.replace("_", "-"), checker, profile)
        new.also(original)(replacement)
        return new

    return decorate


def _call(*args: Any, _replacement: Original, **kwargs: Any) -> Any:
    return _replacement(*args, **kwargs)


def _yield_from(*args: Any, _replacement: Original, **kwargs: Any) -> Any:
    return (yield from _replacement(*args, **kwargs))


async def _await(*args: Any, _replacement: Original, **kwargs: Any) -> Any:
    return await _replacement(*args, **kwargs)


def _forwarder(original: Original) -> Original:
    """Return a forwarder of the same kind, since Python deprecates changing the kind."""
    if iscoroutinefunction(original):
        return _await
    return _yield_from if isgeneratorfunction(original) else _call


@contextmanager
def _patched(original: Any, replacement: Original) -> Iterator[None]:
    kept = FunctionType(
        original.__code__, original.__globals__, original.__name__, original.__defaults__
    )
    kept.__kwdefaults__ = original.__kwdefaults__
    original.__code__, original.__defaults__ = _forwarder(original).__code__, None
    original.__kwdefaults__ = {"_replacement": partial(replacement, kept)}
    try:
        yield
    finally:
        original.__code__, original.__defaults__ = kept.__code__, kept.__defaults__
        original.__kwdefaults__ = kept.__kwdefaults__
