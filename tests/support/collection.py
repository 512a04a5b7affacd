"""A pytest plugin that does not import the test files from which ``-m`` would select nothing.

Every worker collects for itself, and most files have only long tests or none. A file's text shows
which. A test that this would hide from its own run fails in the other one, so none drops out.
"""

import re
from collections.abc import Generator
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from tests.support import tiers

_SOME_LONG: Final = re.compile(
    r"mark\.(long|search|release|both_loops)|only_(long|search|release)|scenario\(|RestClient|rest\.conftest"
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


def may_select_from(path: Path, expression: str) -> bool:
    """Return whether ``-m`` may select a test of a file. It knows the Makefile's expressions."""
    match expression:
        case "long" | "search" | "release and not search":
            return may_have_tests(path, is_long=True)
        case "not long" | "e2e and not long" | "not e2e and not long":
            return may_have_tests(path, is_long=False)
        case "quick":
            return "quick" in tiers.all_marks(path, set()) and may_have_tests(path, is_long=False)
        case "extended and not (e2e or long)":
            return path in tiers.extended_files()
        case "extended and (e2e or long)":
            has_e2e = "e2e" in tiers.file_marks(path) or "mark.e2e" in path.read_text("utf-8")
            return has_e2e or may_have_tests(path, is_long=True)
    return True


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    is_test_file = collection_path.match("test_*.py") or collection_path.match("*_suite.py")
    if is_test_file and not may_select_from(collection_path, config.getoption("markexpr")):
        return True
    # False would overrule --ignore.
    return None


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None]:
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
