"""Every key has a portable file name that identifies it."""

import re
import unicodedata

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.changes.folders.layout import NAME_BYTES_MAX, PATH_BYTES_MAX, paths_of
from kvstore.documents.file_names import is_skipped_name, key_of, printable
from tests.kvstore.changes.folders.keys import KEYS, MARKUP, NASTY


def test_ordinary_keys_are_unchanged():
    keys = (
        b"port", b"db/host", b"app.conf", b"a b", b"a=b,c", b"web-1_2@x", "größe/漢字".encode(),
        b"[1](2){3}", b"config", b"e.g", b"Makefile", b"x.tar.gz", b"a&b;$c", b"con2", b"O'K",
    )  # fmt: skip
    assert paths_of(keys) == {key: key.decode() for key in keys}


@pytest.mark.parametrize(
    ("key", "path"),
    [
        (MARKUP, "%3Cimg src=x onerror=alert(1)%3E"),
        (b"/etc/hosts", "%2Fetc/hosts"),
        (b"a//b/", "a%2F%2Fb%2F"),
        (b"a/../b", "a/%2E%2E/b"),
        (b".git/config", "%2Egit/config"),
        (b"100%", "100%25"),
        (b"con.txt", "%63on.txt"),
        (b"backup~", "backup%7E"),
        (b"\x1b[1m\xff", "%1B[1m%FF"),
        ("cafe\u0301".encode(), "cafe%CC%81"),
        (b"", "%value"),
    ],
)
def test_other_keys_are_percent_encoded(key, path):
    assert paths_of([key]) == {key: path}
    assert key_of(path) == (key, False)
    assert key_of(f"{path}%exact") == (key, True)


def test_key_that_is_also_a_folder_is_stored_inside_it():
    assert paths_of([b"a", b"a/b", b"", b"a/b/c"]) == {
        b"": "%value", b"a": "a/%value", b"a/b": "a/b/%value", b"a/b/c": "a/b/c",
    }  # fmt: skip


def test_names_that_differ_only_in_case_are_disambiguated():
    assert paths_of([b"README", b"readme", b"Readme"]) == {
        b"readme": "readme", b"README": "%52%45%41%44%4D%45", b"Readme": "%52eadme",
    }  # fmt: skip
    assert paths_of([b"A/x", b"a/y"]) == {b"A/x": "%41/x", b"a/y": "a/y"}


def check(keys: set[bytes]) -> None:
    paths = paths_of(keys)
    assert paths.keys() == keys
    found = {key: path for key, path in paths.items() if path is not None}
    assert {path: key_of(path) for path in found.values()} == {
        path: (key, False) for key, path in found.items()
    }
    everywhere = set()
    for path in found.values():
        names = path.split("/")
        assert len(path.encode()) <= PATH_BYTES_MAX
        for name in names:
            assert 0 < len(name.encode()) <= NAME_BYTES_MAX
            assert not is_skipped_name(name)
            assert name[-1] not in ". "
            assert not re.search(r'[\0-\x1f<>:"\\|?*]', name)
            assert name.isprintable()
        # No file is another's folder, even when ignoring case and Unicode normalization.
        folded = [unicodedata.normalize("NFD", name.casefold()) for name in names]
        everywhere.add(("/".join(folded), True))
        everywhere |= {("/".join(folded[:depth]), False) for depth in range(1, len(folded))}
    assert len({path for path, _ in everywhere}) == len(everywhere)
    assert sum(is_file for _, is_file in everywhere) == len(found)


def test_awkward_keys_do_not_collide():
    check(set(NASTY))


@given(st.sets(KEYS, max_size=8))
def test_any_keys_round_trip_without_collisions(keys):
    check(keys)


def test_names_that_are_too_long_have_no_file():
    assert paths_of([b"x" * 200, b"x" * 201, b"\xff" * 70, b"a/" * 500 + b"b"]) == {
        b"x" * 200: "x" * 200, b"x" * 201: None, b"\xff" * 70: None, b"a/" * 500 + b"b": None,
    }  # fmt: skip


def test_invalid_escape_is_rejected_with_the_fix():
    for path in ("100%", "a%zz/b", "%valu"):
        with pytest.raises(ValueError, match="percent sign in a key as %25"):
            key_of(path)


def test_git_editor_and_system_files_are_skipped():
    for name in (
        *(".git", ".gitkeep", ".DS_Store", ".port.swp", ".#port", "port~", "#port#", "port.bak"),
        *("port.orig", "Thumbs.db", "desktop.ini", "port___jb_tmp___", ".kvstore.1.new"),
    ):
        assert is_skipped_name(name), name
    for name in ("port", "a.conf", "#a", "~a", "bak", "orig", "a.bak.conf"):
        assert not is_skipped_name(name), name


def test_names_in_messages_have_no_control_characters():
    assert printable("a\x1b]0;x\n\udcff/é") == "a%1B]0;x%0A%FF/é"
