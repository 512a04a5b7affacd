"""A commit has the same keys as a checkout of it."""

import os
import shutil
import tempfile
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import Phase, given, seed, settings
from hypothesis import strategies as st

from kvstore.documents.planning.safeguards import ignored_files, protected_keys
from kvstore.documents.planning.source import SourceKeys
from kvstore.errors import ConfigError
from kvstore.tools.gitops.sources import read_keys
from tests.kvstore.tools.gitops.repositories import LFS, commit, git, isolate, write
from tests.support.length import only_search

SETTINGS = {"c/.kvstore.yaml": "prefix: c/\nexact: true\n"}
HAS_LFS = shutil.which("git-lfs") is not None


@pytest.fixture
def top(tmp_path, monkeypatch):
    isolate(monkeypatch, tmp_path, LFS if HAS_LFS else "")
    return tmp_path / "repository"


NAMES = ["port", "db", "a b", "-x", ":(top)x", "*", "[a]", 'q"', "a\\b", "a\nb", "a\tb", "é", "%41"]
SKIPPED = [".env", "port~", "x.local"]
FOLDERS = ["", "", "d/", "d/e f/", ".hidden/", "tmp/"]
STORED = [a + b + c for a in ("", "sub/") for b in FOLDERS for c in ("gone", *SKIPPED)]
ATTRIBUTES = [
    *("text eol=crlf", "text=auto", "-text", "ident", "filter=sealed", "export-ignore"),
    *("working-tree-encoding=UTF-16LE-BOM", "ident text eol=crlf filter=sealed"),
    *(["filter=lfs -text"] if HAS_LFS else []),
]
LINES = st.lists(st.sampled_from(["port=54321", "$Id$", "é", "\n", "\n", "\r\n"]), max_size=6)


class Tree(NamedTuple):
    """The generated part of one repository."""

    files: dict[str, str]
    attribute: str
    ignore_rules: str
    links: list[int]

    def contents(self) -> dict[str, str | bytes | Path]:
        encoding = "utf-16" if "UTF-16" in self.attribute else "utf-8"
        contents: dict[str, str | bytes | Path] = {
            path: text.encode(encoding) for path, text in self.files.items()
        }
        tracked = [path for path in self.files if "local" not in path and "tmp/" not in path]
        for number in self.links if tracked else ():
            target = tracked[number % len(tracked)]
            contents[f"link{number}"] = Path(target.partition("/")[0] if number % 2 else target)
        return contents | {".gitignore": self.ignore_rules}

    def attributes(self) -> str:
        return f"* {self.attribute}\n.* !filter !working-tree-encoding\n"


TREES = st.builds(
    Tree,
    st.dictionaries(
        st.tuples(st.sampled_from(FOLDERS), st.sampled_from(NAMES + SKIPPED)).map("".join),
        LINES.map("".join),
        min_size=3,
        max_size=8,
    ),
    st.sampled_from(ATTRIBUTES),
    st.sampled_from(["", "*.local\n", "tmp/\n", "/x.local\ntmp/*\n"]),
    st.lists(st.integers(0, 9), max_size=2),
)


def build(top: Path, folder: str, tree: Tree, submodules: list[Tree], attributes_at: str) -> str:
    """Commit a tree, with each further one as a submodule of the one before."""
    write(top / folder, tree.contents())
    git(top, "init", "--template=")
    if submodules:
        origin = top.with_name(f"{top.name}-sub")
        build(origin, "", submodules[0], submodules[1:], "")
        git(top, "submodule", "add", origin, f"{folder}sub")
        git(top, "submodule", "update", "--init", "--recursive")
    return commit(top, {f"{attributes_at}.gitattributes": tree.attributes()})


def files_in(folder: Path) -> dict[bytes, bytes]:
    """Read a clean checkout independently of the code under test."""
    values = {}
    for parent, _, names in os.walk(folder, followlinks=True):
        for path in (Path(parent, name) for name in names):
            key = os.fsencode(path.relative_to(folder))
            if not any(part.startswith(b".") or part.endswith(b"~") for part in key.split(b"/")):
                values[key.replace(b"%41", b"A")] = path.read_bytes()
    return values


