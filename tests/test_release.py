"""The distributions declare what they need. ``make dist`` builds and runs them."""

import ast
import re
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

from packaging.requirements import Requirement

import kvstore
from kvstore.version import KVSTORE_VERSION
from release.build import CLIENT_FILES, ROOT, source_files
from release.lowest import lowest_requirements

OPTIONAL_IMPORTS = {"opentelemetry", "pydantic", "pydantic_settings"}
"""The client uses these only if the application has installed them."""


def dependencies(name: str) -> list[str]:
    return tomllib.loads((ROOT / name).read_text())["project"]["dependencies"]


def imported_modules(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse((ROOT / path).read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield node.module


def test_client_wheel_has_every_module_that_it_imports() -> None:
    files = [path for path in source_files(CLIENT_FILES) if path.suffix == ".py"]
    included = {".".join(path.with_suffix("").parts).removesuffix(".__init__") for path in files}
    imported = {module for path in files for module in imported_modules(path)}
    imported.remove("kvstore.testing.server")  # kvstore.testing explains its absence.
    imported.remove("kvstore.shared.http.exchange")  # So does a health check over HTTP/2.
    outside = {module.partition(".")[0] for module in imported - included}
    assert outside - sys.stdlib_module_names - OPTIONAL_IMPORTS == {"msgspec", "yaml"}


def test_client_has_the_same_bounds_as_the_product() -> None:
    assert set(dependencies("release/client.toml")) <= set(dependencies("pyproject.toml"))


def test_lowest_set_pins_every_dependency() -> None:
    pinned = {Requirement(line).name for line in lowest_requirements() if re.search(r"\S==", line)}
    assert pinned == {Requirement(line).name for line in dependencies("pyproject.toml")}


def test_package_exposes_its_version() -> None:
    assert kvstore.__version__ == KVSTORE_VERSION
