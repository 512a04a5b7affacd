"""Adoption, rollbacks, stages and hidden files in a folder that already has a program's files."""

import errno
import json
import os
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from kvstore.client.settings.config_feed import ConfigView
from kvstore.shared.runtime.portable import try_lock
from kvstore.tools.processes.credentials import Credentials
from kvstore.tools.programs.delivery import locks, planner
from kvstore.tools.programs.delivery.checking import checked_path
from kvstore.tools.programs.delivery.file_sets import KeyFiles
from kvstore.tools.programs.delivery.folder import File, Folder
from kvstore.tools.programs.delivery.installer import Installer
from kvstore.tools.programs.delivery.manifest import digest_of
from kvstore.tools.programs.delivery.plan import Plan
from kvstore.tools.programs.feed import DiskFull, Rejected
from kvstore.tools.programs.file_tree import FileTree

OTHER = 54321
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    before = os.umask(0o022)
    (tmp_path / "conf/d").mkdir(parents=True)
    (tmp_path / "conf/d/a").write_text("mine\n")
    yield tmp_path / "conf"
    os.umask(before)


def view_of(values: dict[str, str], revision: int = 5, **fields: Any) -> ConfigView:
    layer = {key.encode(): value.encode() for key, value in ({"main": ""} | values).items()}
    return ConfigView(revision, (layer,), **fields)


def deliver(root: Path, values: dict[str, str], prefix: bytes = b"p/", **fields: Any) -> list[str]:
    """Deliver a version as a new process does, and return the files that it reports."""
    source, view = KeyFiles(root, [prefix], []), view_of(values, **fields)
    with source.folder.claim():
        source.folder.install(source.convert(view))
        return source.folder.note_applied(view)


def permissions(path: Path) -> tuple[int, int, int]:
    status = path.stat()
    return status.st_mode & 0o7777, status.st_uid, status.st_gid


def restrict(path: Path, mode: int) -> tuple[int, int, int]:
    if os.geteuid() == 0:
        os.chown(path, 0, OTHER)
    path.chmod(mode)
    return permissions(path)


@pytest.mark.parametrize("stored", ["mine", "mine\n"])
def test_adopted_file_leaves_with_its_key_and_has_copies_elsewhere(root: Path, stored: str) -> None:
    deliver(root, {"d/a": stored})
    deliver(root, {"d/a": "changed"})
    assert deliver(root, {}) == []
    assert list((root / "d").iterdir()) == []
    assert (root / ".kvstore-of-d%2Fa.adopted").read_text() == "mine\n"
    assert (root / ".kvstore-of-d%2Fa.deleted").read_text() == "changed"


@pytest.mark.parametrize(
    "other", [{"revision": 4}, {"is_cached": True}, {"prefix": b"q/"}, {"cluster_id": 7}], ids=str
)
def test_only_a_deletion_removes_an_adopted_file(root: Path, other: dict[str, Any]) -> None:
    deliver(root, {"d/a": "mine\n"})
    deliver(root, {}, **other)
    assert (root / "d/a").read_text() == "mine\n"
    deliver(root, {"d/a": "mine\n"})
    deliver(root, {})
    assert not (root / "d/a").exists()


@pytest.mark.parametrize("name", ["d/a", "d/created"])
def test_replaced_edit_leaves_no_copy_in_an_included_folder(root: Path, name: str) -> None:
    deliver(root, {name: "mine\n"})
    (root / name).write_text("by hand")
    deliver(root, {name: "changed"})
    assert list((root / "d").glob(".*")) == []
    (copy,) = root.glob(".kvstore-of-*.edited")
    assert copy.read_text() == "by hand"
    assert permissions(copy)[0] == 0o600


def test_original_of_a_file_in_a_subfolder_is_kept_at_the_top(root: Path) -> None:
    deliver(root, {"d/a": "1"})
    assert os.listdir(root / "d") == ["a"]
    assert (root / ".kvstore-of-d%2Fa.original").read_text() == "mine\n"
    deliver(root, {})
    assert (root / "d/a").read_text() == "mine\n"


