"""Prints the requirements of ``make test-lowest``: each runtime dependency at its lower bound."""

import re
import tomllib
from typing import Final

from release.build import ROOT

_STATIC_CHECKS: Final = re.compile(r"(import-linter|ruff|types-.*|.*-types|.*-stubs)>=")
"""Tools that pytest does not need. Some of them require recent versions of our dependencies."""


def lowest_requirements() -> list[str]:
    """Return the pinned runtime dependencies, then the test dependencies and build backend."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    project = settings["project"]
    return [
        *(line.replace(">=", "==", 1) for line in project["dependencies"]),
        *(
            each
            for each in project["optional-dependencies"]["dev"]
            if not _STATIC_CHECKS.match(each)
        ),
        *settings["build-system"]["requires"],
    ]


if __name__ == "__main__":
    print(*lowest_requirements(), sep="\n")
