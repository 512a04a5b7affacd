"""Records the origins and licenses of the self-contained folder's interpreter and libraries.

The records of Debian's packages have the layout of distroless images, which vulnerability scanners
read. Python is not such a package: scanners recognize its binary.
"""

import re
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterable
from pathlib import Path
from typing import Final

COMMON_LICENSES: Final = Path("/usr/share/common-licenses")


def write(folder: Path, libraries: Iterable[Path]) -> None:
    """Record the packages of the copied libraries, and add their licenses and Python's."""
    records = folder / "var/lib/dpkg/status.d"
    records.mkdir(parents=True)
    licenses = folder / "python/licenses"
    shutil.copytree(COMMON_LICENSES, licenses / COMMON_LICENSES.name)
    shutil.copy(Path(sysconfig.get_path("stdlib"), "LICENSE.txt"), licenses / "python")
    for package in _packages(libraries):
        (records / package).write_text(_query("--status", package), encoding="utf-8")
        shutil.copy(Path("/usr/share/doc", package, "copyright"), licenses / package)
    # A scanner needs the release to choose Debian's advisories.
    (folder / "etc").mkdir()
    for name in ("os-release", "debian_version"):
        shutil.copy(Path("/etc", name), folder / "etc")


def _packages(libraries: Iterable[Path]) -> set[str]:
    """Return the packages that own the libraries, except for Python's own, such as libpython."""
    paths = (library.resolve() for library in libraries)
    patterns = (f"*/{path.name}" for path in paths if not path.is_relative_to(sys.base_prefix))
    return set(re.findall(r"^([^\s:]+):", _query("--search", *patterns), re.MULTILINE))


def _query(*arguments: str) -> str:
    command = ("dpkg-query", *arguments)
    return subprocess.check_output(command, encoding="utf-8")
