"""Marks the test parameters that ``make test`` leaves out."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from _pytest.mark import ParameterSet


def only_long(values: Iterable[object]) -> list[ParameterSet]:
    """Return parameters that CI runs after ``make test``. Use tuples for several arguments."""
    return _marked(values, pytest.mark.long)


def only_search(values: Iterable[object]) -> list[ParameterSet]:
    """Return parameters that only add seeds or data, and therefore run nightly."""
    return _marked(values, pytest.mark.search)


def only_release(values: Iterable[object]) -> list[ParameterSet]:
    """Return further variants of a slow test, which run nightly and before a release."""
    return _marked(values, pytest.mark.release)


def _marked(values: Iterable[object], mark: pytest.MarkDecorator) -> list[ParameterSet]:
    rows = [value if isinstance(value, tuple) else (value,) for value in values]
    return [pytest.param(*row, marks=mark) for row in rows]
