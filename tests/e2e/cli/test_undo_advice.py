"""Commands that keep running print an undo, which works as printed."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from kvstore.client import Store, connect
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

KVSTORE = (sys.executable, "-m", "kvstore")


def run_and_undo(arguments: list[str], default_url: str, is_done: Callable[[], object]) -> None:
    """Run a command until its work is done, and paste its undo into the same environment."""
    environ = os.environ | {"KVSTORE_ENDPOINTS": default_url}
    with subprocess.Popen(
        [*KVSTORE, *arguments], env=environ, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            wait_for("the keys are written", is_done, 60)
        finally:
            process.kill()
        errors = process.communicate()[1]
    (undo,) = re.findall(r"to undo this whole run.*: kvstore (.*)", errors)
    subprocess.run([*KVSTORE, *shlex.split(undo)], env=environ, check=True, timeout=60)


def values(db: Store) -> dict[str, str]:
    return {item.key: item.text for item in db.items("")}


def test_undo_of_a_copy_changes_only_the_destination(new_cluster: ClusterMaker) -> None:
    source_url, url = (new_cluster(size=1).urls[0] for _ in range(2))
    mirror = ["make-mirror", "--prefix=app/", url]
    cases = [
        (["import", f"--from={source_url}", f"--endpoints={url}"], {}),
        (mirror, {"other": "kept"}),
        (mirror, {"other": "kept", "app/a": "before"}),
    ]
    with connect(source_url) as source, connect(url) as destination:
        source.put("app/a", "1")
        source.put("app/b", "2")
        for arguments, before in cases:
            for key, value in before.items():
                destination.put(key, value)
            run_and_undo(arguments, source_url, lambda: destination.get("app/b"))
            assert values(source) == {"app/a": "1", "app/b": "2"}
            assert values(destination) == before


def test_undo_of_a_watched_folder_covers_every_revision(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    url, folder = new_cluster(size=1).urls[0], tmp_path / "config"
    folder.mkdir()
    (folder / ".kvstore.yaml").write_text("prefix: app/\n")
    for name in "ab":
        (folder / name).write_text("x" * 900_000)
    with connect(url) as db:
        db.put("app/a", "before")
        arguments = ["apply", "--watch", "--uncommitted", "--every=1s", str(folder)]
        run_and_undo(arguments, url, lambda: db.get("app/b"))
        assert values(db) == {"app/a": "before"}
