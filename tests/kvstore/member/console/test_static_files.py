"""Tests for the console's static files."""

import shutil

import pytest
from multidict import CIMultiDict

from kvstore.member.api.response import HttpStatusError
from kvstore.member.console.static_files import DIRECTORY, FILE_BYTES_MAX, Files

NOTHING: CIMultiDict[str] = CIMultiDict()


@pytest.fixture
def page(tmp_path):
    """Create a static directory next to a file that must not be served."""
    directory = tmp_path / "static"
    (directory / "lib").mkdir(parents=True)
    (directory / "index.html").write_text("<!doctype html>")
    (directory / "main.js").write_text("go()")
    (directory / "lib" / "dom.js").write_text("h()")
    (directory / "notes.md").write_text("not for browsers")
    (directory / "long.js").write_bytes(bytes(FILE_BYTES_MAX + 1))
    (tmp_path / "secret.js").write_text("secret")
    return directory


def head_of(response):
    return dict(line.split(": ", 1) for line in response.head.decode().splitlines())


def test_files_have_a_media_type_and_are_revalidated(page):
    files = Files(page)
    for path, kind, body in (
        ("", "text/html; charset=utf-8", b"<!doctype html>"),
        ("index.html", "text/html; charset=utf-8", b"<!doctype html>"),
        ("main.js", "text/javascript; charset=utf-8", b"go()"),
        ("lib/dom.js", "text/javascript; charset=utf-8", b"h()"),
    ):
        response = files.respond(path, NOTHING)
        head = head_of(response)
        assert (response.status, response.body, head["Content-Type"]) == (200, body, kind)
        assert head["Cache-Control"] == "no-cache"
        known = files.respond(path, CIMultiDict({"If-None-Match": f'W/"x", {head["ETag"]}'}))
        assert (known.status, known.body) == (304, b"")
        assert files.respond(path, CIMultiDict({"If-None-Match": '"x"'})).status == 200


@pytest.mark.parametrize(
    "path",
    [
        "../secret.js",
        "lib/../../secret.js",
        "/etc/passwd",
        "lib",
        "lib/",
        "notes.md",
        "long.js",
        "none.js",
        "main.js/",
        "main.js\0",
        "..",
    ],
)
def test_only_known_files_are_served(page, path):
    with pytest.raises(HttpStatusError) as raised:
        Files(page).respond(path, NOTHING)
    assert raised.value.status == 404


def test_security_headers_block_foreign_scripts_and_framing(page):
    head = head_of(Files(page).respond("", NOTHING))
    policy = dict(rule.split(" ", 1) for rule in head["Content-Security-Policy"].split("; "))
    assert policy["default-src"] == policy["frame-ancestors"] == policy["base-uri"] == "'none'"
    assert {policy[name] for name in ("script-src", "style-src", "connect-src")} == {"'self'"}
    assert head["X-Frame-Options"] == "DENY"
    assert head["X-Content-Type-Options"] == "nosniff"
    assert head["Cross-Origin-Opener-Policy"] == "same-origin"


def test_upgrade_on_disk_changes_no_file(page):
    files = Files(page)
    (page / "main.js").write_text("stop()")
    assert files.respond("main.js", NOTHING).body == b"go()"
    shutil.rmtree(page)
    assert files.respond("", NOTHING).status == 200


def test_packaged_index_is_served():
    assert Files(DIRECTORY).respond("", NOTHING).body.lower().startswith(b"<!doctype html>")
