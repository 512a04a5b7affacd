"""A write changes a secret only if it names it, and never gives it an unmasked key by accident."""

from unittest import mock

import pytest

from kvstore import types as t
from kvstore.cli.keys.editor import Draft
from kvstore.client import op
from tests.rules.changes.secret_steps import mask, uploads
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

PIN = "shop/db/pin"
SHOP = {"shop/db/host": "db1", PIN: "hunter2"}
NEW_HOST = {"shop/db/host": "db2"}
EMPTY_VALUES: list[object] = ["", "********", [], {}]
PLACEHOLDERS = ['"********"', '""', "", "null", "[]", "{}"]


def lists_pin(_site, result):
    """Each way lists the kept secret, and does not warn about it."""
    if isinstance(result, str):
        assert f"keeping the stored secret {PIN}" in result
        assert "warning" not in result
        assert f"{PIN} (--prune deletes" not in result
    elif isinstance(result, dict):
        assert result["kept_secrets"] in ([{"key": PIN}], ["c2hvcC9kYi9waW4="])
        assert not result.get("warnings")
    else:
        assert result.kept_secrets == [PIN.encode()]
        assert not result.warnings


def with_pin(value):
    return (f"db:\n  host: db2\n  pin: {value}",)


RESPELLED = ("db.host=db1\ndb.pin=hunter3", "properties")
FLAT_HOST = {"shop/db/host": None, "shop/db.host": "db1"}

UPLOAD = Rule(
    name="upload beside a secret",
    given=SHOP,
    prepare=mask(PIN),
    ways=uploads("shop/"),
    outcomes=[
        Done("absent", ("db: {host: db2}",), NEW_HOST, lists_pin),
        Done("absent, forced", ("db: {host: db2}", "yaml", "force"), NEW_HOST, lists_pin),
        *(Done(f"<{each}>", with_pin(each), NEW_HOST, lists_pin) for each in PLACEHOLDERS),
        Done("empty parent", ("db:\nport: 80",), {"shop/db/host": None, "shop/port": "80"}),
        Done("empty in another spelling", ("db.host=db1\ndb.pin=", "properties"), FLAT_HOST),
        Done("mask in another spelling", ("db.host=db1\ndb.pin=********", "properties"), FLAT_HOST),
        Done("real value", with_pin("hunter3"), NEW_HOST | {PIN: "hunter3"}),
        Done("zero", with_pin("0"), NEW_HOST | {PIN: "0"}),
        Done("quoted null", with_pin('"null"'), NEW_HOST | {PIN: "null"}),
        Done("object", with_pin("{a: b}"), NEW_HOST | {PIN: None, f"{PIN}/a": "b"}),
        Rejected("value for its parent", ("db: off",), f"shop/db would replace.*kvstore del {PIN}"),
        Rejected("another spelling", RESPELLED, "kvstore policy set shop/db.pin --secret"),
        Rejected("another spelling, forced", (*RESPELLED, "force"), "would unmask a secret"),
        Rejected("variable", ("DB_PIN=hunter3", "env"), f"DB_PIN is another spelling of.*{PIN}"),
        Done(
            "another spelling, unmasked",
            (*RESPELLED, "unmask"),
            FLAT_HOST | {PIN: None, "shop/db.pin": "hunter3"},
        ),
    ],
)

PARTIAL_UPLOAD = Rule(
    name="upload that deletes nothing",
    given=SHOP,
    prepare=mask(PIN),
    ways=uploads("shop/", prune=False),
    outcomes=[
        Done("absent", ("db: {host: db2}",), NEW_HOST, lists_pin),
        Done("placeholder", with_pin('""'), NEW_HOST, lists_pin),
        Done("placeholder in another spelling", ("db.pin=", "properties"), {}, lists_pin),
        Done("value in another spelling", RESPELLED, {PIN: "hunter3"}),
    ],
)

SECRET_LAYER = Rule(
    name="upload of a layer that is secret as a whole",
    given=SHOP,
    prepare=mask("shop/"),
    ways=uploads("shop/"),
    outcomes=[
        Done("absent", ("db: {host: db2}",), NEW_HOST | {PIN: None}),
        Done("empty", with_pin('""'), NEW_HOST | {PIN: ""}),
        Done("mask", with_pin('"********"'), NEW_HOST),
    ],
)

