"""A pytest plugin that puts every test into one tier, by giving it that tier's mark.

The first row that applies decides:

============  ======================  ========================================================
Mark          Command                 Tests
============  ======================  ========================================================
``search``    ``make test-searches``  marked by their author
``release``   ``make test-release``   marked by their author
``extended``  ``make test-extended``  ``long``, ``e2e``, or listed in ``extended_files.txt``
``quick``     ``make test``           all others, and the end-to-end tests in ``JOBS``
============  ======================  ========================================================
"""

from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import Final

import pytest

ROOT: Final = Path(__file__).parents[2]
E2E: Final = ROOT / "tests" / "e2e"
JOBS: Final = E2E / "test_jobs.py"


@cache
def extended_files() -> frozenset[Path]:
    """Return the files of in-process tests that ``make test`` omits."""
    lines = (ROOT / "tests" / "extended_files.txt").read_text("utf-8").splitlines()
    return frozenset(ROOT / line for line in lines if line and not line.startswith("#"))


@cache
def file_marks(path: Path) -> frozenset[str]:
    """Return the marks that a file's name gives to all of its tests."""
    if path.name.endswith("_suite.py"):
        return frozenset({"e2e", "long"})
    return frozenset({"e2e"} if path.is_relative_to(E2E) else ())


def all_marks(path: Path, declared: Iterable[str]) -> set[str]:
    """Return a test's declared marks together with those that they and its file imply."""
    marks = {*declared, *file_marks(path)}
    if marks & {"search", "release"}:
        return marks | {"long"}
    if "long" in marks or ("e2e" in marks and path != JOBS) or path in extended_files():
        return marks | {"extended"}
    return marks | {"quick"}


# Run before pytest's own hook, which deselects by marker and must see the markers added here.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Add the implied markers, and run slow tests last so that cheap failures show first."""
    for item in items:
        declared = {mark.name for mark in item.iter_markers()}
        for name in all_marks(item.path, declared) - declared:
            item.add_marker(name)
    items.sort(key=lambda item: item.get_closest_marker("e2e") is not None)
