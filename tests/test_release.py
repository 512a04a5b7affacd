"""The distributions declare what they need. ``make dist`` builds and runs them."""

import ast
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

import kvstore
from kvstore.version import KVSTORE_VERSION
from release.build import CLIENT_FILES, ROOT, source_files
from release.bundle import CHECKSUMS, main, write_checksums
from release.versions import package_version, require_version, tree_versions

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
    assert outside - sys.stdlib_module_names - OPTIONAL_IMPORTS == {
        "msgspec",
        "webencodings",
        "yaml",
    }


def test_client_has_the_same_bounds_as_the_product() -> None:
    assert set(dependencies("release/client.toml")) <= set(dependencies("pyproject.toml"))


def test_workflow_publishes_only_after_the_tests_of_ci() -> None:
    release, ci = (
        yaml.load((ROOT / ".github/workflows" / name).read_text(), yaml.BaseLoader)
        for name in ("release.yml", "ci.yml")
    )
    assert release["jobs"].pop("tests") == {"uses": "./.github/workflows/ci.yml"}
    assert "workflow_call" in ci["on"]
    assert {(job["needs"], job.get("if")) for job in release["jobs"].values()} == {("tests", None)}


def test_package_exposes_its_version() -> None:
    assert kvstore.__version__ == KVSTORE_VERSION


def test_tree_names_one_version() -> None:
    assert package_version(ROOT) == KVSTORE_VERSION
    assert {version for _, version in tree_versions(ROOT)} == {KVSTORE_VERSION}


@pytest.mark.parametrize(
    "name",
    [
        "CHANGELOG.md",
        "docker-compose.yml",
        "deploy/helm/Chart.yaml",
        "deploy/services/compose.yaml",
    ],
)
def test_release_fails_and_names_a_file_with_another_version(name: str, tmp_path: Path) -> None:
    shutil.copytree(ROOT / "deploy", tmp_path / "deploy")
    for each in ("CHANGELOG.md", "docker-compose.yml"):
        shutil.copy(ROOT / each, tmp_path)
    (tmp_path / name).write_text((ROOT / name).read_text().replace(KVSTORE_VERSION, "0.0.1"))
    with pytest.raises(SystemExit, match=f"{name} is 0.0.1"):
        require_version(KVSTORE_VERSION, tree_versions(tmp_path))


def test_release_fails_for_the_tag_of_another_version() -> None:
    with pytest.raises(SystemExit, match=f"tag it v{KVSTORE_VERSION}"):
        main("v0.0.1")


@pytest.mark.skipif(not shutil.which("helm"), reason="needs helm")
def test_release_has_the_lock_file_that_pins_its_dependencies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("CHANGELOG.md", "docker-compose.yml", "requirements.lock", "deploy", "kvstore"):
        (tmp_path / name).symlink_to(ROOT / name)
    output = tmp_path / "dist"
    monkeypatch.setattr("release.bundle.ROOT", tmp_path)
    monkeypatch.setattr("release.bundle.build_distributions", output.mkdir)
    main("")
    assert (output / "requirements.lock").read_bytes() == (ROOT / "requirements.lock").read_bytes()
    assert "  requirements.lock\n" in (output / CHECKSUMS).read_text()


@pytest.mark.skipif(not shutil.which("sha256sum"), reason="needs sha256sum")
def test_checksums_detect_a_changed_file(tmp_path: Path) -> None:
    (wheel := tmp_path / "a.whl").write_bytes(b"wheel")
    write_checksums(tmp_path)
    command = ("sha256sum", "--check", "--status", CHECKSUMS)
    assert subprocess.run(command, cwd=tmp_path, check=False).returncode == 0
    wheel.write_bytes(b"other")
    assert subprocess.run(command, cwd=tmp_path, check=False).returncode == 1
