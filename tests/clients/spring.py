"""Builds the Spring service once for all tests that run it."""

import fcntl
import shutil
import subprocess
from pathlib import Path
from typing import Final

from tests.support.tools import require_maven

PROJECT: Final = Path(__file__).with_name("consul") / "spring"
JAR: Final = PROJECT / "target" / "shop.jar"


def _is_current() -> bool:
    # Maven renames the plain jar to ".original" when it adds the libraries.
    # Only that one has the time of the build: the other's is fixed, to be reproducible.
    original = JAR.with_suffix(".jar.original")
    if not (JAR.exists() and original.exists()):
        return False
    sources = [PROJECT / "pom.xml", *(PROJECT / "src").rglob("*")]
    return all(source.stat().st_mtime <= original.stat().st_mtime for source in sources)


def spring_jar(directory: Path) -> Path:
    """Copy the service's jar to a directory, building it first if its sources have changed."""
    require_maven()
    # Tests in other processes share the build directory.
    with (PROJECT / "pom.xml").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not _is_current():
            subprocess.run(["mvn", "-q", "-B", "package"], cwd=PROJECT, check=True)
        return Path(shutil.copy(JAR, directory))
