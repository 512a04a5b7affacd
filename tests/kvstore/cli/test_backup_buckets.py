"""Backup and restore with a bucket whose policy is limited to one prefix."""

import errno
from pathlib import Path
from typing import Any
from unittest import mock

import fsspec.core
import pytest
from fsspec.implementations.memory import MemoryFileSystem

from kvstore.types import RangeResponse, ResponseHeader
from tests.support.backups import SENT

URL = "s3://backups/kvstore"


class Bucket:
    """The calls of s3fs that the documented policy allows; any other call fails."""

    def __init__(self) -> None:
        self.allowed = {"List", "Get", "Put", "Delete"}
        self.objects = MemoryFileSystem()
        self.options: dict[str, object] = {}

    def connect(self, url: str, **options: object) -> tuple[Bucket, str]:
        self.options = options
        return self, url.partition("://")[2]

    def _authorize(self, action: str, path: str) -> None:
        if path.partition("/")[0] != "backups":
            raise FileNotFoundError(path)
        if action not in self.allowed or not path.startswith("backups/kvstore"):
            raise PermissionError("Access Denied")

    def unstrip_protocol(self, path: str) -> str:
        return f"s3://{path}"

    def invalidate_cache(self) -> None:
        self.objects.invalidate_cache()

    def ls(self, path: str, *, detail: bool) -> Any:
        self._authorize("List", path)
        return self.objects.ls(path, detail=detail)

    def info(self, path: str) -> Any:
        self._authorize("Get", path)
        return self.objects.info(path)

    def size(self, path: str) -> Any:
        return self.info(path)["size"]

    def open(self, path: str, mode: str) -> Any:
        self._authorize("Get" if mode == "rb" else "Put", path)
        return self.objects.open(path, mode)

    def cp_file(self, source: str, target: str) -> None:
        self._authorize("Get", source)
        self._authorize("Put", target)
        self.objects.cp_file(source, target)

    def rm_file(self, path: str) -> None:
        self._authorize("Delete", path)
        self.objects.rm_file(path)

    def urls(self) -> list[str]:
        return [f"s3:/{path}" for path in self.objects.find("/")]


@pytest.fixture(autouse=True)
def bucket(fake, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Bucket:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(fake, "save_snapshot", lambda self, write: write(SENT), raising=False)
    fake.responses["get"] = RangeResponse(ResponseHeader(0xAB, 1, 3, 1))
    monkeypatch.setattr(MemoryFileSystem, "store", {})
    monkeypatch.setattr(MemoryFileSystem, "pseudo_dirs", [""])
    bucket = Bucket()
    monkeypatch.setattr(fsspec.core, "url_to_fs", bucket.connect)
    return bucket


def test_backup_is_checked_and_restored_by_url_with_read_permission_only(run, bucket: Bucket):
    assert run("backup", f"--to={URL}")[0] == 0
    (url,) = bucket.urls()
    bucket.allowed = {"Get"}
    code, out, _ = run("snapshot", "status", url)
    assert (code, out.split(b", ")[1:3]) == (0, [b"3", b"2"])
    for flags in (["--data-dir=plain"], ["--data-dir=bounded", "--revision=3"]):
        code, out, _ = run("snapshot", "restore", url, *flags)
        assert code == 0
        assert out.decode().startswith(f"Restored {url}, revision 1000000003 with 2 keys")
    assert run("export", "", "out", f"--from-backup={url}")[1].startswith(b"2 keys at revision 3")
    assert f"{url}x: cannot read: no such file" in run("snapshot", "status", f"{url}x")[2]
    assert f"{URL} is a directory" in run("snapshot", "status", URL)[2]


@pytest.mark.parametrize("flags", [[], ["--dry-run"]])
def test_missing_bucket_is_an_error(run, fake, bucket: Bucket, flags: list[str]):
    fake.responses["hash_kv"] = None
    code, _, err = run("backup", "--to=s3://bakcups/kvstore", *flags)
    assert (code, bucket.urls()) == (1, [])
    assert "bucket 'bakcups' does not exist" in err


@pytest.mark.parametrize(
    ("denied", "permission"), [("List", "ListBucket"), ("Put", "PutObject"), ("Get", "GetObject")]
)
def test_error_names_the_missing_permission(run, bucket: Bucket, denied: str, permission: str):
    bucket.allowed.remove(denied)
    code, _, err = run("backup", f"--to={URL}")
    assert (code, bucket.urls()) == (1, [])
    assert err.endswith(f"their policy allows s3:{permission}\n")


@pytest.mark.parametrize("method", ["open", "cp_file"])
@pytest.mark.parametrize("number", [errno.ENOSYS, errno.EIO])
def test_only_a_missing_feature_points_to_the_requirements(
    run, bucket: Bucket, method: str, number: int
):
    with mock.patch.object(bucket, method, side_effect=OSError(number, "the store's text")):
        code, _, err = run("backup", f"--to={URL}")
    assert code == 1
    assert "cannot write: the store's text" in err
    assert ("backups.md#s3-compatible-stores" in err) == (number == errno.ENOSYS)


@pytest.mark.parametrize(
    ("scheme", "options"),
    [("s3", {"fixed_upload_size": True}), ("s3a", {"fixed_upload_size": True}), ("sftp", {})],
)
def test_only_s3fs_is_asked_for_equal_parts(run, bucket: Bucket, scheme: str, options):
    assert run("backup", f"--to={scheme}://backups/kvstore")[0] == 0
    assert bucket.options == options


def test_backups_succeed_without_delete_permission(run, bucket: Bucket):
    bucket.allowed.remove("Delete")
    for _ in range(2):
        code, _, err = run("backup", f"--to={URL}")
        assert code == 0
        assert "s3:DeleteObject" in err
    assert any(url.endswith("-r3.backup") for url in bucket.urls())


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (["backup", "--to=s3:/backups"], "did you mean s3://backups?"),
        (["backup", "--to=s3//backups"], "did you mean s3://backups?"),
        (["backup", "--to=s3:backups"], "did you mean s3://backups?"),
        (["backup", "--to=s3://"], "names no bucket"),
        (["snapshot", "save", f"{URL}/a"], "must be a local path"),
        (["import", f"{URL}/a"], "must be a local path"),
    ],
)
def test_url_is_never_used_as_a_local_path(run, tmp_path: Path, command: list[str], message: str):
    code, _, err = run(*command)
    assert (code, list(tmp_path.iterdir())) == (2, [])
    assert message in err
