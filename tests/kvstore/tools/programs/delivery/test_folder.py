"""A folder has exactly one version's files, and nothing of the user's is lost."""

import contextlib
import errno
import itertools
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore import atomic_file
from kvstore.client.settings.config_feed import ConfigView
from kvstore.tools.programs.access_monitor import AccessMonitor
from kvstore.tools.programs.check_command import CheckCommand
from kvstore.tools.programs.delivery.checking import checked_path
from kvstore.tools.programs.delivery.file_sets import FILES_MAX, KeyFiles
from kvstore.tools.programs.delivery.folder import File, Folder
from kvstore.tools.programs.feed import Rejected


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    before = os.umask(0o027)
    (tmp_path / "my conf").mkdir()
    yield tmp_path / "my conf"
    os.umask(before)


def deliver(root: Path, values: dict[str, str], check: str = "") -> None:
    """Deliver a version as a new process does."""
    source = KeyFiles(root, [b"p/"], [str(root / "state/cache")])
    layer = {os.fsencode(key): value.encode() for key, value in values.items()}
    files = source.convert(ConfigView(1, (layer,)))
    if check:
        command = CheckCommand(check, 60, "")
        with checked_path(source.folder, files, is_in_place=command.is_in_place) as path:
            command.run(path)
    source.folder.install(files)


def visible(root: Path) -> dict[str, str]:
    paths = [each for each in root.rglob("*") if each.is_file() and ".kvstore-" not in each.name]
    return {str(each.relative_to(root)): each.read_text() for each in paths}


VERSIONS = st.dictionaries(
    st.sampled_from(["a", "a/b", "a/b/c", ".env", "mine", "d/e"]),
    st.sampled_from("12"),
    min_size=1,
    max_size=3,
)


@settings(max_examples=30)
@given(st.lists(st.tuples(VERSIONS, st.sampled_from(["", "false", "false {}"])), max_size=5))
def test_folder_has_the_last_accepted_version_over_the_users_files(
    steps: list[tuple[dict[str, str], str]],
) -> None:
    with tempfile.TemporaryDirectory() as name:
        root, accepted = Path(name), {}
        (root / "mine").write_text("original")
        for values, check in steps:
            is_nested = any(each.startswith(f"{key}/") for key in values for each in values)
            with pytest.raises(Rejected) if check or is_nested else contextlib.nullcontext():
                deliver(root, values, check)
                accepted = values
            assert visible(root) == {"mine": "original"} | accepted


@pytest.mark.parametrize(
    ("key", "message"),
    [
        ("", "has no file name"),
        *(
            (key, "not a file name")
            for key in ("../x", "/x", "a//b", "a/", "a\0", "\udcff", "x" * 201)
        ),
        *((key, "through a link") for key in ("up/x", "dangling")),
        *((key, "the cache") for key in ("state/cache", "state", "STATE/cache/x", "alias")),
        *((key, "hidden file") for key in (".kvstore-files", "d/.a.kvstore-original", ".a.lock")),
        ("script", "is executable"),
        ("script/x", "not a folder"),
        ("folder", "not a regular file"),
        ("pipe", "not a regular file"),
    ],
    ids=lambda value: ascii(value[:24]),
)
def test_unsafe_key_rejects_the_whole_change(root: Path, key: str, message: str) -> None:
    (root / "up").symlink_to("..")
    (root / "dangling").symlink_to("../new")
    (root / "alias").symlink_to("state/cache")
    (root / "script").touch(0o700)
    (root / "folder").mkdir()
    os.mkfifo(root / "pipe")
    before = sorted(root.parent.rglob("*"))
    with pytest.raises(Rejected, match=message):
        deliver(root, {"-good": "1", key: "1"})
    assert sorted(root.parent.rglob("*")) == before


def test_harmless_links_and_executables_are_accepted(root: Path) -> None:
    (root / "enabled").mkdir()
    (root / "enabled/site").symlink_to("../available/site")
    (root / "script").touch(0o700)
    deliver(root, {"available/site": "1", "enabled/site": "1", "script": "", "state/cache2": "1"})
    deliver(root, {"available/site": "2"}, "grep 2 {}/enabled/site")
    assert (root / "enabled/site").read_text() == "2"
    with pytest.raises(Rejected, match="the same file"):
        deliver(root, {"available/site": "2", "enabled/site": "3"})


