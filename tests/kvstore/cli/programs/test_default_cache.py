"""The cache that ``run --file`` and ``run --dir`` keep without ``--cache``."""

import errno
import os
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvstore.client import KvError
from kvstore.client.settings import brief_read, config_cache
from kvstore.client.settings.config_cache import ConfigCache, DefaultCachePath
from kvstore.errors import Code, ErrorKind
from kvstore.tools.common.retry import with_retries
from kvstore.tools.programs import feed
from kvstore.tools.programs.delivery import default_cache
from tests.support.tools import needs

pytest_plugins = ["kvstore.testing.fixtures"]

FILE = ("run", "--prefix=a/", "--file=conf/app.json")
DIR = ("run", "--prefix=a/", "--dir=conf")
SHOW = ("sh", "-c", "cat conf/*")
both = pytest.mark.parametrize("command", [FILE, DIR], ids=["file", "dir"])


@pytest.fixture(autouse=True)
def folder(db, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(brief_read, "START_SECONDS", 60)
    monkeypatch.setattr(feed, "with_retries", lambda action, **_: action())
    db.put("a/mode", "good")


@pytest.fixture
def fail(db, monkeypatch):
    def fail(error=None):
        async def invoke(*_, **__):
            raise error or ErrorKind.NO_LEADER.error()

        monkeypatch.setattr(db.transport, "invoke", invoke)

    return fail


def caches():
    return sorted(Path().rglob("*kvstore-cache*"))


@both
def test_program_starts_during_an_outage(run, fail, command):
    online = run(*command, *SHOW)[1]
    (cache,) = caches()
    assert cache.parent == Path("conf")
    assert cache.name.startswith(".")
    assert cache.stat().st_mode & 0o777 == 0o600
    fail()
    code, offline, error = run(*command, *SHOW)
    assert (code, offline) == (0, online)
    assert "starting from the cached values" in error
    assert caches() == [cache]


@both
def test_cache_does_not_hide_rejected_values_or_skip_their_check(db, run, command):
    check = ("sh", "-c", "grep -q good conf/*")
    assert run(*command, *check)[0] == 0
    assert run(*command, "--check=false", "true")[0] == 1
    db.put("a/mode", "bad")
    assert run(*command, *check)[0] == 1


@pytest.mark.parametrize("code", [Code.PERMISSION_DENIED, Code.INVALID_ARGUMENT])
def test_cache_does_not_hide_an_error_from_the_cluster(run, fail, code):
    run(*FILE, "true")
    fail(KvError(code, "rejected"))
    assert run(*FILE, "echo")[:2] == (1, b"")


def test_cached_definition_serves_in_an_outage_but_not_after_its_deletion(db, run, fail):
    command = ("run", "--service=web", "--dir=conf", *SHOW)
    db.put("service-definitions/web", '{"layers": ["a/"]}')
    assert run(*command)[:2] == (0, b"good")
    db.delete("service-definitions/web")
    assert run(*command)[:2] == (1, b"")
    fail()
    assert run(*command)[:2] == (0, b"good")


@both
@pytest.mark.parametrize("option", ["--no-cache", "--cache=named"])
def test_option_deletes_the_default_cache(run, command, option):
    run(*command, "true")
    assert run(*command, option, "true")[0] == 0
    assert caches() == []


def test_variables_are_not_cached(run):
    assert run("run", "--prefix=a/", "true")[0] == 0
    assert list(Path().iterdir()) == []


@pytest.mark.parametrize("source", ["--prefix=a/", "--service=web"])
@pytest.mark.parametrize("options", [(), ("--cache=named",), ("--dir=conf",)])
def test_only_a_wait_without_a_cache_advises_one(run, fail, monkeypatch, source, options):
    def interrupted(action, on_wait, **_):
        return with_retries(action, on_wait, Mock(side_effect=KeyboardInterrupt))

    monkeypatch.setattr(feed, "with_retries", interrupted)
    fail()
    advice = "" if options else "; with --cache FILE, later starts can proceed during an outage"
    error = run("run", source, *options, "true")[2]
    assert error.splitlines()[0] == f"kvstore: waiting: etcdserver: no leader{advice}"


def test_conflicting_options_are_rejected(run):
    code, _, error = run(*FILE, "--cache=c", "--no-cache", "true")
    assert code == 2
    assert "exclude each other" in error


def test_instances_in_one_folder_have_their_own_caches(db, run, fail):
    db.put("b/other", "second")
    other = ("run", "--prefix=b/", "--dir=conf")
    run(*DIR, "true")
    run(*other, "true")
    fail()
    assert run(*DIR, "cat", "conf/mode")[:2] == (0, b"good")
    assert run(*other, "cat", "conf/other")[:2] == (0, b"second")


@both
def test_visitor_of_a_web_root_cannot_guess_the_name(run, command):
    run(*command, "true")
    (first,) = caches()
    random_part = first.name.rpartition("-")[2].encode()
    assert not any(random_part in each.read_bytes() for each in Path("conf").iterdir())
    first.unlink()
    run(*command, "true")
    assert caches() not in ([], [first])


@both
@needs("git")
def test_git_and_apply_skip_the_cache(db, run, command):
    run(*command, "true")
    code, _, error = run("apply", "conf", "--prefix=copy/", "--yes")
    assert code == 0, error
    assert len(list(db.items("copy/"))) == 1
    subprocess.run(["git", "init", "--quiet"], check=True)
    run(*command, "true")
    status = subprocess.check_output(["git", "status", "--short", "--untracked-files=all"])
    assert b"conf/" in status
    assert b"cache" not in status


def test_there_is_no_cache_that_git_would_commit(run, monkeypatch):
    monkeypatch.setattr(default_cache, "exclude_hidden_files", lambda _: False)
    code, _, error = run(*FILE, "true")
    assert (code, caches()) == (0, [])
    assert "cannot make Git ignore a cache" in error


def test_unwritable_cache_is_only_logged(run, monkeypatch):
    monkeypatch.setattr(config_cache, "replace_file", Mock(side_effect=OSError(errno.EROFS, "no")))
    code, _, error = run(*FILE, "true")
    assert code == 0
    assert "cannot write the cache file" in error


def test_link_in_place_of_the_cache_is_neither_read_nor_followed(run):
    run(*DIR, "true")
    (path,) = caches()
    cache = ConfigCache(DefaultCachePath(path), [b"a/"])
    loaded = cache.load()
    assert loaded is not None
    target = path.rename("target").absolute()
    content = target.read_bytes()
    path.symlink_to(target)
    assert cache.load() is None
    cache.save(type(loaded.view)(9, ({b"mode": b"new"},)), 9)
    assert not path.is_symlink()
    assert target.read_bytes() == content


def test_cache_of_another_user_is_not_used(run, fail, monkeypatch):
    run(*DIR, "true")
    fail()
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    assert run(*DIR, "echo")[:2] == (1, b"")
    assert len(caches()) == 1


@pytest.mark.parametrize("kind", [ErrorKind.INVALID_AUTH_TOKEN, ErrorKind.PERMISSION_DENIED])
@pytest.mark.parametrize("command", [FILE, ("run", "--service=web", "--dir=conf")])
def test_denied_access_deletes_the_cache(db, run, fail, command, kind):
    db.put("service-definitions/web", '{"layers": ["a/"]}')
    assert run(*command, "true")[0] == 0
    fail(kind.error())
    assert run(*command, "true")[0] != 0
    assert caches() == []
