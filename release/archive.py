"""``make archive``: builds the release for machines into ``dist/``, with Docker and Syft.

The archive has one directory, named like itself::

    NAME/          the self-contained folder, which runs only as /opt/kvstore/releases/NAME
    deploy         a link to the alerts, dashboards, units and recipes in that folder
    RELEASE        NAME
    install.sh     last, so that an interrupted extraction cannot be installed
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from release.build import ROOT
from release.bundle import write_checksums
from release.versions import package_version

IMAGE: Final = "kvstore-archive"
SBOM: Final = "sbom.spdx.json"
EXTRAS: Final = "backup,tracing"


def main(build_options: Sequence[str]) -> None:
    """Build the archive and its SBOM. The options are for ``docker build``."""
    docker, syft = _program("docker"), _program("syft")
    version = package_version(ROOT)
    _run(docker, "build", "--target=archive", f"--tag={IMAGE}", *build_options, ROOT)
    uname = (docker, "run", "--rm", "--network=none", IMAGE, "uname", "-m")
    architecture = subprocess.check_output(uname, text=True).strip()
    name = f"kvstore-{version}-linux-{architecture}"
    output = ROOT / "dist"
    output.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="kvstore-archive-") as scratch:
        directory = Path(scratch, name)
        release = _copy_release(docker, directory)
        _add_installer(release)
        _write_sbom(syft, release)
        _add_deployment_files(release)
        shutil.move(_pack(release), output / f"{name}.tar.gz")
        shutil.copy(release / SBOM, output / f"{name}.spdx.json")
    write_checksums(output)
    print(f"dist/{name}.tar.gz\ndist/{name}.spdx.json")


def _program(name: str) -> str:
    path = shutil.which(os.environ.get(name.upper(), name))
    if path is None:
        sys.exit(f"{name} was not found; install it, or set {name.upper()}=/path/to/{name}")
    return path


def _run(*command: str | Path, **variables: str) -> None:
    subprocess.run(command, env=os.environ | variables, check=True)


def _copy_release(docker: str, directory: Path) -> Path:
    """Copy the release's folder from the image into a new directory, and return it."""
    container = subprocess.check_output((docker, "create", IMAGE, "true"), text=True).strip()
    try:
        _run(docker, "cp", f"{container}:/opt/kvstore/releases", directory)
    finally:
        _run(docker, "rm", container)
    (release,) = directory.iterdir()
    return release


def _add_installer(release: Path) -> None:
    """Add the installer, and the files that it gives a release that it builds from a clone."""
    units = shutil.copytree(ROOT / "deploy/systemd", release / "systemd")
    (release / "extras").write_text(f"{EXTRAS}\n")
    (release.parent / "RELEASE").write_text(f"{release.name}\n")
    shutil.copy(units / "install.sh", release.parent)


def _add_deployment_files(release: Path) -> None:
    """Add ``deploy/`` beside the installed manual, whose pages link to it."""
    deploy = release / "share/doc/kvstore/deploy"
    shutil.copytree(ROOT / "deploy", deploy, ignore=shutil.ignore_patterns("systemd"))
    # The installer updates only those units that equal a release's own.
    (deploy / "systemd").symlink_to(os.path.relpath(release / "systemd", deploy))
    (release.parent / "deploy").symlink_to(deploy.relative_to(release.parent))


def _write_sbom(syft: str, release: Path) -> None:
    _run(
        *(syft, "scan", f"dir:{release}", f"--base-path={release}"),
        *("--source-name=kvstore", f"--source-version={release.name}"),
        # These catalogers list what is installed, and not what lock files mention.
        "--override-default-catalogers=image",
        "--select-catalogers=-file",
        f"--output=spdx-json={release / SBOM}",
        SYFT_CHECK_FOR_APP_UPDATE="false",
        SYFT_FILE_METADATA_SELECTION="none",
    )


def _pack(release: Path) -> Path:
    directory = release.parent
    archive = directory.with_name("archive.tar.gz")
    entries = [
        f"{directory.name}/{name}" for name in (release.name, "deploy", "RELEASE", "install.sh")
    ]
    permissions = ("--owner=0", "--group=0", "--mode=u=rwX,go=rX")
    _run("tar", "-czf", archive, *permissions, "-C", directory.parent, *entries)
    return archive


if __name__ == "__main__":
    main(sys.argv[1:])