def test_nothing_is_deleted_through_a_later_link(root: Path) -> None:
    deliver(root, {"d/a": "1"})
    (root / "d").rename(root.parent / "moved")
    (root / "d").symlink_to("../moved")
    deliver(root, {"b": "1"})
    assert visible(root.parent / "moved") == {"a": "1"}


@pytest.mark.parametrize(
    ("only", "target", "read"), [("", "", "current/a"), ("current", "/file", "current")]
)
def test_link_that_a_deployment_switches_is_followed(
    root: Path, only: str, target: str, read: str
) -> None:
    link = root / "current"
    folder = Folder(root if only else link, only)
    for release in ("1", "2"):
        link.unlink(missing_ok=True)
        link.symlink_to(release + target)
        folder.install({only or "a": File(release.encode())})
        assert (root / read).read_text() == release


def test_number_of_files_is_limited(root: Path) -> None:
    layer = {b"%d" % number: b"" for number in range(FILES_MAX)}
    source = KeyFiles(root, [b"p/"], [])
    assert len(source.convert(ConfigView(1, (layer,)))) == FILES_MAX
    with pytest.raises(Rejected, match="limit of 1,000 files"):
        source.convert(ConfigView(1, (layer | {b"x": b""},)))


def test_full_disk_changes_no_file(root: Path) -> None:
    deliver(root, {"cert": "1", "key": "1"})
    before = sorted(root.iterdir())
    failure = mock.patch.object(atomic_file, "_sync", side_effect=[None, OSError(errno.ENOSPC, "")])
    with failure, pytest.raises(Rejected, match="key"):
        deliver(root, {"cert": "2", "key": "2"})
    assert visible(root) == {"cert": "1", "key": "1"}
    assert sorted(root.iterdir()) == before


@pytest.mark.parametrize("renames", range(6))
def test_interrupted_installation_is_undone_by_the_next(root: Path, renames: int) -> None:
    (root / "mine").write_text("original")
    deliver(root, {"a": "1", "old": "1"})
    counter, rename = itertools.count(), os.replace

    def interrupt(*arguments: Any, **options: Any) -> None:
        if next(counter) == renames:
            raise SystemExit
        rename(*arguments, **options)

    with mock.patch.object(os, "replace", interrupt), pytest.raises(SystemExit):
        deliver(root, {"a": "2", "mine": "2", "new": "2"})
    deliver(root, {"a": "1", "old": "1"})
    assert visible(root) == {"a": "1", "old": "1", "mine": "original"}
    assert not list(root.glob(".a.*"))


def test_original_and_last_edit_are_kept_in_private_copies(root: Path) -> None:
    (root / "a").write_text("original")
    (root / "same").write_text("1")
    for value in "12":
        deliver(root, {"a": value, "same": value, "edited": value})
    assert [each.name for each in root.glob(".*.kvstore-*")] == [".a.kvstore-original"]
    assert (root / ".a.kvstore-original").stat().st_mode & 0o777 == 0o600
    for name in ("a", "edited"):
        (root / name).write_text("by hand")
    deliver(root, {"a": "3"})
    assert visible(root) == {"a": "3", "edited": "by hand"}
    assert (root / ".a.kvstore-original").read_text() == "original"
    assert (root / ".a.kvstore-edited").read_text() == "by hand"


def mode_after(root: Path, *, is_secret: bool) -> int:
    Folder(root, "a").install({"a": File(b"secret" if is_secret else b"plain", is_secret)})
    return (root / "a").stat().st_mode & 0o777


@pytest.mark.parametrize(
    ("created", "secret"), [(0o640, 0o640), (0o660, 0o640), (0o644, 0o600), (None, 0o600)]
)
def test_secret_restricts_the_mode_until_it_is_rolled_back(
    root: Path, created: int | None, secret: int
) -> None:
    if created is not None:
        (root / "a").touch()
        (root / "a").chmod(created)
    modes = [mode_after(root, is_secret=each) for each in (False, True, True, False)]
    assert modes == [created or 0o640, secret, secret, created or 0o640]


