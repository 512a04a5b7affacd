"""No change takes a service's document away, or shows it half of an update."""

import json

import pytest

from kvstore import types as t
from kvstore.changes.client import run_change
from kvstore.client import op
from kvstore.errors import ErrorKind, KvError
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

READ = "/v1/config?prefix=base/&prefix=shop/&format=json"
NAMED = r"service shop reads base/ \+ shop/ in json format"


def serve(site):
    """Define a service whose base has a schema, which does not cover its override."""
    site.db.apply("base/", {"port": 80, "host": "db1"})
    site.db.apply("shop/", {"port": 81, "host": "db2"})
    schema = json.dumps({"properties": {"port": {"type": "integer"}}})
    site.client.policy_set(t.Policy(b"base/", schema=schema))
    site.define("shop", "base/", "shop/")


def flag(force, text):
    return text if force else ""


def put_from_console(site, value, force):
    batch = t.BatchRequest(success=[op.put("shop/port", value)])
    return site.change(t.ChangeRequest(batch=batch, force=force))


BREAKING = Rule(
    name="write that breaks a reader",
    prepare=serve,
    ways={
        "rest: patch": lambda site, it: site.rest(
            "PATCH", f"/v1/config?prefix=shop/{flag(it[1], '&force')}", {"port": it[0]}
        ),
        "rest: put": lambda site, it: site.rest(
            "PUT", f"/v1/kv/shop/port{flag(it[1], '?force')}", str(it[0])
        ),
        "rest: conditional put": lambda site, it: site.rest(
            "PUT", f"/v1/kv/shop/port{flag(it[1], '?force')}", str(it[0]), If_Match="*"
        ),
        "rest: put with a TTL": lambda site, it: site.rest(
            "PUT", f"/v1/kv/shop/port?ttl=60{flag(it[1], '&force')}", str(it[0])
        ),
        "rest: txn": lambda site, it: site.rest(
            "POST",
            f"/v1/txn{flag(it[1], '?force')}",
            {"then": [{"put": "shop/port", "value": str(it[0])}]},
        ),
        "python: patch": lambda site, it: site.python(
            lambda db: db.apply("shop/", {"port": it[0]}, patch=True, force=it[1])
        ),
        "python: put": lambda site, it: site.python(
            lambda db: db.put("shop/port", str(it[0]), force=it[1])
        ),
        "python: conditional put": lambda site, it: site.python(
            lambda db: db.put("shop/port", str(it[0]), if_revision=3, force=it[1])
        ),
        "cli": lambda site, it: site.cli(f"put shop/port {it[0]} {flag(it[1], '--force')}"),
        "console": lambda site, it: put_from_console(site, str(it[0]), it[1]),
    },
    outcomes=[
        Rejected("unreadable", ("many", False), NAMED, kind="breaks_reader"),
        Done("readable", (82, False), {"shop/port": "82"}),
        Done("forced", ("many", True), {"shop/port": "many"}),
    ],
)


def break_and_repair(site):
    serve(site)
    site.db.put("shop/port", "many", force=True)
    site.db.put("shop/port", "82")


REVERTING = Rule(
    name="revert that breaks a reader",
    prepare=break_and_repair,
    ways={
        "rest": lambda site, to: site.rest("POST", f"/v1/revert/shop/?revision={to}"),
        "console": lambda site, to: site.change(
            t.ChangeRequest(b"shop/", revert=t.RevertSource(revision=to))
        ),
        "cli": lambda site, to: site.cli(f"revert --prefix shop/ --to {to}"),
        "cli: history": lambda site, to: site.cli(f"history shop/port --restore {to}"),
        "python": lambda site, to: site.python(lambda db: db.revert("shop/", to)),
    },
    outcomes=[
        Rejected("unreadable", 5, NAMED, kind="breaks_reader"),
        Done("readable", 3, {"shop/port": "81"}),
    ],
)


def serve_strings(site):
    site.db.apply("shop/", {"host": "db1", "name": "shop", "port": 80})
    site.client.policy_set(t.Policy(b"shop/", schema=json.dumps({"required": ["host"]})))
    site.define("shop", "shop/")


DELETING = Rule(
    name="deletion of an imported string",
    prepare=serve_strings,
    ways={
        "rest": lambda site, key: site.rest("DELETE", f"/v1/kv/{key}"),
        "python": lambda site, key: site.python(lambda db: db.delete(key)),
        "cli": lambda site, key: site.cli(f"del {key}"),
        "console": lambda site, key: site.change(
            t.ChangeRequest(batch=t.BatchRequest(success=[op.delete(key)]))
        ),
    },
    outcomes=[
        Rejected("required", "shop/host", "reads shop/ in json format", kind="breaks_reader"),
        Done("optional", "shop/name", {"shop/name": None}),
    ],
)


def serve_sections(site):
    site.db.apply("shop/", {"port": 80, "db": {"host": "db1"}})
    site.define("shop", "shop/")


