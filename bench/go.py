"""Builds the load generators and etcd from Go modules."""

import functools
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench.figures import BenchError

ETCD_MODULE: Final = Path(__file__).with_name("kubernetes")
"""Pins etcd's Go client and the etcd version that every part compares with."""
PROGRAMS: Final = Path(__file__).parent / ".run"
BUILD_SECONDS_MAX: Final = 600.0
"""Allows for the first build; later builds take about a second."""


def build(sources: Path, package: str, program: Path) -> None:
    """Compile a Go program.

    Args:
        sources: The directory that contains ``go.mod``.
        package: The package to build, from the module or one of its dependencies.
        program: The output path.

    Raises:
        BenchError: Go is not installed, or the build failed.
    """
    go = shutil.which("go")
    if go is None:
        raise BenchError("cannot build etcd and the load generators: install Go 1.27 or newer")
    program.parent.mkdir(parents=True, exist_ok=True)
    try:
        response = subprocess.run(
            [go, "build", "-o", str(program), package],
            cwd=sources,
            capture_output=True,
            text=True,
            timeout=BUILD_SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise BenchError(f"go build timed out after {BUILD_SECONDS_MAX:.0f} s") from error
    if response.returncode != 0:
        raise BenchError(f"cannot build {program.name}: {response.stderr.strip()}")


def run[T](program: Path, arguments: Sequence[str], result_type: type[T]) -> T:
    """Run a load generator, and decode the JSON that it prints.

    Raises:
        BenchError: It failed.
    """
    result = subprocess.run([program, *arguments], capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise BenchError(f"{program.name} {' '.join(arguments)} failed: {result.stderr.strip()}")
    return msgspec.json.decode(result.stdout, type=result_type)


@functools.cache
def etcd() -> str:
    """Build the etcd server once per process and return its path."""
    build(ETCD_MODULE, "go.etcd.io/etcd/server/v3", PROGRAMS / "etcd")
    return str(PROGRAMS / "etcd")
