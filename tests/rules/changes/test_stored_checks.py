"""A write is checked against definitions and the layout, with the member's own access."""

import json

import pytest

from kvstore import types as t
from kvstore.changes.client import run_change
from kvstore.client import op
from kvstore.errors import ErrorKind, KvError
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

SHOP, LOCAL = "config/shop/", "config/shop-local/"
READ = f"/v1/config?prefix={SHOP}&prefix={LOCAL}&format=json"


def batch(*operations):
    return t.ChangeRequest(batch=t.BatchRequest(success=list(operations)))


def store(site):
    """Store a service in the layout, without a definition or a reader."""
    site.db.apply(SHOP, {"debug": True, "port": 80, "db": {"host": "a", "pin": "1"}, "tls": None})
    site.client.policy_set(t.Policy(b"config/shop/db/pin", secret=True))
    site.db.txn(
        then=[op.put(LOCAL + "debug", "false"), op.put("config/plain/port", "80")], force=True
    )


LAYOUT = Rule(
    name="put in the layout",
    prepare=store,
    ways={
        "rest": lambda site, it: site.rest("PUT", f"/v1/kv/{it[0]}", it[1]),
        "python": lambda site, it: site.python(lambda db: db.put(*it)),
        "cli": lambda site, it: site.cli(f"put {it[0]} {it[1]}"),
        "console": lambda site, it: site.change(batch(op.put(*it))),
    },
    outcomes=[
        Rejected("mistyped override", (LOCAL + "debug", "off"), "not true or", kind="wrong_type"),
        Rejected("mistyped secret", ("secrets/shop/port", "x"), "not a number", kind="wrong_type"),
        Rejected("unmasked", (LOCAL + "db/pin", "2"), "overrides the", kind="unmasks_secret"),
        Rejected("below", (SHOP + "port/http", "1"), "would be below", kind="breaks_reader"),
        Rejected("above", (SHOP + "db", "off"), "would be below", kind="breaks_reader"),
        Done("fitting override", (LOCAL + "port", "81"), {LOCAL + "port": "81"}),
        Done("below a null", (SHOP + "tls/cert", "a"), {SHOP + "tls/cert": "a"}),
        Done("no format is assumed", (SHOP + "path", "/"), {SHOP + "path": "/"}),
        Done("no file", ("config/plain/port/http", "1"), {"config/plain/port/http": "1"}),
    ],
)


def keeps_boolean(site, _):
    assert site.rest("GET", READ)["debug"] is False
    assert site.db.get(LOCAL + "debug").revision == site.client.get(b"\0", b"\0").header.revision


TYPED_DELETION = Rule(
    name="deletion of a typed key that has an override",
    prepare=store,
    ways={
        "rest": lambda site, name: site.rest("DELETE", f"/v1/kv/{SHOP}{name}"),
        "rest: patch": lambda site, name: site.rest(
            "PATCH", f"/v1/config?prefix={SHOP}", {name: None}
        ),
        "python": lambda site, name: site.python(lambda db: db.delete(SHOP + name)),
        "cli": lambda site, name: site.cli(f"del {SHOP}{name}"),
        "cli: txn": lambda site, name: site.cli("txn", f"\ndel {SHOP}{name}\n".encode()),
        "console": lambda site, name: site.change(batch(op.delete(SHOP + name))),
    },
    outcomes=[Done("keeps the type", "debug", {SHOP + "debug": None}, keeps_boolean)],
)


@rows(LAYOUT, TYPED_DELETION)
def test_rule(row, site):
    row.check(site)


def test_override_keeps_its_type_when_a_whole_file_loses_the_property(site):
    upload = f"/v1/config?prefix={SHOP}&format=json&whole&prune=true"
    site.rest("PUT", upload, {"port": 80, "db": {"size": 1}, "name": "a"})
    site.db.txn(
        then=[op.put(LOCAL + "port", "81"), op.put(LOCAL + "db", '{"size": 2}')], force=True
    )
    site.rest("PUT", upload, {"name": "a"})
    assert site.rest("GET", READ) == {"name": "a", "port": 81, "db": {"size": 2}}


