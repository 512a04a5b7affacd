"""Every way to remove a value keeps its override's type, and a required layer's mark."""

from pathlib import Path

import pytest

from kvstore import types as t
from kvstore.client import op
from kvstore.errors import KvError
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rule, rows

SHOP, LOCAL = "config/shop/", "config/shop-local/"
READ = "/v1/config?service=shop&format=json"


def store(site):
    site.db.apply(SHOP, {"a": 1, "b": 2, "f": {"debug": True}})
    site.db.put(LOCAL + "f/debug", "false")
    site.define("shop", SHOP, LOCAL)


def apply(site, text):
    Path("shop.yaml").write_text(text)
    site.cli(f"apply shop.yaml --prefix {SHOP} --prune --yes")


def upload(site, text):
    site.rest("PUT", f"/v1/config?prefix={SHOP}&format=yaml&prune=true", text.encode())


@pytest.mark.parametrize("write", [apply, upload])
@pytest.mark.parametrize("rest", ["", "f:\n  debug:\n", "f: {debug: null}\n", "f: {debug: 5}\n"])
def test_override_keeps_its_type_when_a_file_takes_it_away(site, write, rest):
    store(site)
    write(site, f"a: 1\nb: 2\n{rest}")
    assert site.rest("GET", READ)["f"]["debug"] is False


@pytest.mark.parametrize("deletion", [op.delete(SHOP + "f/debug"), op.delete_prefix(SHOP + "f/")])
def test_python_transaction_keeps_the_type(site, deletion):
    store(site)
    result = site.db.txn(then=[op.get(SHOP + "a"), deletion])
    assert [each.value for each in result.items] == [b"1"]
    assert site.rest("GET", READ)["f"]["debug"] is False


def test_python_transaction_is_checked_unless_it_is_forced(site):
    store(site)
    writes = [op.put("other", "1"), op.put(LOCAL + "a", "many")]
    with pytest.raises(KvError, match="not a number"):
        site.db.txn(when=[op.exists("other")], otherwise=writes)
    site.db.txn(then=[*writes, op.delete(SHOP + "f/debug")], force=True)
    assert site.rest("GET", READ) == {"a": "many", "b": 2, "f": {"debug": "false"}}


def is_served(site, _):
    assert site.rest("GET", READ)["f"]["debug"] is True


CLEARED = Rule(
    name="deletion of a later required layer",
    prepare=store,
    ways={
        "rest": lambda site, it: site.rest(
            "POST", "/v1/txn", {"then": [{"delete": it, "prefix": True}]}
        ),
        "python": lambda site, it: site.python(lambda db: db.delete_prefix(it)),
        "python: txn": lambda site, it: site.python(lambda db: db.txn(then=[op.delete_prefix(it)])),
        "cli": lambda site, it: site.cli(f"del --prefix {it}"),
        "cli: txn": lambda site, it: site.cli("txn", f"\ndel --prefix {it}\n".encode()),
        "console": lambda site, it: site.change(
            t.ChangeRequest(batch=t.BatchRequest(success=[op.delete_prefix(it)]))
        ),
    },
    outcomes=[
        Done("the layer", LOCAL, {LOCAL + "f/debug": None, LOCAL: ""}, is_served),
        Done("its last folder", LOCAL + "f/", {LOCAL + "f/debug": None, LOCAL: ""}, is_served),
    ],
)


@rows(CLEARED)
def test_rule(row, site):
    row.check(site)


def test_wider_range_spares_the_mark_and_counts_all_its_keys(site):
    store(site)
    site.db.put("config/shop-a", "1")
    assert site.cli("del config/shop- config/shop. --force").split()[0] == "2"
    assert site.contents("config/shop-") == {LOCAL: ""}


def test_moved_layer_is_marked(site):
    store(site)
    site.cli(f"mv --prefix {LOCAL} old/")
    is_served(site, None)


@pytest.mark.parametrize("prefixes", [["config/"], [SHOP, LOCAL]])
def test_retired_service_leaves_no_mark(site, prefixes):
    store(site)
    for prefix in prefixes:
        site.cli(f"del --prefix {prefix}")
    assert site.contents("config/") == {}


def test_undo_includes_the_recorded_type(site):
    store(site)
    site.cli(f"del {SHOP}f/debug")
    site.cli(f"undo {SHOP}")
    assert site.db.get(SHOP + "f/debug").value == b"true"
    assert site.rest("GET", READ)["f"]["debug"] is False


def test_cause_is_shown_if_it_lies_in_layers_that_the_writer_may_read(site):
    site.db.apply(SHOP, {"a": 1})
    site.db.apply("secrets/shop/", {"a": 2, "pin": 1})
    site.define("shop", SHOP, "secrets/shop/", formats="json env")
    token = site.cli(f"token create ci --write {SHOP}").split()[0]
    site.client.user_add("root", "secret")
    site.client.user_grant_role("root", "root")
    site.client.auth_enable()
    with pytest.raises(RejectedError, match=r"json document: .config/shop/a/b.: a key above"):
        site.rest("PUT", f"/v1/kv/{SHOP}a/b", "1", Authorization=f"Bearer {token}")
