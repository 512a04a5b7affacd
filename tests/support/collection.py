"""A pytest plugin that does not import the test files from which ``-m`` would select nothing.

Every worker collects for itself, and most files have only long tests or none. A file's text shows
which. A test that this would hide from its own run fails in the other one, so none drops out.
"""

from __future__ import annotations

import re
from collections.abc import Generator
from functools import cache
from pathlib import Path
from typing import Final

import pytest

_LONG_RUNS: Final = ("long", "long and not search", "search")
_SHORT_RUNS: Final = ("not long", "e2e and not long", "not e2e and not long")
_SOME_LONG: Final = re.compile(
    r"mark\.(long|search|release|both_loops)|only_(long|search)|scenario\(|RestClient|rest\.conftest"
)
"""Matches the marks, and the helpers that add long variants: seeds, loops and HTTP versions."""
_ALL_LONG: Final = re.compile(r"^pytestmark = (\[[^]]*)?pytest\.mark\.long\b", re.MULTILINE)


@cache
def may_have_tests(path: Path, *, is_long: bool) -> bool:
    """Return whether a test file may have long tests, or tests that are not long."""
    if path.name.endswith("_suite.py"):
        return is_long
    text = path.read_text("utf-8")
    return bool(_SOME_LONG.search(text)) if is_long else not _ALL_LONG.search(text)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    expression = config.getoption("markexpr")
    is_test_file = collection_path.match("test_*.py") or collection_path.match("*_suite.py")
    if not is_test_file or expression not in _LONG_RUNS + _SHORT_RUNS:
        return None
    # False would overrule --ignore.
    return None if may_have_tests(collection_path, is_long=expression in _LONG_RUNS) else True


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None, None, None]:
    """Keep the hidden tests, even if ``-m`` deselects them."""
    collected = list(items)
    yield
    items.extend(item for item in collected if _is_hidden(item) and item not in items)


def pytest_runtest_setup(item: pytest.Item) -> None:
    if _is_hidden(item):
        pytest.fail(
            f"{item.nodeid} would never run, because its file does not show whether it is long; "
            f"mark it in that file, or extend the patterns in {__name__}"
        )


def _is_hidden(item: pytest.Item) -> bool:
    return not may_have_tests(item.path, is_long=item.get_closest_marker("long") is not None)
