"""``make release``: builds everything that a user installs into ``dist/``, with checksums."""

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from release.__main__ import main as build_distributions
from release.build import ROOT
from release.versions import built_versions, package_version, require_version, tree_versions

CHECKSUMS: Final = "SHA256SUMS"
LOCK_FILE: Final = "requirements.lock"


def main(tag: str) -> None:
    """Build and check a release. ``tag`` is its Git tag, such as ``v1.2.3``, or empty."""
    version = package_version(ROOT)
    require_version(version, tree_versions(ROOT))
    if tag and tag != f"v{version}":
        sys.exit(f"the tag is {tag}, but kvstore/version.py has {version}; tag it v{version}")
    helm = shutil.which(os.environ.get("HELM", "helm"))
    if helm is None:
        sys.exit("helm was not found; install it, or set HELM=/path/to/helm")
    build_distributions()
    output = ROOT / "dist"
    chart = _package_chart(helm, output)
    require_version(version, (each for path in output.iterdir() for each in built_versions(path)))
    # Without the lock file, the same wheel installs other dependencies every month.
    shutil.copy(ROOT / LOCK_FILE, output)
    write_checksums(output)
    print(f"dist/{chart.name}\ndist/{LOCK_FILE}\ndist/{CHECKSUMS}")


def _package_chart(helm: str, output: Path) -> Path:
    """Package the chart, and check that the package renders."""
    package = (helm, "package", ROOT / "deploy" / "helm", "--destination", output)
    subprocess.run(package, stdout=subprocess.DEVNULL, check=True)
    (chart,) = output.glob("*.tgz")
    render = (helm, "template", "kvstore", chart, "--set=auth.rbac.create=false")
    subprocess.run(render, stdout=subprocess.DEVNULL, check=True)
    return chart


def write_checksums(directory: Path) -> None:
    """Write the checksums of a directory's files in the format of ``sha256sum --check``."""
    lines = [
        f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n"
        for path in sorted(directory.iterdir())
        if path.name != CHECKSUMS
    ]
    (directory / CHECKSUMS).write_text("".join(lines), encoding="utf-8")


if __name__ == "__main__":
    main("".join(sys.argv[1:]))
