"""Reads and writes stay within one folder, whatever it contains."""

import os

import pytest

from kvstore.errors import ConfigError
from kvstore.tools.gitops.directory import FOLDER_LINKS_MAX, KeyFolder


@pytest.fixture
def root(tmp_path):
    found = tmp_path / "keys"
    found.mkdir()
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside" / "secret").write_text("secret")
    return found


def test_files_round_trip_and_non_key_files_are_skipped(root):
    folder = KeyFolder(root)
    folder.write("a/b/c", b"\0")
    folder.write(".kvstore.yaml", b"x")
    (root / ".git").mkdir()
    (root / ".git" / "config").write_text("x")
    (root / "a" / ".gitkeep").write_text("")
    (root / "a" / "b~").write_text("x")
    (root / ".env").symlink_to("nowhere")
    assert folder.read() == {"a/b/c": b"\0", ".kvstore.yaml": b"x"}


def test_file_is_replaced_atomically_and_keeps_its_mode(root):
    folder = KeyFolder(root)
    folder.write("run", b"1")
    (root / "run").chmod(0o755)
    before = (root / "run").stat()
    folder.write("run", b"22")
    now = (root / "run").stat()
    assert (now.st_mode, now.st_size, now.st_ino != before.st_ino) == (before.st_mode, 2, True)
    assert os.listdir(root) == ["run"]


def test_removing_a_file_removes_empty_parents(root):
    folder = KeyFolder(root)
    folder.write("a/b/c", b"")
    folder.write("a/d", b"")
    folder.remove("a/b/c")
    assert folder.read() == {"a/d": b""}
    folder.remove("a/d")
    assert list(root.iterdir()) == []


def test_no_link_leads_out_of_the_folder(root):
    outside = root.parent / "outside"
    folder = KeyFolder(root)
    (root / "linked").symlink_to(outside)
    with pytest.raises(ConfigError, match="linked must be a folder: remove it"):
        folder.write("linked/new", b"x")
    with pytest.raises(ConfigError, match="linked is a link to an outside folder"):
        folder.read()
    (root / "linked").unlink()
    (root / "secret").symlink_to(outside / "secret")
    with pytest.raises(ConfigError, match="secret is a link to an outside path"):
        folder.read()
    folder.write("secret", b"mine")
    assert (outside / "secret").read_text() == "secret"
    assert os.listdir(outside) == ["secret"]
    assert folder.read() == {"secret": b"mine"}


def test_kubernetes_style_links_within_the_folder_are_followed(root):
    (root / "..2026").mkdir()
    (root / "..2026" / "port").write_text("8080")
    (root / "..data").symlink_to("..2026")
    (root / "port").symlink_to("..data/port")
    link = root.parent / "link"
    link.symlink_to(root)
    assert KeyFolder(link).read() == {"port": b"8080"}


def test_special_file_is_rejected_without_blocking(root):
    os.mkfifo(root / "pipe")
    with pytest.raises(ConfigError, match="pipe is not a regular file"):
        KeyFolder(root).read()


def test_error_names_a_conflicting_folder(root):
    folder = KeyFolder(root)
    (root / "a").mkdir()
    with pytest.raises(ConfigError, match="a is a folder but must be a file"):
        folder.write("a", b"")
    assert os.listdir(root) == ["a"]
    folder.write("b", b"")
    with pytest.raises(ConfigError, match="b must be a folder"):
        folder.write("b/c", b"")


@pytest.mark.parametrize(
    ("links", "message"),
    [
        ({"a/link": "."}, "is a link in a loop"),
        ({"a/link": ".."}, "is a link in a loop"),
        ({"a/link": "../b", "b/link": "../a"}, "is a link in a loop"),
        ({"link": "link"}, "is a broken link"),
        ({"link": "missing"}, "is a broken link"),
        ({"link": ".git"}, "is a link to an outside folder"),
        ({"link": ".git/config"}, "is a link to an outside path"),
    ],
)
def test_unusable_link_is_rejected(root, links, message):
    for path in ("a/x", "b/x", ".git/config"):
        KeyFolder(root).write(path, b"")
    for path, target in links.items():
        (root / path).symlink_to(target)
    with pytest.raises(ConfigError, match=f"link {message}"):
        KeyFolder(root).scan()


def test_folder_links_are_bounded(root):
    KeyFolder(root).write(".shared/x", b"1")
    for number in range(FOLDER_LINKS_MAX):
        (root / str(number)).symlink_to(".shared")
    assert len(KeyFolder(root).scan().files) == FOLDER_LINKS_MAX
    (root / "more").symlink_to(".shared")
    with pytest.raises(ConfigError, match="too many links"):
        KeyFolder(root).scan()


def test_volume_that_changes_during_a_read_is_rejected(root, monkeypatch):
    for version in ("..2026_01", "..2026_02"):
        KeyFolder(root).write(f"{version}/db/port", b"1")
    (root / "..data").symlink_to("..2026_01")
    (root / "db").symlink_to("..data/db")
    listdir = os.listdir

    def update_and_list(folder):
        (root / "..data").unlink()
        (root / "..data").symlink_to("..2026_02")
        return listdir(folder)

    with monkeypatch.context() as patch:
        patch.setattr(os, "listdir", update_and_list)
        with pytest.raises(ConfigError, match="while it was read"):
            KeyFolder(root).scan()
