"""Root file systems that stand in for a registry's images, for both Docker and Podman."""

import fcntl
import hashlib
import io
import os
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
BASE_IMAGE: Final = "python:3.13-slim"
BUILD_SECONDS: Final = 900.0
INPUTS_LABEL: Final = "kvstore.test.inputs"
"""Holds the digest of everything that a base image was made from."""

_PATH: Final = "ENV PATH=/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True)
class Debian:
    """A minimal Debian system with some comma-separated packages."""

    suite: str
    packages: str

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
        return ("--quiet", "--variant=apt", f"--include={self.packages}", self.suite)

    def _digest(self) -> str:
        return digest(self._options(), _machine_authorities(), _PATH)


SUBSTITUTE: Final = Debian(
    "trixie", "python3,python3-venv,libpython3-dev,python-is-python3,ca-certificates,netbase,passwd"
)
"""Like the official base image: Debian 13 with Python and no compiler."""


@contextmanager
def locked(name: str) -> Iterator[int]:
    """Take turns with other test files and clones for a part of the storage. Yield the lock."""
    STORAGE.mkdir(parents=True, exist_ok=True)
    with (STORAGE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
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
