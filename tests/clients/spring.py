"""Builds the Spring service once for all tests that run it."""

import fcntl
import shutil
import subprocess
from pathlib import Path
from typing import Final

import pytest

from tests.support.tools import require_java

PROJECT: Final = Path(__file__).with_name("consul") / "spring"
JAR: Final = PROJECT / "target" / "shop.jar"


def _is_current() -> bool:
    # Maven renames the plain jar to ".original" when it adds the libraries.
    if not (JAR.exists() and JAR.with_suffix(".jar.original").exists()):
        return False
    sources = [PROJECT / "pom.xml", *(PROJECT / "src").rglob("*")]
    return all(source.stat().st_mtime <= JAR.stat().st_mtime for source in sources)


def spring_jar(directory: Path) -> Path:
    """Copy the service's jar to a directory, building it first if its sources have changed."""
    require_java()
    if shutil.which("mvn") is None:
        pytest.skip("needs Maven")
    # Tests in other processes share the build directory.
    with (PROJECT / "pom.xml").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not _is_current():
            subprocess.run(["mvn", "-q", "-B", "package"], cwd=PROJECT, check=True)
        return Path(shutil.copy(JAR, directory))