def protected(stored: set[bytes], source: SourceKeys) -> set[bytes]:
    return protected_keys(stored, [*source.skipped, *ignored_files(stored, source.ignored)])


@pytest.mark.long
@pytest.mark.parametrize(
    ("number", "examples"), [(1, 6), *only_search((n, 20) for n in range(2, 8))]
)
def test_commit_has_the_keys_of_its_checkout(top, number, examples):
    @seed(number)
    # Shrinking would build hundreds of repositories.
    @settings(max_examples=examples, phases=[Phase.generate])
    @given(
        tree=TREES,
        submodules=st.lists(TREES, max_size=2),
        folder=st.sampled_from(["c/", "", "envs/[p] d/"]),
        attributes_on_top=st.booleans(),
        autocrlf=st.sampled_from(["false", "true"]),
    )
    def check(*, tree, submodules, folder, attributes_on_top, autocrlf):
        with tempfile.TemporaryDirectory(dir=top.parent) as name:
            origin, clone = Path(name, "origin"), Path(name, "clone")
            git(top.parent, "config", "--global", "core.autocrlf", autocrlf)
            write(origin / folder, {".kvstore.yaml": SETTINGS["c/.kvstore.yaml"]})
            first = build(origin, folder, tree, submodules, "" if attributes_on_top else folder)
            git(top.parent, "clone", "--recurse-submodules", origin, clone)
            expected = files_in(clone / folder)
            stored = set(map(os.fsencode, STORED)) - expected.keys()
            checkout, with_ignored_files = read_keys(clone / folder), read_keys(origin / folder)
            kept = protected(stored, checkout)
            assert checkout.values == expected
            assert with_ignored_files.values.keys() == expected.keys()
            assert protected(stored, with_ignored_files) == kept
            assert b"gone" not in kept

            # Nothing in the work tree, the index or a later commit may leak into the first one.
            later = {".gitattributes": "* -text -ident !filter\n", ".gitignore": "*\n!.git*\n"}
            commit(origin, {folder + path: text for path, text in later.items()})
            write(origin / folder, {"d/.gitattributes": "* filter=sealed\n", "port": "dirty"})
            committed = read_keys(origin / folder, first)
            assert committed.values == expected
            assert committed.skipped == checkout.skipped
            assert protected(stored, committed) == kept

    check()


@pytest.mark.parametrize(
    ("attribute", "value"),
    [
        ("text eol=crlf", b"a=1\r\nport=54321\r\n"),
        ("filter=sealed", b"a-rather-long-password"),
        ("working-tree-encoding=UTF-16LE-BOM", "port=54321".encode("utf-16")),
        pytest.param(
            "filter=lfs",
            b"\0large" * 100,
            marks=pytest.mark.skipif(not HAS_LFS, reason="git-lfs is not installed"),
            id="lfs",
        ),
    ],
)
def test_conversion_may_change_the_length_of_a_value(top, attribute, value):
    first = commit(top, {**SETTINGS, ".gitattributes": f"a {attribute}", "c/a": value, "c/z": "1"})
    commit(top, {".gitattributes": "", "c/a": "later"})
    assert read_keys(top / "c", first).values == {b"a": value, b"z": b"1"}


def test_filter_finds_untracked_files_and_its_failure_is_an_error(top):
    commit(top, {**SETTINGS, ".gitattributes": "a filter=own", "c/a": "uryyb"})
    git(top, "config", "filter.own.smudge", "sh ./decrypt %f")
    with pytest.raises(ConfigError, match="c/a: smudge filter own failed"):
        read_keys(top / "c", "HEAD")
    write(top, {"decrypt": "tr a-z n-za-m"})
    assert read_keys(top / "c", "HEAD").values == {b"a": b"hello"}