def test_advice_about_a_private_file_works(
    root: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert mode_after(root, is_secret=True) == 0o600
    folder = Folder(root)
    folder.install({"a": File(b"1", is_secret=True)})
    assert "mode 640" not in capsys.readouterr().err, "no program has failed yet"
    with monkeypatch.context() as patch:
        patch.setattr(os, "geteuid", lambda: 0)
        AccessMonitor(folder, lambda: None, lambda *_: None).explain_failure()
    assert "mode 640" in capsys.readouterr().err
    (root / "a").chmod(0o640)
    assert mode_after(root, is_secret=True) == 0o640


def test_advice_names_a_private_key_without_a_policy(root: Path) -> None:
    deliver(root, {"a": "public", "key": f"-----BEGIN PRIVATE KEY-----\n{'A' * 64}"})
    files = {name: File((root / name).read_bytes()) for name in ("a", "key")}
    (folder := Folder(root)).install(files)
    assert folder.private_secret() == root / "key"


def test_staged_folder_looks_like_the_result_and_leaves_the_real_one(root: Path) -> None:
    (root / "mime.types").write_text("mine")
    deliver(root, {"d/a": "1", "d/old": "1"})
    check = f"cd {{}} && grep 2 d/a && grep mine mime.types && ! ls d/old && grep 1 '{root}/d/a'"
    deliver(root, {"d/a": "2"}, check)
    assert list(root.parent.iterdir()) == [root]


@pytest.mark.parametrize("has_key", [True, False])
@pytest.mark.parametrize("is_link", [True, False])
def test_check_reads_the_new_file_through_an_absolute_include(
    root: Path, has_key: bool, is_link: bool
) -> None:
    if is_link:
        (root.parent / "link").symlink_to(root)
        root = root.parent / "link"
    (root / "main").write_text(f"{root}/d/site")
    main = {"main": f"{root}/d/site"} if has_key else {}
    check = 'grep good "$(cat {}/main)"'
    deliver(root, main | {"d/site": "good"}, check)
    with pytest.raises(Rejected):
        deliver(root, main | {"d/site": "bad"}, check)
    assert visible(root) == {"main": f"{root}/d/site", "d/site": "good"}


def test_stage_keeps_other_paths_and_binary_files(root: Path) -> None:
    values = {"text": f"{root}2/a {root}.d /usr{root}/a http:/{root}/", "binary": f"\0{root}/a"}
    deliver(root, values)
    deliver(root, values, f"cmp {{}}/text '{root}/text' && cmp {{}}/binary '{root}/binary'")


def test_link_that_outlives_its_key_is_reported_once(
    root: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (root / "enabled").symlink_to("site")
    source = KeyFiles(root, [b"p/"], [])
    for keys in ([b"site", b"enabled"], [b"site"], [b"site"]):
        source.folder.install(source.convert(ConfigView(1, (dict.fromkeys(keys, b"1"),))))
    assert capsys.readouterr().err.count("enabled no longer has a key") == 1


def test_check_removes_abandoned_stages_but_not_one_in_use(root: Path) -> None:
    (root / "mine").write_text("original")
    abandoned = root.parent / ".kvstore-stage-killed"
    abandoned.mkdir()
    (abandoned / "link").symlink_to(root)

    with checked_path(Folder(root), {"a": File(b"")}, is_in_place=False):
        deliver(root, {"b": "1"}, "true {}")
        assert len(list(root.parent.glob(".kvstore-stage-*/a"))) == 1
    assert list(root.parent.iterdir()) == [root]
    assert visible(root) == {"mine": "original", "b": "1"}


def test_manifest_has_the_documented_bytes(root: Path) -> None:
    deliver(root, {"d/a": "a"})
    digest = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"
    entry = f'{{"digests":["{digest}"],"modes":[416],"open_mode":416,"is_written":true,'
    entry += '"prefix":"p/","revision":1}'
    assert (
        root / ".kvstore-files"
    ).read_text() == f'{{"files":{{"d/a":{entry}}},"folders":["d"],"keys":{{"d/a":"p/"}}}}\n'
