"""The vendored editor is exactly what its pinned sources build."""

import shutil
import subprocess
from pathlib import Path

import pytest

from kvstore.member.console.static_files import DIRECTORY

SOURCE = Path(__file__).parents[4] / "release/editor"


@pytest.mark.skipif(
    shutil.which("node") is None or not (SOURCE / "node_modules").exists(),
    reason="needs Node.js, and `npm ci` in release/editor",
)
def test_bundle_and_licenses_are_reproducible(tmp_path: Path) -> None:
    subprocess.run(["node", SOURCE / "build.js", tmp_path], check=True)
    vendored = {
        each.name: each.read_bytes() for each in (DIRECTORY / "vendor/codemirror").iterdir()
    }
    assert {each.name: each.read_bytes() for each in tmp_path.iterdir()} == vendored
