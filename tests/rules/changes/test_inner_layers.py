"""A prune does not empty a reader's layer below its prefix, unless its source once had it."""

import shutil
from pathlib import Path

import pytest

from kvstore import types as t
from tests.kvstore.tools.gitops.repositories import commit, git, isolate, write
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

EMPTIES = "would empty a reader's layer: the source has no keys for svc/b/"


def read(site):
    site.define("b", "svc/b/")


def serve(site):
    for name in ("svc/a/", "svc/b/"):
        site.db.apply(name, {"port": 1})
    site.db.apply("staging/", {"host": "db"})
    write(Path(), {"app.yaml": "host: db\n", "app/host": "db"})
    read(site)


def flag(force, text):
    return text if force else ""


def import_keys(site, prefix, force):
    keys = t.KeysSource([t.SourceKey(b"host", b"db")])
    return site.change(t.ChangeRequest(prefix.encode(), keys=keys, prune=True, force=force))


def apply(source):
    return lambda site, it: site.cli(
        f"apply {source} --prefix {it[0]} --prune --yes {flag(it[1], '--force')}"
    )


PARENT = Rule(
    name="prune at the parent of a layer",
    prepare=serve,
    ways={
        "cli: file": apply("app.yaml"),
        "cli: folder": apply("app"),
        "cli: promote": lambda site, it: site.cli(
            f"promote staging/ {it[0]} --yes {flag(it[1], '--force')}"
        ),
        "rest": lambda site, it: site.rest(
            "PUT",
            f"/v1/config?prefix={it[0]}&format=json&prune=true{flag(it[1], '&force')}",
            {"host": "db"},
        ),
        "python": lambda site, it: site.python(
            lambda db: db.apply(it[0], {"host": "db"}, prune=True, force=it[1])
        ),
        "console": lambda site, it: import_keys(site, *it),
    },
    outcomes=[
        Rejected("parent", ("svc/", False), f"{EMPTIES}.*[Ff]orce", kind="empties_layer"),
        Done("the layer itself", ("svc/b/", False), {"svc/b/host": "db", "svc/b/port": None}),
        Done(
            "forced",
            ("svc/", True),
            {"svc/host": "db", "svc/a/port": None, "svc/b/port": None, "svc/b/": ""},
        ),
    ],
)


@rows(PARENT)
def test_rule(row, site):
    row.check(site)


def test_layer_that_would_keep_only_a_secret_is_protected(site):
    serve(site)
    site.cli("put svc/b/pin 1234 --secret")
    with pytest.raises(RejectedError, match=EMPTIES):
        site.cli("apply app.yaml --prefix svc/ --prune --yes")


@pytest.mark.parametrize("kind", ["plain", "uncommitted", "committed", "shallow"])
@pytest.mark.parametrize("is_own", [True, False])
def test_tree_empties_only_a_layer_that_came_from_it(site, monkeypatch, tmp_path, kind, is_own):
    isolate(monkeypatch, tmp_path)
    top = tmp_path / "first"
    files = {"svc/a/port": "1", **({"svc/b/port": "1"} if is_own else {})}
    (write if kind == "plain" else commit)(top, files)
    site.cli("apply first/svc --prefix svc/ --yes")
    if is_own:
        shutil.rmtree(top / "svc/b")
    else:
        site.db.apply("svc/b/", {"port": 1})
    read(site)
    if kind in ("committed", "shallow"):
        commit(top, {})
    if kind == "shallow":
        git(top, "clone", "--depth=1", top.as_uri(), top := tmp_path / "second")
    command = f"apply {top}/svc --prefix svc/ --prune --yes"
    if is_own:
        assert "warning" not in site.cli(command)
        assert site.contents("svc/") == {"svc/a/port": "1", "svc/b/": ""}
    else:
        with pytest.raises(RejectedError, match=EMPTIES):
            site.cli(command)


def test_amended_commit_may_rename_a_layer(site, monkeypatch, tmp_path):
    isolate(monkeypatch, tmp_path)
    top, command = tmp_path / "first", "apply first/svc --prefix svc/ --prune --yes"
    commit(top, {"svc/a/port": "1", "svc/a/host": "db"})
    commit(top, {"svc/b/port": "1"})
    site.cli(command)
    read(site)
    git(top, "mv", "svc/b", "svc/c")
    git(top, "commit", "--amend", "--message=renamed")
    with pytest.raises(RejectedError, match=EMPTIES):
        site.cli("apply first/svc/a --prefix svc/ --prune --yes")
    site.cli(command)
    assert [item.key for item in site.db.items("svc/b/")] == ["svc/b/"]


def test_stale_source_also_names_the_layers_that_it_would_empty(site, monkeypatch, tmp_path):
    isolate(monkeypatch, tmp_path)
    top = tmp_path / "first"
    commit(top, {"svc/a/port": "1"})
    git(top, "clone", top.as_uri(), tmp_path / "second")
    commit(top, {"svc/b/port": "1"})
    site.cli("apply first/svc --prefix svc/ --yes")
    read(site)
    with pytest.raises(RejectedError, match=f"(?s)Before you force it.*{EMPTIES}"):
        site.cli("apply second/svc/a --prefix svc/ --prune --yes")


def test_section_can_be_removed_from_a_stamped_export(site):
    serve(site)
    text = site.cli("export --format document svc/ -")
    Path("svc.yaml").write_text(text.replace("b:\n  port: 1\n", ""))
    site.cli("apply svc.yaml --prefix svc/ --prune --yes")
    assert [item.key for item in site.db.items("svc/")] == ["svc/a/port", "svc/b/"]
