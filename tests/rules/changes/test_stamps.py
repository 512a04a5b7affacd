"""An export to standard output does not undo later changes, however it is sent back."""

import json
import re
from pathlib import Path
from unittest import mock

import pytest

from kvstore.client import attributed
from kvstore.errors import Code, KvError
from tests.kvstore.tools.gitops.repositories import commit, isolate
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

UPLOAD = "/v1/config?prefix=shop/&format=yaml"
STORED = {"shop/greeting": "hello", "shop/pool": "small", "shop/zone": "west"}
GREETED = {"shop/greeting": "bonjour"}


def export(site):
    return site.cli("export --format document shop/ -")


def export_before_each_change(site):
    """Write edited exports that lack three changes, two, one and none."""
    for name, change in (
        ("changed", lambda: site.db.put("shop/pool", "large")),
        ("added", lambda: site.db.put("shop/debug", "verbose")),
        ("deleted", lambda: site.db.delete("shop/zone")),
        ("fresh", lambda: None),
    ):
        Path(f"{name}.yaml").write_text(export(site).replace("hello", "bonjour"))
        change()
    stale = Path("deleted.yaml").read_text()
    Path("unstamped.yaml").write_text(stale.partition("# stamp")[0])
    Path("other-cluster.yaml").write_text(re.sub(r"of cluster \w+", "of cluster 0", stale))
    Path("other-prefix.yaml").write_text(stale.replace('"shop/"', '"staging/"'))


def upload(send, name, force=False):
    return send("PUT", UPLOAD + "&force=true" * force, Path(f"{name}.yaml").read_text())


def apply(site, name, force=False):
    return site.cli(f"apply --yes --prune --prefix shop/ {name}.yaml" + " --force" * force)


def apply_in_python(site, name, force=False):
    text = Path(f"{name}.yaml").read_text()
    return site.python(lambda db: db.apply("shop/", text, force=force))


def import_in_console(site, name, force=False):
    """Parse, preview and commit a file, as the page does."""
    text = Path(f"{name}.yaml").read_text()
    parsed = site.console("POST", "/ui/convert/parse?name=a.yaml&prefix=shop/", text)
    keys = {"keys": [{"name": key, "value": value} for key, value in parsed["keys"]]}
    request = {"prefix": parsed["prefix"], "keys": keys, "prune": True, "force": force}
    request["stamp"] = parsed.get("stamp", "")
    plan = site.console("POST", "/ui/change", request | {"dry_run": True})
    if "rejection" in plan:
        raise RejectedError(plan["rejection"]["message"], plan["rejection"]["kind"])
    site.console("POST", "/ui/change", request)
    return plan


def names_the_undone_key(_site, result):
    assert re.search(r"shop/zone [^\n]* undoes that", str(result))


WAYS = {
    "rest": lambda site, it: upload(site.rest, *it),
    "console": lambda site, it: upload(site.console, *it),
    "cli": lambda site, it: apply(site, *it),
    "python": lambda site, it: apply_in_python(site, *it),
}
RESTORED = GREETED | {"shop/zone": "west"}
STAMP = Rule(
    name="stamped export",
    given=STORED,
    prepare=export_before_each_change,
    ways=WAYS | {"console: import": lambda site, it: import_in_console(site, *it)},
    outcomes=[
        Rejected(
            "changed",
            ["changed"],
            "shop/debug, shop/pool(,| and) shop/zone changed after",
            kind="keys_changed",
        ),
        Rejected(
            "added", ["added"], "shop/debug(,| and) shop/zone changed after", kind="keys_changed"
        ),
        Rejected(
            "deleted",
            ["deleted"],
            "shop/zone changed after .* was exported.*([Ff]orce|repeat any edits$)",
            kind="keys_changed",
        ),
        Done("fresh", ["fresh"], GREETED),
        Done("forced", ["deleted", True], RESTORED, names_the_undone_key),
        Done("without its stamp", ["unstamped"], RESTORED),
        Done("of another cluster", ["other-cluster"], RESTORED),
        Done("of another prefix", ["other-prefix"], RESTORED),
    ],
)


def compact_a_deletion(site):
    """Write two exports that add a key, of which one lacks a compacted deletion."""
    Path("deleted.yaml").write_text("debug: verbose\n" + export(site))
    site.db.delete("shop/zone")
    Path("fresh.yaml").write_text("debug: verbose\n" + export(site))
    site.cli(f"compaction {site.db.put('other', '1')}")


COMPACTED = Rule(
    name="stamped export after a compaction",
    given=STORED,
    prepare=compact_a_deletion,
    ways=STAMP.ways,
    outcomes=[
        Rejected("deleted", ["deleted"], "(?<!, )shop/zone changed after", kind="keys_changed"),
        Done("new key", ["fresh"], {"shop/debug": "verbose"}),
        Done("forced", ["deleted", True], {"shop/debug": "verbose", "shop/zone": "west"}),
    ],
)


@rows(STAMP, COMPACTED)
def test_rule(row, site):
    row.check(site)


@pytest.fixture
def exported(site):
    for key, value in STORED.items():
        site.db.put(key, value)
    return export(site)


