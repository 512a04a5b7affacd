"""Private keys are secret without a policy, and the files that hold secrets are private."""

import json
import os
from pathlib import Path

import pytest

from kvstore.cli.common.diff import difference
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
def test_private_key_needs_no_policy_and_is_read_as_it_is(web, db, run, command):
    write(web, {"tls.key": private_key()})
    (web / "tls.key").chmod(0o600)
    code, out, err = run(*command)
    assert code == 0, err
    assert BODY not in out.decode() + err
    assert "--secret" not in err
    assert BODY in run("get", "web/tls.key")[1].decode()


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


def test_many_private_files_have_a_bounded_warning(web, run):
    for number in range(12):
        (web / f"{number:02}.key").touch(0o600)
        (web / f"{number:02}.key").write_text("x")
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
        "diff web -w json",
        "history web/tls.key -w json",
        "history web/tls.key --diff",
        "history --prefix web/ --diff",
        "history --since 2000-01-01",
        "explain web/ --against other/",
    ):
        out = run(*command.split())[1].decode()
        assert "********" in out, command
        assert BODY[:8] not in out, command
        assert BODY[:8] in run(*command.split(), "--reveal")[1].decode(), command


def mode(path):
    return Path(path).stat().st_mode & 0o777


@pytest.mark.parametrize("form", ["files", "yaml", "document"])
@pytest.mark.parametrize("has_policy", [False, True])
def test_export_masks_a_secret_or_makes_its_file_private(db, run, form, has_policy):
    def export(location, *arguments):
        code, _, err = run("export", "app/", location, "--format", form, *arguments)
        assert code == 0, err
        return Path(location, "key") if form == "files" else Path(location)

    def rotate(last):
        value = BODY + last if has_policy else private_key(1, last)
        db.put("app/key", value)
        return value

    if has_policy:
        set_policy(db, b"app/key", secret=True)
    value = rotate("AAAA")
    db.put("app/port", "80")
    masked = export("out")
    assert (BODY in masked.read_text(), mode(masked)) == (False, 0o644)
    assert (
        run("apply", "out", "--yes", "--prune", *["--prefix=app/"] * (form == "document"))[0] == 0
    )
    assert db.get("app/key").value == value.encode()

    assert mode(export("new", "--reveal")) == 0o600
    assert (mode(export("out", "--reveal")), BODY in masked.read_text()) == (0o600, True)
    if form == "files":
        assert mode("out/port") == 0o644
    for last, chosen, expected in (
        ("B", 0o640, 0o640),
        ("C", 0o644, 0o600 if has_policy else 0o644),
    ):
        masked.chmod(chosen)
        rotate(last * 4)
        assert mode(export("out", "--reveal")) == expected


def test_secret_that_an_export_moves_is_private(web, db, run):
    set_policy(db, b"web/", secret=True)
    write(web, {"password": "x"})
    db.put("web/password", "x")
    db.put("web/password/old", "y")
    assert run("export", "web/", "web")[0] == 0
    assert mode("web/password/%value") == 0o600


@pytest.mark.parametrize(
    ("command", "path"),
    [
        ("run --prefix=app/ --dir=conf true", "conf/key"),
        ("run --prefix=app/ --file=app.json true", "app.json"),
        ("render --prefix=app/ --once --format=yaml app.yaml", "app.yaml"),
    ],
)
def test_new_file_with_a_private_key_is_private_and_keeps_a_later_mode(db, run, command, path):
    db.put("app/key", private_key())
    assert run(*command.split())[0] == 0
    assert mode(path) == 0o600
    for last, chosen in (("BBBB", 0o600), ("CCCC", 0o644)):
        Path(path).chmod(chosen)
        db.put("app/key", private_key(1, last))
        assert run(*command.split())[0] == 0
        assert (last in Path(path).read_text(), mode(path)) == (True, chosen)
    set_policy(db, b"app/key", secret=True)
    assert run(*command.split())[0] == 0
    assert mode(path) == 0o600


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


@pytest.mark.parametrize(
    "command", ["explain web/", "explain web/ --against db/", "history --since 1h"]
)
def test_private_key_is_masked_unless_revealed(db, run, command):
    db.put("web/tls", private_key())
    db.put("db/port", "1")
    assert b"BEGIN" not in run(*command.split())[1]
    assert b"BEGIN" in run(*command.split(), "--reveal")[1]