@pytest.mark.parametrize("is_other_volume", [False, True])
def test_copies_of_earlier_versions_move_to_the_top_and_replace_none(
    root: Path, monkeypatch: pytest.MonkeyPatch, is_other_volume: bool
) -> None:
    rename = FileTree.rename

    def rename_within_volume(tree: FileTree, source: str, target: str) -> None:
        if is_other_volume and os.path.dirname(source) != os.path.dirname(target):
            raise OSError(errno.EXDEV, "another volume")
        rename(tree, source, target)

    deliver(root, {"d/a": "1"})
    former = {".a.kvstore-original": "later", ".gone.kvstore-edited": "edit"}
    others = {".x.kvstore-original": "", ".x.kvstore-files": "{}"}  # of a `run --file d/x`
    for name, content in (former | others).items():
        (root / "d" / name).write_text(content)
    monkeypatch.setattr(FileTree, "rename", rename_within_volume)
    deliver(root, {})
    assert set(os.listdir(root / "d")) == {"a", *others}
    assert (root / "d/a").read_text() == "later"
    assert {each.read_text() for each in root.glob(".kvstore-of-*")} == {"mine\n", "edit"}


def upgrade(path: Path, kind: str) -> None:
    """Replace a file as a package manager does."""
    path.unlink()
    if kind == "script":
        path.write_text("upgraded")
        path.chmod(0o755)
    elif kind == "link":
        path.symlink_to("/usr/share/package/a")
    else:
        path.mkdir()


@pytest.mark.parametrize("kind", ["script", "link", "folder"])
def test_package_upgrade_rejects_only_a_changed_key(
    root: Path, capsys: pytest.CaptureFixture[str], kind: str
) -> None:
    deliver(root, {"d/a": "mine\n"})
    upgrade(root / "d/a", kind)
    before = (root / "d/a").lstat()
    source = KeyFiles(root, [b"p/"], [])
    for other in "12":
        files = source.convert(view_of({"d/a": "mine\n", "other": other}))
        with checked_path(source.folder, files, is_in_place=False):
            source.folder.rehearse(files)
        source.folder.install(files)
    assert capsys.readouterr().err.count("d/a no longer matches its key, but stays") == 1
    assert (root / "other").read_text() == "2"
    deliver(root, {}, rollout="1")
    deliver(root, {"d/a": "mine\n"})
    with pytest.raises(Rejected, match=r"is executable|leads out of|not a regular file"):
        deliver(root, {"d/a": "changed"})
    deliver(root, {})
    after = (root / "d/a").lstat()
    assert (after.st_ino, after.st_mtime_ns) == (before.st_ino, before.st_mtime_ns)


def test_storing_an_upgraded_script_can_be_rolled_back(root: Path) -> None:
    deliver(root, {"d/a": "mine\n"})
    upgrade(root / "d/a", "script")
    deliver(root, {"d/a": "upgraded"}, rollout="1")
    deliver(root, {"d/a": "mine\n"})
    assert (root / "d/a").read_text() == "upgraded"


