"""Root file systems that stand in for a registry's images, for both Docker and Podman."""

import fcntl
import hashlib
import io
import os
import signal
import ssl
import subprocess
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
STORAGE: Final = Path(
    os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "kvstore-test-images"
)
"""Keeps the base images and the build cache for all clones. It is safe to delete."""
BASE_IMAGE: Final = "python:3.15-slim"
BUILDERS: Final = ("micromamba", "mmdebstrap")
"""The programs that build the base images."""
BUILD_SECONDS: Final = 900.0
INPUTS_LABEL: Final = "kvstore.test.inputs"
"""Holds the digest of everything that a base image was made from."""

_PATH: Final = "ENV PATH=/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin"
CREATE_PYTHON: Final = "micromamba create --quiet --yes --channel=conda-forge python=3.15"
"""Installs Python with its own libraries, because Debian 13 has only Python 3.13."""
_ADD_PYTHON: Final = f"""
set -e
cd "$1"
{CREATE_PYTHON} --prefix="$1/conda" --relocate-prefix=/usr/local
# Debian provides the other libraries. The official image has libmpdec inside `_decimal`.
cp -a conda/lib/python3.15 conda/lib/libmpdec.so.* usr/local/lib
cp -a conda/include/python3.15 usr/local/include
cp -a conda/bin/python3.15 usr/local/bin
rm -r conda
ln -s python3.15 usr/local/bin/python3
ln -s python3 usr/local/bin/python
chroot . ldconfig
echo force-unsafe-io >etc/dpkg/dpkg.cfg.d/docker-apt-speedup
"""


@dataclass(frozen=True)
class Debian:
    """A minimal Debian system with some comma-separated packages.

    Attributes:
        script: Shell commands that change the system, whose root directory is ``$1``.
    """

    suite: str
    packages: str
    script: str = ""

    @property
    def label(self) -> str:
        """The label of an image that was imported from this system."""
        return f"{INPUTS_LABEL}={self._digest()}"

    def import_arguments(self, name: str) -> list[str]:
        """Build the system unless it is cached, and return the arguments of ``docker import``."""
        archive = STORAGE / f"debian-{self._digest()}.tar"
        with locked(f"debian-{self.suite}"):
            if not archive.exists():
                partial = STORAGE / f"partial-{self.suite}.tar"
                call("mmdebstrap", *self._options(), str(partial))
                _append(partial, _machine_authorities())
                partial.rename(archive)
        return [f"--change={_PATH}", f"--change=LABEL {self.label}", str(archive), name]

    def _options(self) -> tuple[str, ...]:
        hooks = [f"--customize-hook={self.script}"] if self.script else []
        return ("--quiet", "--variant=apt", f"--include={self.packages}", *hooks, self.suite)

    def _digest(self) -> str:
        return digest(self._options(), _machine_authorities(), _PATH)


SUBSTITUTE: Final = Debian(
    "trixie",
    "ca-certificates,netbase,passwd,tzdata,"
    "libexpat1,libffi8,libncurses6,libncursesw6,libsqlite3-0,libssl3t64,libuuid1",
    _ADD_PYTHON,
)
"""Like the official base image: Debian 13 without a compiler, and Python in ``/usr/local``."""
FORMER_BASE_IMAGE: Final = "python:3.13-slim"
FORMER_SUBSTITUTE: Final = Debian(
    "trixie", "python3,python3-venv,libpython3-dev,python-is-python3,ca-certificates,netbase,passwd"
)
"""For the unsupported release in ``test_playbook.py``, whose Dockerfile uses Debian's Python."""


@contextmanager
def locked(name: str) -> Iterator[int]:
    """Take turns with other test files and clones for a part of the storage. Yield the lock."""
    STORAGE.mkdir(parents=True, exist_ok=True)
    with (STORAGE / f"{name}.lock").open("w") as lock:
        # Pause the test's timeout, because another file's turn can last longer than that.
        timer = signal.setitimer(signal.ITIMER_REAL, 0)
        fcntl.flock(lock, fcntl.LOCK_EX)
        signal.setitimer(signal.ITIMER_REAL, *timer)
        yield lock.fileno()


def call(*command: str, variables: Mapping[str, str] | None = None) -> str:
    """Run a command that must succeed, and return its output."""
    result = subprocess.run(
        command, env=variables, capture_output=True, text=True, timeout=BUILD_SECONDS, check=False
    )
    assert result.returncode == 0, f"{command}:\n{result.stdout[-4000:]}{result.stderr[-4000:]}"
    return result.stdout


def digest(*inputs: object) -> str:
    """Return a short name for these values."""
    return hashlib.sha256(repr(inputs).encode()).hexdigest()[:8]


def _machine_authorities() -> dict[str, bytes]:
    """Return the files with which pip reaches its index through this machine's proxies."""
    bundle = ssl.get_default_verify_paths().cafile
    if not bundle:
        return {}
    settings = b"[global]\ncert = /etc/machine-ca.crt\ntimeout = 180\n"
    return {"./etc/machine-ca.crt": Path(bundle).read_bytes(), "./etc/pip.conf": settings}


def _append(archive: Path, files: dict[str, bytes]) -> None:
    with tarfile.open(archive, "a") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