PATCH = Rule(
    name="patch of a secret",
    given=SHOP | {"shop/name": "shop"},
    prepare=mask(PIN),
    ways={
        "rest": lambda site, it: site.rest("PATCH", "/v1/config?prefix=shop/", it),
        "python": lambda site, it: site.python(lambda db: db.apply("shop/", it, patch=True)),
    },
    absent=dict.fromkeys(("cli", "console"), "they send no patches"),
    outcomes=[
        Done("null", {"db": {"pin": None}}, {PIN: None}),
        Done("null in another spelling", {"db.pin": None}, {PIN: None}),
        Done("null for its parent", {"db": None}, dict.fromkeys(SHOP)),
        *(Done(f"<{it}>", {"db": {"pin": it}}, {}, lists_pin) for it in EMPTY_VALUES),
        Rejected("value for its parent", {"db": "off"}, "would replace the secret"),
    ],
)


def edit_over_rest(site, text):
    target = "/v1/config?prefix=shop/&format=yaml&stored"
    tag = site.rest("PATCH", "/v1/config?prefix=shop/&dry_run", {})["etag"]
    return site.rest("PUT", target, text, If_Match=tag)


def edit_in_console(site, text):
    tag = site.rest("PATCH", "/v1/config?prefix=shop/&dry_run", {})["etag"].strip('"')
    source = t.DocumentSource(text.encode(), "yaml", stored=True)
    return site.change(t.ChangeRequest(b"shop/", source, if_match=[tag]))


def edit_in_cli(site, text):
    with mock.patch.object(Draft, "edit", lambda draft: draft.write(text.encode()) or 10):
        return site.cli("edit --prefix shop/")


EDIT = Rule(
    name="edit of a secret's line",
    given=SHOP,
    prepare=mask(PIN),
    ways={"rest": edit_over_rest, "console": edit_in_console, "cli": edit_in_cli},
    absent={"python": "it has no editor"},
    outcomes=[
        Done("removed", "db:\n  host: db1\n", {PIN: None}),
        Done("left alone", 'db:\n  host: db2\n  pin: "********"\n', NEW_HOST),
        Done("emptied", 'db:\n  host: db1\n  pin: ""\n', {}, lists_pin),
    ],
)


def reverts():
    """Return the ways to revert a prefix to revision 3, after some puts and deletions."""

    def way(revert):
        def act(site, argument):
            prefix, writes = argument
            for key, value in writes.items():
                site.db.delete(key) if value is None else site.db.put(key, value)
            return revert(site, prefix)

        return act

    past = t.RevertSource(revision=3)
    return {
        "rest": way(lambda site, it: site.rest("POST", f"/v1/revert/{it}?revision=3")),
        "cli": way(lambda site, it: site.cli(f"revert --prefix {it} --to 3")),
        "python": way(lambda site, it: site.python(lambda db: db.revert(it, 3))),
        "console": way(lambda site, it: site.change(t.ChangeRequest(it.encode(), revert=past))),
    }


REVERT = Rule(
    name="revert around a secret",
    given=SHOP,
    prepare=mask(PIN, "shop/token"),
    ways=reverts(),
    outcomes=[
        Done("rotated", ("shop/", NEW_HOST | {PIN: "hunter3"}), {PIN: "hunter3"}),
        Done("stored since", ("shop/", {"shop/token": "abc"}), {"shop/token": "abc"}),
        Done("missing", ("shop/", {PIN: None}), {}),
        Done("emptied", ("shop/", {PIN: ""}), {}),
        Done("by its name", (PIN, {PIN: "hunter3"}), {}),
    ],
)


def read_layers(site):
    mask(PIN, "prod/db/token")(site)
    site.rest("GET", "/v1/config?prefix=shop/&prefix=prod/&format=json")


OVERRIDING = ("name: prod\ndb: {pin: hunter3}", "yaml")

OVERRIDE = Rule(
    name="upload that overrides a secret",
    given=SHOP | {"prod/name": "prod"},
    prepare=read_layers,
    ways=uploads("prod/"),
    outcomes=[
        Rejected("unmasked", OVERRIDING, f"secret {PIN}.*kvstore policy set prod/db/pin --secret"),
        Rejected("forced", (*OVERRIDING, "force"), "would unmask a secret"),
        Done("asked for", (*OVERRIDING, "unmask"), {"prod/db/pin": "hunter3"}),
        Done("empty", ('name: prod\ndb: {pin: ""}',), {"prod/db/pin": ""}),
        Done("another property", ("name: prod\ndb: {host: db2}",), {"prod/db/host": "db2"}),
    ],
)


