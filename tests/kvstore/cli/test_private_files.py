"""No command makes a private key or a private file readable without saying so."""

import json
import os
import shlex
from pathlib import Path

import pytest

from kvstore.cli.keys.diff import difference
from tests.kvstore.cli.support import set_policy
from tests.kvstore.tools.gitops.repositories import write
from tests.support.private_keys import BODY, private_key

pytest_plugins = ["kvstore.testing.fixtures"]

APPLY = ("apply", "web", "--yes")
ROLLOUT = ("rollout", "web", "--steps=none")


@pytest.fixture(autouse=True)
def web(tmp_path, monkeypatch, db):
    del db
    monkeypatch.chdir(tmp_path)
    previous = os.umask(0o022)
    write(Path("web"), {".kvstore.yaml": "prefix: web/\n", "site.conf": "on"})
    yield Path("web")
    os.umask(previous)


@pytest.mark.parametrize("command", [APPLY, ROLLOUT, ("put", "web/tls.key", "--", private_key())])
def test_private_key_is_named_once_with_a_command_that_works(web, run, command):
    write(web, {"tls.key": private_key()})
    (web / "tls.key").chmod(0o600)
    code, out, err = run(*command)
    assert code == 0, err
    assert BODY not in out.decode() + err
    (warning,) = [line for line in err.splitlines() if "--secret" in line]
    assert "web/tls.key has a private key" in warning
    assert run(*shlex.split(warning.rpartition(": kvstore ")[2]))[0] == 0
    write(web, {"tls.key": private_key(2)})
    assert "--secret" not in run(*command)[2]


@pytest.mark.parametrize(
    ("site", "folder", "password", "is_named"),
    [
        (0o644, 0o755, 0o640, True),
        (0o640, 0o750, 0o600, True),
        (0o644, 0o700, 0o644, True),
        (0o600, 0o700, 0o600, False),
        (0o775, 0o755, 0o444, False),
    ],
)
def test_file_is_compared_with_its_neighbors(web, run, site, folder, password, is_named):
    write(web, {"db/password": "x"})
    for name, mode in {"site.conf": site, "db": folder, "db/password": password}.items():
        (web / name).chmod(mode)
    err = run(*APPLY)[2]
    assert ("kvstore policy set web/db/password --secret" in err) == is_named
    assert "site.conf" not in err
    assert run(*APPLY)[2] == ""


def test_many_private_keys_have_a_bounded_warning(web, run):
    write(web, {f"{number:02}.key": private_key() for number in range(12)})
    assert run(*APPLY)[2].splitlines()[10:] == [
        "warning: the same applies to web/10.key, web/11.key"
    ]


@pytest.mark.long
@pytest.mark.parametrize("lines", [1, 2000])
def test_text_diffs_mask_a_private_key_and_its_excerpts(web, db, run, lines):
    db.put("web/tls.key", private_key(lines))
    write(web, {"tls.key": private_key(lines, "BBBB")})
    assert run(*ROLLOUT)[0] == 0
    write(web, {"tls.key": "removed"})
    assert BODY not in run("rollout", "list")[1].decode()
    for command in (
        "diff web",
        "history web/tls.key --diff",
        "history --prefix web/ --diff",
        "history --since 2000-01-01",
        "explain web/ --against other/",
    ):
        out = run(*command.split())[1].decode()
        assert "********" in out, command
        assert BODY[:8] not in out, command
        assert BODY[:8] in run(*command.split(), "--reveal")[1].decode(), command
    (change,) = json.loads(run("diff", "web", "-w", "json")[1])["changes"]
    assert change["old_value"] == private_key(lines, "BBBB")


@pytest.mark.parametrize("form", ["files", "yaml", "document"])
def test_export_warns_once_about_public_files(db, run, form):
    def count_warnings(*arguments):
        code, _, err = run("export", "app/", "--format", form, *arguments)
        assert code == 0, err
        return err.count("all users can read")

    set_policy(db, b"app/secret", secret=True)
    db.put("app/secret", "x")
    db.put("app/secret.key", private_key())
    assert count_warnings("masked") == 0
    assert count_warnings("revealed", "--reveal") == 1
    db.put("app/tls.key", private_key())
    assert count_warnings("key", "--dry-run") == 0
    assert count_warnings("key") == 1
    os.umask(0o027)
    assert count_warnings("private", "--reveal") == 0


def test_export_warns_when_it_moves_a_secret_to_a_public_file(web, db, run):
    set_policy(db, b"web/", secret=True)
    write(web, {"password": "x"})
    db.put("web/password", "x")
    db.put("web/password/old", "y")
    assert "all users can read: web/password/%value;" in run("export", "web/", "web")[2]


@pytest.mark.parametrize("last", ["AAAA", "BBBB"])
@pytest.mark.parametrize("template", ["{key}remote {host}\n", '{{"key":{json},"remote":"{host}"}}'])
def test_diff_shows_the_settings_beside_a_private_key(template, last):
    before, after = (
        template.format(key=key, json=json.dumps(key), host=host).encode()
        for key, host in [(private_key(), "old"), (private_key(1, last), "new")]
    )
    lines = difference(before, after)
    assert [line[0] for line in lines if "remote" in line] == ["-", "+"]
    assert BODY not in "".join(lines)
    assert ("changed private key" in "".join(lines)) == (last == "BBBB")


@pytest.mark.parametrize("line", ["-----BEGIN", "-----END"])
def test_diff_masks_a_damaged_private_key(line):
    whole, damaged = private_key().encode(), private_key().replace(line, "").encode()
    for lines in (difference(whole, damaged), difference(damaged, whole)):
        assert lines
        assert BODY not in "".join(lines)
