"""Builds the sdist and the wheels from copies of the tree, so that no stale file is included."""

import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterable
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parent.parent
PACKAGES: Final = ("kvstore", "raft", "wal")
CLIENT_FILES: Final = (
    "kvstore/__init__.py",
    "kvstore/atomic_file.py",
    "kvstore/certificate_checks.py",
    "kvstore/client",
    "kvstore/documents/__init__.py",
    "kvstore/documents/dotnet.py",
    "kvstore/documents/hints.py",
    "kvstore/documents/keys.py",
    "kvstore/documents/layers.py",
    "kvstore/documents/list_items.py",
    "kvstore/documents/marker_format.py",
    "kvstore/documents/merging.py",
    "kvstore/documents/properties.py",
    "kvstore/documents/required_layers.py",
    "kvstore/documents/schema_shape.py",
    "kvstore/documents/type_markers.py",
    "kvstore/documents/values.py",
    "kvstore/documents/variable_names.py",
    "kvstore/errors.py",
    "kvstore/file_advice.py",
    "kvstore/py.typed",
    "kvstore/resolver.py",
    "kvstore/testing/__init__.py",
    "kvstore/types",
    "kvstore/util/__init__.py",
    "kvstore/util/cycles.py",
    "kvstore/util/durations.py",
    "kvstore/util/prefixes.py",
    "kvstore/util/private_keys.py",
    "kvstore/util/quoting.py",
    "kvstore/util/text_encoding.py",
    "kvstore/util/yaml_reader.py",
    "kvstore/version.py",
    "kvstore/waiting.py",
)
"""The sources that kvstore-client has its own copies of."""
CLIENT_DIRECTORY: Final = "_kvstore_client"
"""Where kvstore-client installs them, so that the two wheels share no file."""
_CLIENT_MODULE: Final = f'''\
"""The kvstore package of kvstore-client. A full installation of kvstore takes precedence."""

import os

__package__ = __name__
__path__ = [os.path.join(os.path.dirname(__file__), "{CLIENT_DIRECTORY}", "kvstore")]
__spec__.submodule_search_locations = __path__

'''
"""The start of the client's ``kvstore.py``. The text of ``kvstore/__init__.py`` follows it."""


def source_files(names: Iterable[str]) -> list[Path]:
    """Return the files at or below the names, relative to the root and without build products."""
    paths = (path for name in names for path in (ROOT / name, *(ROOT / name).rglob("*")))
    return sorted(
        path.relative_to(ROOT)
        for path in paths
        if path.is_file() and path.suffix != ".pyc" and not path.name.startswith(".")
    )


def copy_sources(names: Iterable[str], target: Path) -> None:
    """Copy files and directories of the tree."""
    for path in source_files(names):
        (target / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(ROOT / path, target / path)


def build_product(scratch: Path, output: Path) -> tuple[Path, Path]:
    """Build the sdist, then the wheel from the sdist, and return both."""
    source = scratch / "source"
    copy_sources((*PACKAGES, "docs", "pyproject.toml", "LICENSE", "README.md"), source)
    sdist = _build("sdist", source, output)
    with tarfile.open(sdist) as archive:
        for member in archive:
            if member.isfile() and (content := archive.extractfile(member)):
                (scratch / member.name).parent.mkdir(parents=True, exist_ok=True)
                (scratch / member.name).write_bytes(content.read())
    return sdist, _build("wheel", scratch / sdist.name.removesuffix(".tar.gz"), output)


def build_client(scratch: Path, output: Path) -> Path:
    """Build the kvstore-client wheel."""
    source = scratch / "client"
    lay_out_client(source)
    copy_sources(("LICENSE",), source)
    shutil.copyfile(ROOT / "release" / "client.toml", source / "pyproject.toml")
    return _build("wheel", source, output)


def lay_out_client(target: Path) -> None:
    """Write the files of kvstore-client as they are installed."""
    copy_sources(CLIENT_FILES, target / CLIENT_DIRECTORY)
    # Type checkers find the package through this file, which runs no code.
    (target / "kvstore_client.pth").write_text(f"{CLIENT_DIRECTORY}\n")
    # Python uses this module, which works after `pip install --target` too. In one directory, a
    # package takes precedence over a module, so the full distribution wins.
    package = (ROOT / "kvstore" / "__init__.py").read_bytes()
    (target / "kvstore.py").write_bytes(_CLIENT_MODULE.encode() + package)


def _build(kind: str, source: Path, output: Path) -> Path:
    """Call the build backend (PEP 517), and return the file that it wrote."""
    hook = f"import sys, setuptools.build_meta as backend; backend.build_{kind}(sys.argv[1])"
    before = set(output.iterdir())
    subprocess.run(
        [sys.executable, "-c", hook, output], cwd=source, stdout=subprocess.DEVNULL, check=True
    )
    (built,) = set(output.iterdir()) - before
    return built
