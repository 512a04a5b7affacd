"""An encrypted cluster from ``kvstore init``, following the encryption guide."""

import base64
import contextlib
import secrets
from pathlib import Path

import pytest
import yaml

from kvstore import connect
from tests.e2e.commands import kvstore
from tests.e2e.init_site import NAMES, Site, repeating
from tests.e2e.processes import READY_SECONDS, stores, wait_for

pytestmark = pytest.mark.long
MARKER = "must-not-reach-the-disk"


def rotate_under_load(site: Site) -> None:
    def write_and_read() -> None:
        db.put(MARKER, MARKER)
        assert getattr(db.get(MARKER), "text", None) == MARKER

    with connect(config=site.admin) as db, repeating(write_and_read):
        for name in NAMES:
            file, key = site.directory / name / "encryption.key", secrets.token_bytes(32)
            file.write_bytes(base64.b64encode(key) + b"\n" + file.read_bytes())
            site.members[name].stop()
            site.start(name)
            db.put(f"after/{name}", MARKER)
            file.write_bytes(base64.b64encode(key))
            site.members[name].wait_output("all log segments and snapshots are encrypted")
    wait_for("doctor", lambda: site.doctor().count("(key ") == 3, READY_SECONDS)


def replace_and_copy_the_key_late(site: Site) -> None:
    """n3's successor joins with the old key, and then gets the new folder's key file."""
    file = site.directory / "n3/encryption.key"
    old = file.read_bytes()
    site.members["n3"].stop()
    address = f"n3=127.0.0.1:{site.ports['n3']}:{peer_port(site, 'n3')}"
    replace = "init", "member", str(site.directory), address, "--replace=n3", "--wait=0s"
    wait_for("a learner", lambda: b"stays valid" in kvstore(*replace).stderr, READY_SECONDS)
    for keys in (old, file.read_bytes()):
        file.write_bytes(keys)
        site.start("n3")
        site.members["n3"].stop()


def peer_port(site: Site, name: str) -> str:
    settings = yaml.safe_load((site.directory / name / "kvstore.yaml").read_text())
    return settings["listen-peer-urls"].rpartition(":")[2]


def test_encrypted_cluster_is_rotated_backed_up_and_recovered(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path / "prod", stack, "--encrypt")
        site.start(*NAMES)
        site.run("put", MARKER, MARKER)
        rotate_under_load(site)
        backup = str(tmp_path / "backup")
        site.run("snapshot", "save", backup)
        assert MARKER.encode() not in Path(backup).read_bytes()
        site.run("put", "later", MARKER)
        for name in NAMES:
            assert MARKER in site.run("get", "later", f"--endpoints=127.0.0.1:{site.ports[name]}")
        for member in site.members.values():
            member.kill()
        old = [site.directory / name / "data" for name in NAMES]
        assert not any(stores(directory, MARKER) for directory in old)
        key_files = [str(site.directory / name / "encryption.key") for name in NAMES]

        restored = tmp_path / "restored"
        restore = "snapshot", "restore", backup, f"--log={old[0]}", f"--data-dir={restored}"
        identity = f"--identity={site.directory / 'backup.key'}"
        assert b"--decryption-key-file" in kvstore(*restore, identity).stderr
        done = kvstore(*restore, f"--decryption-key-file={key_files[0]}")
        assert b"would not be encrypted" in done.stderr
        assert "with 5 keys" in site.run(*restore, f"--encryption-key-file={key_files[0]}")
        assert not stores(restored, MARKER)

        moved = Site(tmp_path / "moved", stack, f"--from={site.directory}")
        keys = [f"--decryption-key-file={path}" for path in key_files]
        for name in NAMES:
            option = f"--config-file={moved.directory / name / 'kvstore.yaml'}"
            recover = "recover", *map(str, old), "--yes", option
            done = kvstore(*recover, *keys[1:])
            assert (done.returncode, b"which is missing" in done.stderr) == (1, True)
            moved.run(*recover, *keys)
            assert not stores(moved.directory / name / "data", MARKER)
        moved.start(*NAMES)
        assert moved.run("get", "later") == f"later\n{MARKER}\n"
        replace_and_copy_the_key_late(moved)