def test_one_export_is_edited_and_sent_repeatedly_in_every_way(site, exported):
    for way, send in WAYS.items():
        # The key is deleted and added again in turn.
        text = exported if way in ("console", "python") else re.sub("zone: .*\n", "", exported)
        Path("shop.yaml").write_text(text.replace("hello", way))
        send(site, ["shop"])
        assert site.contents()["shop/greeting"] == way
        assert ("shop/zone" in site.contents()) == ("zone" in text)


def test_upload_ignores_the_stamp_with_the_current_etag(site, exported):
    site.db.put("shop/pool", "large")
    with pytest.raises(RejectedError, match=r"^409"):
        site.rest("PUT", UPLOAD, exported, If_Match="*")
    etag = site.rest("PATCH", "/v1/config?prefix=shop/&dry_run", {})["etag"]
    site.rest("PUT", UPLOAD, exported, If_Match=etag)
    assert site.contents() == STORED


def test_upload_from_a_git_commit_ignores_the_stamp(site, exported):
    site.db.put("shop/pool", "large")
    with attributed("", "5c1f0ab3"):
        site.db.apply("shop/", exported)
    assert site.contents() == STORED
    assert site.db.history("shop/pool")[-1].commit == "5c1f0ab3"


def test_upload_restores_a_prefix_that_is_empty(site, exported):
    site.cli("del --prefix shop/")
    site.rest("PUT", UPLOAD, exported)
    assert site.contents() == STORED


@pytest.mark.parametrize("way", ["rest", "python"])
def test_unreadable_history_does_not_let_an_export_undo_a_deletion(site, exported, way):
    Path("shop.yaml").write_text(exported)
    site.db.delete("shop/zone")
    failure = KvError(Code.RESOURCE_EXHAUSTED, "the history is unreadable")
    with (
        mock.patch.object(site.server.service, "history", lambda *it: it[-1](failure)),
        pytest.raises(RejectedError, match="the history is unreadable"),
    ):
        WAYS[way](site, ["shop"])
    assert "shop/zone" not in site.contents()


def is_only_a_plan(text):
    """Check that nothing follows a command's summary, as a notice on standard error would."""
    return re.search(r"revision \d+\n\Z", text) is not None


@pytest.fixture(params=["yaml", "document"])
def printed(request, site, exported, tmp_path, monkeypatch):
    """Return a function that exports to standard output. Its result edits and applies that."""
    isolate(monkeypatch, tmp_path)

    def print_export():
        text = site.cli(f"export --format {request.param} shop/ -")

        def send(greeting, name="shop"):
            Path(f"{name}.yaml").write_text(text.replace("hello", greeting))
            return apply(site, name)

        return send

    return print_export


def test_apply_accepts_only_the_versions_from_its_own_export(site, printed):
    mine, theirs = printed(), printed()
    for greeting in ("hola", "ciao"):
        assert is_only_a_plan(mine(greeting))
    with pytest.raises(RejectedError, match="shop/greeting was changed after the export"):
        theirs("hej")
    site.db.delete("shop/zone")
    with pytest.raises(RejectedError, match="shop/zone was deleted after the export"):
        mine("salut")
    assert site.contents() == {"shop/greeting": "ciao", "shop/pool": "small"}


def test_apply_ignores_the_stamp_in_git_even_without_the_command(
    site, printed, tmp_path, monkeypatch
):
    send = printed()
    commit(tmp_path / "repository", {"shop.yaml": ""})
    site.db.put("shop/pool", "large")
    send("hola", "repository/shop")
    site.db.put("shop/pool", "large")
    monkeypatch.setenv("PATH", "")
    send("bonjour", "repository/shop")
    assert site.contents() == STORED | GREETED


@pytest.mark.parametrize("source", ["shop.json", "shop"])
def test_apply_reads_the_stamp_of_a_console_export(site, exported, source):
    cluster = site.console("GET", "/ui/session")["cluster_id"]
    origin = {"prefix": "c2hvcC8=", "revision": site.db.put("other", "1"), "cluster_id": cluster}
    stamp = site.console("POST", "/ui/convert/stamp", origin | {"names": []})
    file = {"prefix": "shop/", "stamp": stamp, "keys": {"pool": "medium"}}
    Path("shop.json").write_text(json.dumps(file))
    Path("shop").mkdir()
    Path("shop/.kvstore.yaml").write_text(f"prefix: shop/\n{stamp}")
    Path("shop/pool").write_text("medium")
    site.cli(f"apply --yes {source}")
    site.db.put("shop/pool", "large")
    with pytest.raises(RejectedError, match="shop/pool was changed after the export"):
        site.cli(f"apply --yes {source}")


def test_stamp_does_not_apply_to_another_prefix_or_to_the_past(site, exported):
    Path("shop.yaml").write_text(site.cli("export shop/ -"))
    revision = site.db.put("prod/pool", "large")
    assert is_only_a_plan(site.cli("apply -y --prefix prod/ shop.yaml"))
    site.db.put("shop/pool", "large")
    Path("shop.yaml").write_text(site.cli(f"export --rev {revision} shop/ -"))
    assert is_only_a_plan(site.cli("apply -y shop.yaml"))
    assert site.contents()["shop/pool"] == "small"
