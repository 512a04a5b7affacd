"""Checks that the tree, the changelog and the built files all have the same version."""

import re
import tarfile
import zipfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

_IMAGE: Final = re.compile(r"\bkvstore:(\d+\.\d+\.\d+)\b")
_CHART_FIELD: Final = re.compile(r"""^(version|appVersion): ["']?([^"'\s]+)""", re.MULTILINE)
_METADATA_FIELD: Final = re.compile(r"^(Version): (\S+)", re.MULTILINE)
_CHANGELOG_ENTRY: Final = re.compile(r"^## (.*?)(?: - \d{4}-\d\d-\d\d)?$", re.MULTILINE)


def package_version(root: Path) -> str:
    """Return the version in ``kvstore/version.py``, which the others must equal."""
    source = (root / "kvstore" / "version.py").read_text(encoding="utf-8")
    (version,) = re.findall(r'^KVSTORE_VERSION: Final = "(.*)"', source, re.MULTILINE)
    return str(version)


def tree_versions(root: Path) -> Iterator[tuple[str, str]]:
    """Yield each place in the tree that names the current version, and the version there."""
    entry = _CHANGELOG_ENTRY.search((root / "CHANGELOG.md").read_text(encoding="utf-8"))
    yield "the first entry of CHANGELOG.md", entry[1] if entry else "none"
    for field, version in _CHART_FIELD.findall(
        (root / "deploy/helm/Chart.yaml").read_text("utf-8")
    ):
        yield f"{field} in deploy/helm/Chart.yaml", version
    for path in (root / "docker-compose.yml", *sorted((root / "deploy").rglob("*"))):
        if path.is_file():
            for version in sorted(set(_IMAGE.findall(path.read_text("utf-8", "replace")))):
                yield f"the image in {path.relative_to(root)}", version


def built_versions(path: Path) -> Iterator[tuple[str, str]]:
    """Yield the versions that a wheel, an sdist or a packaged chart declares."""
    if path.suffix == ".whl":
        with zipfile.ZipFile(path) as wheel:
            (name,) = (name for name in wheel.namelist() if name.endswith(".dist-info/METADATA"))
            fields = _METADATA_FIELD.findall(wheel.read(name).decode())[:1]
    elif path.suffix == ".tgz":
        fields = _CHART_FIELD.findall(_read(path, "kvstore/Chart.yaml"))
    else:
        metadata = _read(path, f"{path.name.removesuffix('.tar.gz')}/PKG-INFO")
        fields = _METADATA_FIELD.findall(metadata)[:1]
    for field, version in fields or [("the version", "none")]:
        yield f"{field} in {path.name}", version


def require_version(expected: str, versions: Iterable[tuple[str, str]]) -> None:
    """Exit with a list of the places whose version is not the expected one."""
    if wrong := [f"  {place} is {version}" for place, version in versions if version != expected]:
        raise SystemExit("\n".join([f"kvstore/version.py has {expected}, but:", *wrong]))


def _read(archive: Path, name: str) -> str:
    with tarfile.open(archive) as tar:
        content = tar.extractfile(name)
        return content.read().decode() if content else ""