def put_in_console(site, key, option):
    batch = t.BatchRequest(success=[t.RequestOp(request_put=t.PutRequest(key.encode(), b"x"))])
    return site.change(t.ChangeRequest(batch=batch, unmask=bool(option)))


PUT = Rule(
    name="put that gives a secret another key",
    given=SHOP | {"prod/name": "prod"},
    prepare=read_layers,
    ways={
        "cli": lambda site, it: site.cli(f"put {it[0]} x {it[1]}"),
        "cli: txn": lambda site, it: site.cli(f"txn {it[1]}", f"\nput {it[0]} x\n\n\n".encode()),
        "console": lambda site, it: put_in_console(site, *it),
        "rest": lambda site, it: site.rest("PUT", f"/v1/kv/{it[0]}{it[1] and '?force'}", "x"),
        "python": lambda site, it: site.python(lambda db: db.put(it[0], "x", force=bool(it[1]))),
    },
    outcomes=[
        Rejected("override", ("prod/db/pin", ""), "policy set prod/db/pin --secret.*[Uu]nmask"),
        Rejected("spelling of a future secret", ("prod/db.token", ""), "another spelling"),
        Done("override, asked for", ("prod/db/pin", "--unmask"), {"prod/db/pin": "x"}),
        Done("rotation", (PIN, ""), {PIN: "x"}),
        Done("another property", ("prod/db/host", ""), {"prod/db/host": "x"}),
    ],
)

SPELLING = Rule(
    name="put of a secret's other spelling in its own layer",
    given=PUT.given,
    prepare=read_layers,
    ways={name: way for name, way in PUT.ways.items() if name not in ("rest", "python")},
    absent=dict.fromkeys(("rest", "python"), "a put that creates no override is plain"),
    outcomes=[
        Rejected("spelling", ("shop/DB_PIN", ""), "policy set shop/DB_PIN --secret.*[Uu]nmask"),
        Done("spelling, asked for", ("shop/DB_PIN", "--unmask"), {"shop/DB_PIN": "x"}),
        Done("similar name", ("shop/db-pinned", ""), {"shop/db-pinned": "x"}),
    ],
)

WHOLE_FILE = Rule(
    name="whole file that overrides a secret",
    given=SHOP | {"prod/": "name: prod\n"},
    prepare=read_layers,
    ways={
        "rest": lambda site, it: site.rest("PUT", f"/v1/kv/prod/{'?force' * it[1]}", it[0]),
        "python": lambda site, it: site.python(lambda db: db.put("prod/", it[0], force=it[1])),
        "cli": lambda site, it: site.cli(f"put prod/ '{it[0]}' {'--unmask' * it[1]}"),
    },
    absent={"console": "it sends the same batch as the CLI"},
    outcomes=[
        Rejected("new property", ("db: {pin: x}\n", False), "would unmask a secret"),
        Done("asked for", ("db: {pin: x}\n", True), {"prod/": "db: {pin: x}\n"}),
        Done("another property", ("db: {host: x}\n", False), {"prod/": "db: {host: x}\n"}),
    ],
)


@rows(
    UPLOAD, PARTIAL_UPLOAD, SECRET_LAYER, PATCH, EDIT, REVERT, OVERRIDE, PUT, SPELLING, WHOLE_FILE
)
def test_rule(row, site):
    row.check(site)


@pytest.fixture
def shop(site):
    for key, value in SHOP.items():
        site.db.put(key, value)
    mask(PIN)(site)
    return site


def test_stored_text_without_a_condition_keeps_a_secret(shop):
    lists_pin(shop, shop.rest("PUT", "/v1/config?prefix=shop/&format=yaml&stored", "db: {}\n"))
    assert shop.contents() == {PIN: "hunter2"}


@pytest.mark.parametrize("placeholder", ['""', "null", "{}"])
def test_whole_file_keeps_a_secret(shop, placeholder):
    (text,) = with_pin(f"{placeholder}\n")
    lists_pin(shop, shop.rest("PUT", "/v1/config?prefix=shop/&format=yaml&whole", text))
    assert shop.contents() == {"shop/": text, PIN: "hunter2"}