NESTING = Rule(
    name="new key above or below another",
    prepare=serve_sections,
    ways={
        "rest": lambda site, key: site.rest("PUT", f"/v1/kv/{key}", "x"),
        "rest: txn": lambda site, key: site.rest(
            "POST", "/v1/txn", {"then": [{"put": key, "value": "x"}]}
        ),
        "python": lambda site, key: site.python(lambda db: db.put(key, "x")),
        "cli": lambda site, key: site.cli(f"put {key} x"),
        "console": lambda site, key: site.change(
            t.ChangeRequest(batch=t.BatchRequest(success=[op.put(key, "x")]))
        ),
    },
    outcomes=[
        Rejected(
            "below a value", "shop/port/http", "reads shop/ in json format", kind="breaks_reader"
        ),
        Rejected("above a section", "shop/db", "reads shop/ in json format", kind="breaks_reader"),
        Done("in a section", "shop/db/name", {"shop/db/name": "x"}),
    ],
)


def test_writes_outside_layers_stay_plain(site):
    serve_sections(site)
    site.db.put("unread/port", "80")
    for key in (b"shopping/port", b"unread/port", b"unread/port/http"):
        assert not site.server.service.gate.checks_put(key, b"x")


@rows(BREAKING, REVERTING, DELETING, NESTING)
def test_rule(row, site):
    row.check(site)


def test_broken_document_can_be_changed_and_repaired(site):
    serve(site)
    site.client.put(b"shop/port", b"many")  # etcd's API stays literal.
    for patch in ({"host": "db3"}, {"port": "more"}, {"port": 82}):
        site.rest("PATCH", "/v1/config?prefix=shop/", patch)
    assert site.rest("GET", READ) == {"port": 82, "host": "db3"}


def test_rollout_that_would_break_a_reader_is_not_started(site):
    serve(site)

    def start(value, query=""):
        body = {"changes": [{"key": "shop/port", "value": value}], "steps": ["none"]}
        return site.rest("POST", f"/v1/rollouts/shop/?dry_run{query}", body)

    with pytest.raises(RejectedError, match=NAMED):
        start("many")
    with pytest.raises(RejectedError, match=NAMED):
        site.rest("PATCH", "/v1/config?prefix=shop/&steps=none", {"port": "many"})
    assert start("82")["state"] == start("many", "&force")["state"]


def test_whole_layer_can_be_deleted(site):
    serve(site)
    deletion = t.RequestOp(request_delete_range=t.DeleteRangeRequest(b"shop/", b"shop0"))
    request = t.ChangeRequest(batch=t.BatchRequest(success=[deletion]))
    assert any("reading it fails" in it for it in run_change(site.db.transport, request).warnings)
    assert not list(site.db.items("shop/"))


def test_put_over_an_untyped_key_is_checked_if_it_may_lose_its_type(site):
    site.db.txn(then=[op.put("base/port", "80"), op.put("shop/port", "81")])
    schema = json.dumps({"properties": {"port": {"type": "integer"}}})
    site.client.policy_set(t.Policy(b"base/", schema=schema))
    site.define("shop", "base/", "shop/")
    assert not site.server.service.gate.checks_put(b"shop/port", b"82")
    with pytest.raises(RejectedError, match=NAMED):
        site.rest("PUT", "/v1/kv/shop/port", "many")


def test_client_is_listed_until_it_is_forgotten_and_never_rejects_a_write(site):
    site.db.apply("shop/", {"port": 80})
    site.rest("GET", "/v1/config?prefix=shop/&format=env")
    assert site.rest("PATCH", "/v1/config?prefix=shop/", {"path": "/"})["warnings"] == []
    assert site.cli("readers mail/ --forget 127.0.0.1") == "forgot 0 readers\n"
    assert site.rest("DELETE", "/v1/readers/shop/?address=192.0.2.1") == {"forgotten": 0}
    assert site.cli("readers shop/ --forget 127.0.0.1") == "forgot 1 reader\n"


@pytest.mark.parametrize(
    ("prefix", "force", "is_rejected"),
    [(b"shop/", False, True), (b"shop/", True, False), (b"mail/", False, False)],
)
def test_several_transactions_need_force_if_the_layer_has_a_reader(
    site, prefix, force, is_rejected
):
    serve(site)
    keys = [t.SourceKey(b"%d" % number, b"x" * 900_000) for number in range(2)]
    request = t.ChangeRequest(prefix, keys=t.KeysSource(keys), force=force)
    if is_rejected:
        with pytest.raises(KvError, match="2 transactions, and service shop") as raised:
            run_change(site.db.transport, request)
        assert ErrorKind.PARTIAL_UPDATE.matches(raised.value)
        assert "raise the members' --max-request-bytes" in raised.value.message
    else:
        assert run_change(site.db.transport, request).transactions == 2
    assert (site.db.get(prefix + b"0") is None) == is_rejected


def test_backup_is_restored_in_several_transactions_despite_a_reader(site):
    serve(site)
    keys = [t.PastKey(b"shop/%d" % each, t.KeyVersion(value=b"x" * 900_000)) for each in range(2)]
    request = t.ChangeRequest(b"shop/", revert=t.RevertSource(backup=keys))
    assert run_change(site.db.transport, request).transactions == 2
    assert [item.key for item in site.db.items("shop/")] == ["shop/0", "shop/1"]


def test_put_that_its_own_policy_rejects_warns_about_no_reader(site):
    serve(site)
    site.define("base", "base/")
    with pytest.raises(RejectedError, match="is not an integer") as raised:
        site.cli("put base/port many")
    assert "reading it fails" not in str(raised.value)
