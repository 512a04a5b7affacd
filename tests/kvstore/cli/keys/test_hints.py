"""The commands for keys keep hints, and report a change of type."""

import pytest

from kvstore.cli.migrate.make_mirror import _may_have_hints
from kvstore.client import Client, op
from kvstore.client.settings.config_cache import ConfigCache
from kvstore.client.settings.config_feed import ConfigView
from kvstore.tools.programs.environment import flat_keys
from kvstore.tools.programs.feed import Rejected
from kvstore.types import BatchRequest, KeyHint, calls

pytest_plugins = ["kvstore.testing.fixtures"]


def put(db, value, hint, *operations):
    writes, hints = [op.put("app/a", value), *operations], [KeyHint(b"app/a", hint)]
    Client.of(db.transport).call(calls.BATCH, BatchRequest(success=writes, hints=hints))
    return str(db.get("app/a").revision)


def test_put_warns_only_if_the_text_has_another_type(run, db):
    put(db, "1", "number")
    assert run("put", "app/a", "2") == (0, b"OK\n", "")
    assert run("put", "app/a", "two")[0] == 1
    code, _, err = run("put", "app/a", "two", "--force")
    assert (code, "warning: app/a: the value is not a number" in err) == (0, True)


@pytest.mark.parametrize("has_marker", [False, True])
@pytest.mark.parametrize(
    "command", ["history app/a --restore {0}", "revert {1}", "revert --prefix app/ --to {0}"]
)
def test_undo_restores_the_type_of_an_unchanged_value_without_markers(run, db, command, has_marker):
    marker = "app/.types/a=number/"
    good = put(db, "1", ":A", op.put(marker, "")) if has_marker else put(db, "1", "number:A")
    bad = put(db, "1", "string:B", op.delete(marker))
    assert run(*command.format(good, bad).split())[0] == 0
    assert [item.key for item in db.items("app/")] == ["app/a"]
    assert db.history("app/a")[-1].hint == "number:A"
    assert b"changed app/a (type: string -> number)" in run("history", "app/", "--prefix")[1]


def test_later_change_of_type_stops_a_revert(run, db):
    revision = put(db, "1", "number")
    put(db, "1", "string")
    assert "app/a changed since then" in run("revert", revision)[2]


def test_mirror_notices_hints(db):
    db.put("app/a", "1")
    assert not _may_have_hints(Client.of(db.transport), b"app/")
    put(db, "1", "number")
    assert _may_have_hints(Client.of(db.transport), b"app/")


def test_cache_is_rewritten_when_only_a_hint_changes(tmp_path):
    cache = ConfigCache(tmp_path / "cache", [b"app/"])
    for revision, hint in enumerate(("number", "string"), 1):
        view = ConfigView(revision, ({b"a": b"1"},), hints=({b"a": hint},))
        cache.save(view, revision)
        cached = cache.load()
        assert cached is not None
        assert cached.view.contents() == view.contents()


def test_run_expands_a_whole_file_and_passes_lists_as_json():
    whole = {b"": b"{db: {host: a, port: 1}, ids: [1], proxy: null}", b"db/host": b"b"}
    override = {b"db.port": b"2", b"zones": b"[eu]"}
    assert flat_keys(ConfigView(1, (whole, override), hints=({}, {b"zones": "json"}))) == {
        b"db/host": b"b",
        b"db/port": b"2",
        b"ids": b"[1]",
        b"proxy": b"",
        b"zones": b'["eu"]',
    }
    marked = ConfigView(1, ({b"a": b'["no"\t, "b"]'},), hints=({b"a": "json"},))
    assert flat_keys(marked) == {b"a": b'["no", "b"]'}
    with pytest.raises(Rejected, match="invalid JSON at line 1"):
        flat_keys(ConfigView(1, ({b"": b'{"a": '},)))