def test_placeholder_keeps_the_type_of_a_secret(shop):
    shop.db.apply("shop/", {"db": {"host": "db1", "pin": 1234}})
    shop.db.apply("shop/", {"db": {"host": "db1", "pin": None}})
    assert shop.rest("GET", "/v1/config?prefix=shop/&format=json")["db"]["pin"] == 1234


def test_kept_secrets_do_not_hide_an_upload_to_the_wrong_prefix(shop):
    for name in "abc":
        shop.db.put(f"{PIN}-{name}", "secret")
        shop.db.put(f"shop/{name}", "1")
    with pytest.raises(RejectedError, match="4 of the 4"):
        shop.rest("PUT", "/v1/config?prefix=shop/", {"name": "mail"})


def test_revert_lists_the_secret_that_it_keeps(shop, caplog):
    shop.db.put(PIN, "hunter3")
    lists_pin(shop, shop.rest("POST", "/v1/revert/shop/?revision=3"))
    lists_pin(shop, shop.cli("revert --prefix shop/ --to 3"))
    with caplog.at_level("INFO", "kvstore.client"):
        shop.db.revert("shop/", 3)
    lists_pin(shop, caplog.text)


def test_undoing_its_revision_restores_a_secret(shop):
    shop.cli(f"revert {shop.db.put(PIN, 'hunter3')}")
    assert shop.contents() == SHOP


def test_restoring_a_backup_restores_a_secret(shop):
    saved = [t.PastKey(PIN.encode(), t.KeyVersion(value=b"hunter1"))]
    shop.change(t.ChangeRequest(b"shop/", revert=t.RevertSource(backup=saved)))
    assert shop.contents() == {PIN: "hunter1"}


def test_key_that_was_unmasked_on_purpose_stays_writable(shop):
    shop.db.put("prod/db/pin", "")
    read_layers(shop)
    with pytest.raises(RejectedError, match="would unmask"):
        shop.cli("put prod/db/pin hunter3")
    assert "note: prod/db/pin overrides" in shop.cli("put prod/db/pin hunter3 --unmask")
    shop.cli("put prod/db/pin hunter4")
    shop.cli(f"revert {shop.db.txn(then=[op.delete('prod/db/pin')]).revision}")
    assert shop.contents()["prod/db/pin"] == "hunter4"


def test_dry_run_reports_that_a_change_needs_both_options(shop):
    shop.db.put("prod/name", "prod")
    read_layers(shop)
    keys = ("shop/DB_PIN", "prod/name/first")
    batch = t.BatchRequest(success=[op.put(key, "x") for key in keys])
    request = t.ChangeRequest(batch=batch, dry_run=True, returns_rejection=True)
    rejection = shop.change(request)["rejection"]
    assert rejection["is_forceable"]
    assert rejection["needs_unmask"]


def test_put_with_secret_masks_the_value_and_keeps_other_rules(shop):
    shop.db.put("prod/name", "prod")
    read_layers(shop)
    shop.cli("policy set prod/db/pin --keep-history 5")
    shop.cli("put prod/db/pin --secret", b"hunter3")
    assert shop.contents()["prod/db/pin"] == "hunter3"
    assert "hunter3" not in shop.cli("history prod/db/pin")
    (policy,) = shop.client.policy_list(b"prod/db/pin", exact=True).policies
    assert (policy.secret, policy.keep_versions) == (True, 5)


def test_put_with_secret_adds_no_policy_in_a_secret_layer(site):
    mask("secrets/")(site)
    site.cli("put secrets/pin hunter2 --secret")
    assert [each.prefix for each in site.client.policy_list(b"").policies] == [b"secrets/"]


@pytest.mark.parametrize(
    ("line", "stdin", "error"),
    [
        ("put '' x --secret", b"", "key is not provided"),
        ("put pin --secret", b"", "standard input is empty"),
        ("put pin x --secret --rollout --dry-run", b"", "omit --secret"),
        ("txn", b"\nput pin x --secret\n\n\n", "sets no policy"),
    ],
)
def test_rejected_put_sets_no_policy(site, line, stdin, error):
    with pytest.raises(RejectedError, match=error):
        site.cli(line, stdin)
    assert not site.client.policy_list(b"").policies
