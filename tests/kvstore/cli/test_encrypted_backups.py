"""``kvstore backup --encrypt-to``, and the commands that read its files."""

import errno
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization as forms
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from kvstore.errors import Code, KvError
from kvstore.types import RangeResponse, ResponseHeader
from tests.support.backups import SENT
from wal.interfaces import OsFile

pyrage = pytest.importorskip("pyrage")


@pytest.fixture(autouse=True)
def cluster(fake, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(fake, "save_snapshot", lambda self, write: write(SENT), raising=False)
    fake.responses["get"] = RangeResponse(ResponseHeader(0xAB, 1, 3, 1))
    return fake


def age_key(path: Path) -> str:
    """Write a private key, and return its public key."""
    identity = pyrage.x25519.Identity.generate()
    path.write_text(f"# a comment\n{identity}\n")
    return str(identity.to_public())


def ssh_key(path: Path) -> str:
    key = Ed25519PrivateKey.generate()
    private = forms.PrivateFormat.OpenSSH
    path.write_bytes(key.private_bytes(forms.Encoding.PEM, private, forms.NoEncryption()))
    public = key.public_key().public_bytes(forms.Encoding.OpenSSH, forms.PublicFormat.OpenSSH)
    return f"{public.decode()} me@host"


@pytest.fixture
def encrypted(run, tmp_path: Path) -> Path:
    """Return a backup that the keys ``age`` and ``ssh`` can decrypt."""
    keys = age_key(tmp_path / "age"), ssh_key(tmp_path / "ssh")
    kept = tmp_path / "kept"
    kept.mkdir()
    (kept / "kvstore-20200101T000000Z-00000000000000ab-r3.backup.age").touch()
    code, _, err = run("backup", f"--to={kept}", "--keep=1", *(f"--encrypt-to={k}" for k in keys))
    assert code == 0, err
    [file] = kept.iterdir()
    assert file.name.endswith("-r3.backup.age")
    assert b"KSNP" not in file.read_bytes()
    return file


@pytest.mark.parametrize("key", ["age", "ssh"])
def test_each_recipient_can_verify_and_restore(run, encrypted: Path, tmp_path: Path, key: str):
    (tmp_path / "plain").write_bytes(SENT)
    identity = f"--identity={tmp_path / key}"
    expected = run("snapshot", "status", str(tmp_path / "plain"))
    assert run("snapshot", "status", str(encrypted), identity) == expected
    code, out, err = run(
        "snapshot", "restore", str(encrypted), identity, f"--data-dir={tmp_path / 'new'}"
    )
    assert code == 0, err
    assert b"revision 1000000003 with 2 keys" in out
    assert run("export", "", str(tmp_path / "out"), f"--from-backup={encrypted}", identity)[0] == 0
    assert (tmp_path / "out" / "l").read_text() == "v"


@pytest.mark.skipif(not shutil.which("age"), reason="age is not installed")
def test_files_are_compatible_with_the_age_tool(run, encrypted: Path, tmp_path: Path):
    key, theirs = str(tmp_path / "age"), str(tmp_path / "theirs")
    assert subprocess.check_output(["age", "-d", "-i", key, str(encrypted)]) == SENT
    subprocess.run(["age", "-e", "-i", key, "-o", theirs], input=SENT, check=True)
    assert b", 3, 2, " in run("snapshot", "status", theirs, f"--identity={key}")[1]


def test_missing_or_wrong_identity_is_explained(run, encrypted: Path, tmp_path: Path):
    age_key(tmp_path / "other")
    (tmp_path / "empty").touch()
    for flags, message in (
        ((), "is encrypted; pass its private key with --identity FILE"),
        ((f"--identity={tmp_path / 'other'}",), "no matching key; pass the private key"),
        ((f"--identity={tmp_path / 'empty'}",), "holds no usable private key"),
        ((f"--identity={tmp_path / 'missing'}",), "No such file"),
        ((f"--identity={encrypted}",), "expected an unencrypted private key"),
        (("--identity=AGE-SECRET-KEY-1HIDDEN",), "not the private key itself"),
    ):
        code, _, err = run("snapshot", "status", str(encrypted), *flags)
        assert code
        assert message in err
        assert "HIDDEN" not in err


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_identity_saved_on_windows_is_read(run, encrypted: Path, tmp_path: Path, encoding: str):
    for key in (tmp_path / "age", tmp_path / "ssh"):
        key.write_text(key.read_text(), encoding=encoding, newline="\r\n")
        assert b", 3, 2, " in run("snapshot", "status", str(encrypted), f"--identity={key}")[1]


def test_every_line_of_an_argument_is_a_recipient(run, tmp_path: Path):
    a, b, c = (tmp_path / name for name in "abc")
    lines = f"{ssh_key(a)}\r\n{ssh_key(b)}\n\n# a comment\n{age_key(c)}"
    assert run("backup", f"--to={tmp_path / 'kept'}", f"--encrypt-to={lines}")[0] == 0
    [file] = (tmp_path / "kept").iterdir()
    for key in (a, b, c):
        assert b", 3, 2, " in run("snapshot", "status", str(file), f"--identity={key}")[1]


def test_armored_file_is_not_reported_as_corrupt(run, tmp_path: Path):
    (tmp_path / "armored").write_text("-----BEGIN AGE ENCRYPTED FILE-----\nYWdl\n")
    assert "decrypt it with 'age" in run("snapshot", "status", str(tmp_path / "armored"))[2]


def test_corrupt_file_restores_nothing(run, encrypted: Path, tmp_path: Path):
    whole, flags = encrypted.read_bytes(), (f"--identity={tmp_path / 'age'}",)
    for content in (whole[:-1], whole[:30], whole + b"x", whole[:-1] + bytes([whole[-1] ^ 1])):
        encrypted.write_bytes(content)
        code, _, err = run(
            "snapshot", "restore", str(encrypted), *flags, f"--data-dir={tmp_path / 'new'}"
        )
        assert code == 1
        assert f"cannot decrypt {encrypted}: the file is truncated or corrupt" in err
        assert not (tmp_path / "new").exists()


@pytest.mark.parametrize(
    "recipient", ["", "# none", "age1nope", "ssh-rsa x", "AGE-SECRET-KEY-1HIDDEN"]
)
def test_invalid_recipient_is_a_usage_error(run, tmp_path: Path, recipient: str):
    code, _, err = run("backup", f"--to={tmp_path}", f"--encrypt-to={recipient}")
    assert code == 2
    assert "public key" in err
    assert "HIDDEN" not in err


def _interrupted(self: object, write: Any) -> None:
    write(SENT[:50])
    raise KvError(Code.DATA_LOSS, "the stream broke")


def _full(*_: object) -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


@pytest.mark.parametrize(
    ("method", "replacement", "message"),
    [
        ("save_snapshot", _interrupted, "the stream broke"),
        ("save_snapshot", lambda _, write: write(SENT[:60] + bytes(1 << 21)), "checksum"),
        ("write", _full, "No space left on device"),
        ("read", lambda _, length, offset: b"" if offset else b"age-encryption.org/", "differs"),
    ],
)
def test_failure_leaves_no_file(
    run, cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method, replacement, message
):
    monkeypatch.setattr(cluster if method == "save_snapshot" else OsFile, method, replacement)
    kept = tmp_path / "kept"
    code, _, err = run("backup", f"--to={kept}", f"--encrypt-to={age_key(tmp_path / 'key')}")
    assert code
    assert message in err
    assert list(kept.iterdir()) == []


def test_full_volume_keeps_old_backups_and_advises_deleting_them(
    run, cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    kept = tmp_path / "kept"
    assert run("backup", f"--to={kept}")[0] == 0
    (newest,) = kept.iterdir()
    older = newest.rename(kept / f"kvstore-2000{newest.name.removeprefix('kvstore-')[4:]}")
    command = ["backup", f"--to={kept}", "--keep=1"]
    with monkeypatch.context() as patch:
        patch.setattr(OsFile, "write", _full)
        code, _, err = run(*command)
    assert (code, list(kept.iterdir())) == (1, [older])
    assert "deleting the oldest backups" in err
    assert "only after a backup succeeds" in err
    assert run(*command)[0] == 0
    assert not older.exists()