def test_rehearsal_changes_nothing_and_finds_a_full_disk(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def contents() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}

    def fail(_: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    deliver(root, {"d/a": "1", "old": "1"})
    before, source = contents(), KeyFiles(root, [b"p/"], [])
    files = source.convert(view_of({"d/a": "2", "new/b": "2"}))
    source.folder.rehearse(files)
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(DiskFull, match="No space left"):
        source.folder.rehearse(files)
    assert contents() == before


@pytest.mark.parametrize("has_other_instance", [False, True])
def test_locked_folder_is_awaited_only_for_another_instance_and_only_once(
    root: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    has_other_instance: bool,
) -> None:
    waits: list[float] = []
    with ExitStack() as stack:
        if has_other_instance:
            stack.enter_context(Folder(root).claim())
        descriptor = os.open(root, os.O_RDONLY)
        stack.callback(os.close, descriptor)
        assert try_lock(descriptor)
        monkeypatch.setattr(locks, "_lock_within", lambda _, seconds: waits.append(seconds))
        deliver(root, {"d/a": "1"})
    assert (root / "d/a").read_text() == "1"
    assert waits.count(locks.WAIT_SECONDS) == has_other_instance
    assert capsys.readouterr().err.count("waiting up to 10s") == has_other_instance


def test_values_from_before_the_key_restore_the_adopted_bytes(root: Path) -> None:
    deliver(root, {"d/a": "mine"})
    deliver(root, {"d/a": "bad"}, revision=6)
    deliver(root, {}, revision=4, is_cached=True)
    assert (root / "d/a").read_text() == "mine\n"


@pytest.mark.parametrize("is_committed", [True, False])
def test_candidate_adopts_a_file_only_at_its_commit(root: Path, is_committed: bool) -> None:
    source = KeyFiles(root, [b"p/"], [])
    source.folder.install(source.convert(view_of({"d/a": "mine"}, rollout="1")))
    source.folder.note_applied(view_of({"d/a": "mine"}, rollout="" if is_committed else "1"))
    assert deliver(root, {}) == []
    assert os.listdir(root / "d") == ([] if is_committed else ["a"])


def test_files_that_stay_are_reported_until_they_are_removed(root: Path) -> None:
    (root / "target").write_text("1")
    (root / "link").symlink_to("target")
    deliver(root, {"d/a": "other", "link": "1", "edited": "1", "plain": "1"})
    (root / "edited").write_text("by hand")
    assert deliver(root, {}) == ["d/a", "link", "edited"]
    assert (root / "link").read_text() == "1"
    (root / "edited").unlink()
    assert deliver(root, {}) == ["d/a", "link"]


@pytest.mark.parametrize(("value", "mode"), [("mine\n", 0o750), ("other", 0o640)])
def test_removed_file_is_executable_again_only_with_its_content(
    root: Path, value: str, mode: int
) -> None:
    _, *owner = restrict(root / "d/a", 0o750)
    deliver(root, {"d/a": "mine\n"})
    deliver(root, {"d/renamed": "mine\n"}, rollout="1")
    deliver(root, {"d/a": value})
    assert permissions(root / "d/a") == (mode, *owner)


def test_rollback_restores_a_removed_folder(root: Path) -> None:
    deliver(root, {"new/a": "1"})
    before = restrict(root / "new", 0o710)
    deliver(root, {}, rollout="1")
    assert not (root / "new").exists()
    deliver(root, {"new/a": "1"})
    assert permissions(root / "new") == before


def test_replacement_keeps_an_access_control_list(root: Path) -> None:
    entries = [(1, 6, -1), (2, 4, OTHER), (4, 0, -1), (0x10, 4, -1), (0x20, 0, -1)]
    acl = b"\2\0\0\0" + b"".join(struct.pack("<HHi", *each) for each in entries)
    try:
        os.setxattr(root / "d/a", "system.posix_acl_access", acl)
    except OSError, AttributeError:
        pytest.skip("this file system has no ACLs")
    deliver(root, {"d/a": "1"})
    assert os.getxattr(root / "d/a", "system.posix_acl_access") == acl
    folder = Folder(root)
    folder.install({"d/a": File(b"1", is_secret=True)})
    for uid, unreadable in ((OTHER, []), (OTHER + 1, ["d/a"])):
        access = folder.access_of(Credentials(uid, uid, frozenset({uid})))
        assert access is not None
        assert [each.path for each in access.unreadable] == unreadable


def test_records_of_removed_files_are_limited(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(planner, "REMOVED_MAX", 2)
    for name in "wxyz":
        deliver(root, {name: ""})
    assert list(json.loads((root / ".kvstore-files").read_text())["removed"]) == ["x", "y"]


def test_failed_check_keeps_a_mode_that_the_user_has_set(root: Path) -> None:
    deliver(root, {})
    before = restrict(root / "main", 0o664)
    with (
        pytest.raises(Rejected),
        checked_path(Folder(root), {"main": File(b"2")}, is_in_place=True),
    ):
        raise Rejected("invalid")
    assert permissions(root / "main") == before


def test_stage_has_the_permissions_of_the_result(root: Path) -> None:
    (root / "includes").write_text(f"{root}/d/a")
    for name, mode in {"": 0o751, "d": 0o750, "d/a": 0o640, "includes": 0o600}.items():
        restrict(root / name, mode)
    files = {"d/a": File(b"1"), "new/b": File(b"1"), "secret": File(b"1", is_secret=True)}
    names = ["", "d", "new", "includes", *files]
    with checked_path(Folder(root), files, is_in_place=False) as stage:
        staged = {name: permissions(stage / name) for name in names}
    Folder(root).install(files)
    assert staged == {name: permissions(root / name) for name in names}


@pytest.mark.parametrize(("mode", "warnings"), [(0o644, 1), (0o640, 0)])
def test_readable_private_key_is_named_once(
    root: Path, capsys: pytest.CaptureFixture[str], mode: int, warnings: int
) -> None:
    before = restrict(root / "d/a", mode)
    for letter in "AB":
        deliver(root, {"d/a": f"-----BEGIN PRIVATE KEY-----\n{letter * 64}"})
    assert capsys.readouterr().err.count("all users can read") == warnings
    assert permissions(root / "d/a") == before


def test_running_instances_keep_each_others_files(
    root: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second = KeyFiles(root, [b"p/"], []), KeyFiles(root, [b"q/"], [])
    with first.folder.claim(), second.folder.claim():
        for source, name in ((first, "p1"), (second, "q1"), (first, "p2")):
            source.folder.install(source.convert(view_of({name: ""})))
    assert "another 'kvstore run' also writes" in capsys.readouterr().err
    assert {each.name for each in root.glob("[pq]?")} == {"p2", "q1"}
    deliver(root, {"p2": ""})
    assert not (root / "q1").exists()


def test_temporary_files_of_live_processes_stay(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, recent = root / ".kvstore-0123456789ab", root / ".kvstore-0123456789ab.conf"
    old.touch()
    recent.touch()
    os.utime(old, (0, 0))
    rename = os.replace

    def install_concurrently(*arguments: Any, **options: Any) -> None:
        monkeypatch.setattr(os, "replace", rename)
        deliver(root, {}, b"q/")
        Folder(root / "d").install({"c": File(b"")})
        rename(*arguments, **options)

    deliver(root, {"d/b": "1"})
    monkeypatch.setattr(locks, "WAIT_SECONDS", 0)
    monkeypatch.setattr(os, "replace", install_concurrently)
    deliver(root, {"d/b": "2"})
    assert (root / "d/b").read_text() == "2"
    assert recent.exists()
    assert not old.exists()


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--separate-git-dir=../repository"]])
def test_git_stages_no_hidden_file(root: Path, options: list[str]) -> None:
    def git(*arguments: str) -> str:
        return subprocess.check_output(["git", *arguments], cwd=root, text=True)

    git("init", "-q", *options)
    (root / ".gitignore").write_text(".env\n")
    (root / ".env").write_text("PASSWORD=1")
    Folder(root, ".env").install({".env": File(b"PASSWORD=2")})
    deliver(root, {"d/a": "mine"})
    git("add", "-A")
    assert git("ls-files").split() == [".gitignore", "d/a", "main"]
    assert (root / ".gitignore").read_text() == ".env\n"


def write_manifest_as_other(root: Path, name: str = ".kvstore-files", **fields: object) -> None:
    (root / name).write_text(json.dumps(fields))
    for path in (root, root / name):
        os.chown(path, OTHER, OTHER)


def entry(content: bytes, open_mode: int = 0o644) -> dict[str, object]:
    return {
        "digests": [digest_of(content)],
        "modes": [0o600],
        "open_mode": open_mode,
        "is_written": True,
    }


@needs_root
def test_another_users_manifest_opens_no_file(root: Path) -> None:
    (root / "private").touch(0o600)
    removed = {"entry": entry(b"1", 0o4777), "permissions": {"mode": 0o4777, "uid": 0, "gid": 0}}
    write_manifest_as_other(root, files={"private": entry(b"", 0o666)}, removed={"new": removed})
    deliver(root, {"private": "1", "new": "1"})
    assert permissions(root / "private") == (0o600, 0, 0)
    assert permissions(root / "new") == (0o644, 0, 0)
    assert (root / ".kvstore-files").stat().st_uid == 0, "it has the hash of the private file"


@needs_root
@pytest.mark.parametrize("name", ["d/a", "../conf/d/a", "link/a"])
def test_another_users_manifest_deletes_nothing_beyond_their_reach(root: Path, name: str) -> None:
    (root / "link").symlink_to("d")
    write_manifest_as_other(root, files={name: entry(b"mine\n")})
    deliver(root, {})
    assert (root / "d/a").exists()


@needs_root
def test_private_file_in_place_of_an_original_stays_private(root: Path) -> None:
    os.chown(root, OTHER, OTHER)
    deliver(root, {"b": "1"})
    (root / ".b.kvstore-original").touch(0o600)
    deliver(root, {})
    assert permissions(root / "b") == (0o600, 0, 0)


def test_links_in_place_of_hidden_files_are_not_followed(root: Path) -> None:
    for name in (
        ".kvstore-files",
        ".kvstore-lock",
        "d/.a.kvstore-original",
        ".kvstore-of-d%2Fa.original",
    ):
        (root / name).symlink_to(root.parent / "outside")
    deliver(root, {"d/a": "1"})
    assert list(root.parent.iterdir()) == [root]


def test_link_that_appears_after_the_plan_is_not_followed(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    perform = Installer.perform

    def switch_first(installer: Installer, plan: Plan) -> None:
        (root / "d").rename(root.parent / "outside")
        (root / "d").symlink_to("../outside")
        perform(installer, plan)

    monkeypatch.setattr(Installer, "perform", switch_first)
    with pytest.raises(Rejected):
        deliver(root, {"d/a": "1"})
    assert [each.read_text() for each in (root.parent / "outside").iterdir()] == ["mine\n"]