@pytest.mark.parametrize("branch", ["", "HEAD"])
@pytest.mark.parametrize(
    ("content", "fix"),
    [
        ("version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 1\n", "git lfs pull"),
        ("\0GITCRYPT\0abc", "git-crypt unlock"),
    ],
)
def test_file_without_its_filter_is_rejected(top, branch, content, fix):
    commit(top, {**SETTINGS, "c/a": content})
    with pytest.raises(ConfigError, match=f"/a: .*{fix}"):
        read_keys(top / "c", branch)


@pytest.fixture
def with_submodule(top):
    commit(top.with_name("shared"), {"x": "5"})
    commit(top, SETTINGS)
    git(top, "submodule", "add", top.with_name("shared"), "c/shared")
    return commit(top, {"c/a": "1"})


def test_submodule_is_read_at_the_recorded_commit(top, with_submodule):
    commit(top / "c/shared", {"x": "6"})
    assert read_keys(top / "c", "HEAD").values == {b"a": b"1", b"shared/x": b"5"}
    git(top, "rm", "--force", "c/shared")
    commit(top, {})
    assert read_keys(top / "c", with_submodule).values == {b"a": b"1", b"shared/x": b"5"}
    assert read_keys(top / "c/shared/../../c", "HEAD").values == {b"a": b"1"}


def test_missing_submodule_is_rejected(top, with_submodule):
    clone = top.with_name("clone")
    git(top, "clone", top, clone)
    message = "submodule .*c/shared .*git submodule update --init"
    for branch in ("", "HEAD"):
        with pytest.raises(ConfigError, match=message):
            read_keys(clone / "c", branch)
    shutil.rmtree(clone / ".git")
    with pytest.raises(ConfigError, match=message):
        read_keys(clone / "c")


def test_submodule_name_cannot_select_another_repository(top, with_submodule):
    git(top, "submodule", "deinit", "--all")
    commit(top, {".gitmodules": '[submodule "../../../shared/.git"]\npath = c/shared\n'})
    with pytest.raises(ConfigError, match="submodule c/shared lacks commit"):
        read_keys(top / "c", "HEAD")


@pytest.mark.parametrize("option", ["--bare", "--no-checkout", "--sparse"])
def test_commit_needs_no_checkout(top, option):
    commit(top, {**SETTINGS, "c/a": "1", "all.yaml": "prefix: c/\nkeys: {b: 2}"})
    clone = top.with_name("clone")
    git(top, "clone", option, top, clone)
    before = sorted(clone.rglob("*"))
    assert read_keys(clone / "c", "main").values == {b"a": b"1"}
    assert read_keys(clone / "all.yaml", "main").values == {b"b": b"2"}
    assert sorted(clone.rglob("*")) == before


def test_link_to_the_folder_is_resolved_in_the_commit(top):
    other = {"d/.kvstore.yaml": "prefix: d/"}
    first = commit(top, {**SETTINGS, **other, "current": Path("c")})
    commit(top, {"current": Path("d")})
    write(top, {"untracked": Path("d")})
    assert read_keys(top / "current", first).prefix == b"c/"
    assert read_keys(top / "untracked", first).prefix == b"d/"
    with pytest.raises(ConfigError, match="has no folder or file typo"):
        read_keys(top / "typo", first)


def test_link_checked_out_as_a_plain_file_is_not_a_value(top):
    commit(top, {**SETTINGS, "c/a": "1", "c/b": Path("a")})
    clone = top.with_name("clone")
    git(top, "clone", "--config=core.symlinks=false", top, clone)
    with pytest.raises(ConfigError, match="b is a link that Git checked out as a plain file"):
        read_keys(clone / "c")
    assert read_keys(clone / "c", "HEAD").values == {b"a": b"1", b"b": b"1"}


def test_temporary_checkout_is_removed(top, tmp_path, monkeypatch):
    good = commit(top, SETTINGS)
    commit(top, {"c/100%": ""})
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "scratch"))
    with pytest.raises(ConfigError, match="set TMPDIR"):
        read_keys(top / "c", good)
    (tmp_path / "scratch").mkdir()
    read_keys(top / "c", good)
    with pytest.raises(ConfigError, match="invalid escape"):
        read_keys(top / "c", "HEAD")
    assert os.listdir(tmp_path / "scratch") == []