def test_override_follows_a_retyped_base_and_ignores_a_retired_one(site):
    store(site)
    revision = site.db.get(LOCAL + "debug").revision
    site.rest("PATCH", f"/v1/config?prefix={SHOP}", {"debug": "auto"})
    assert site.rest("GET", READ)["debug"] == "false"
    site.rest("PATCH", f"/v1/config?prefix={SHOP}", {"debug": True})
    site.cli(f"del --prefix {SHOP}")
    assert site.db.get(LOCAL + "debug").revision == revision


def test_deletion_is_rejected_if_it_cannot_record_the_type(site):
    store(site)
    with pytest.raises(RejectedError, match="because a rollout changes only") as raised:
        site.rest("PATCH", f"/v1/config?prefix={SHOP}&steps=none", {"debug": None})
    assert raised.value.kind == "wrong_type"
    site.client.policy_set(t.Policy(LOCAL.encode(), require_rollout=True))
    with pytest.raises(RejectedError, match=f"first record it .* {LOCAL} --rollout`"):
        site.cli(f"del {SHOP}debug")
    site.cli(f"del {SHOP}debug --force")


def test_later_layer_is_marked_unless_the_first_one_goes_too(site):
    site.db.txn(then=[op.put(SHOP + "a", "1"), op.put(LOCAL + "a", "2")])
    site.rest("DELETE", f"/v1/kv/{LOCAL}a")
    assert site.contents() == {SHOP + "a": "1", LOCAL: ""}
    site.db.txn(then=[op.delete(LOCAL), op.put(LOCAL + "a", "2")])
    site.change(batch(op.delete(SHOP + "a"), op.delete(LOCAL + "a")))
    assert site.contents() == {}


def test_prune_of_the_parent_folder_is_rejected(site):
    store(site)
    with pytest.raises(RejectedError, match=r"no keys for .*config/shop/") as raised:
        site.rest("PUT", "/v1/config?prefix=config/&format=json&prune=true", {"port": 1})
    assert raised.value.kind == "empties_layer"


def test_each_stored_or_written_host_is_checked(site):
    site.db.apply("app/", {"debug": True, "db": {"host": "a"}})
    site.define("app", "app/", "hosts/{host}/app/", formats="json env")
    with pytest.raises(RejectedError, match="not true or false"):
        site.rest("PUT", "/v1/kv/hosts/web1/app/debug", "off")
    site.rest("PUT", "/v1/kv/hosts/web1/mail/debug", "off")
    site.rest("PUT", "/v1/kv/hosts/web2/app/debug", "false")
    site.cli("del app/debug")
    assert site.rest("GET", "/v1/config?service=app&host=web2&format=json")["debug"] is False


def test_required_property_may_come_from_another_layer_of_a_definition(site):
    site.db.apply("base/", {"host": "db"})
    schema = json.dumps({"required": ["host", "port"]})
    site.client.policy_set(t.Policy(b"app/", schema=schema))
    with pytest.raises(RejectedError, match="required"):
        site.rest("PATCH", "/v1/config?prefix=app/", {"port": 1})
    site.define("app", "base/", "app/")
    site.rest("PATCH", "/v1/config?prefix=app/", {"port": 1})


def test_change_that_exceeds_one_request_is_checked_for_secrets(site):
    store(site)
    keys = [t.SourceKey(b"%d" % number, b"x" * 900_000) for number in range(3)]
    source = t.KeysSource([*keys, t.SourceKey(b"db/pin", b"2")])
    with pytest.raises(KvError, match="overrides the secret") as raised:
        run_change(site.db.transport, t.ChangeRequest(LOCAL.encode(), keys=source, force=True))
    assert ErrorKind.UNMASKS_SECRET.matches(raised.value)
