"""A write never gives a secret an unmasked key by accident."""

import pytest

from kvstore import types as t
from kvstore.client import op
from tests.rules.changes.secret_steps import PIN, SHOP, mask, uploads
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows


def read_layers(site):
    mask(PIN, "prod/db/token")(site)
    site.define("shop", "shop/", "prod/")


OVERRIDING = ("name: prod\ndb: {pin: hunter3}", "yaml")

OVERRIDE = Rule(
    name="upload that overrides a secret",
    given=SHOP | {"prod/name": "prod"},
    prepare=read_layers,
    ways=uploads("prod/"),
    outcomes=[
        Rejected(
            "unmasked",
            OVERRIDING,
            f"secret {PIN}.*kvstore policy set prod/db/pin --secret",
            kind="unmasks_secret",
        ),
        Rejected("forced", (*OVERRIDING, "force"), "would unmask a secret", kind="unmasks_secret"),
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
        Rejected(
            "override",
            ("prod/db/pin", ""),
            "policy set prod/db/pin --secret.*[Uu]nmask",
            kind="unmasks_secret",
        ),
        Rejected(
            "spelling of a future secret",
            ("prod/db.token", ""),
            "another spelling",
            kind="unmasks_secret",
        ),
        Done("override, asked for", ("prod/db/pin", "--unmask"), {"prod/db/pin": "x"}),
        Done("rotation", (PIN, ""), {PIN: "x"}),
        Done("another property", ("prod/db/host", ""), {"prod/db/host": "x"}),
    ],
)

SPELLING = Rule(
    name="put of a secret's other spelling in its own layer",
    given=PUT.given,
    prepare=read_layers,
    ways=PUT.ways,
    outcomes=[
        Rejected(
            "spelling",
            ("shop/DB_PIN", ""),
            "policy set shop/DB_PIN --secret.*[Uu]nmask",
            kind="unmasks_secret",
        ),
        Done("spelling, asked for", ("shop/DB_PIN", "--unmask"), {"shop/DB_PIN": "x"}),
        Done("similar name", ("shop/db-pinned", ""), {"shop/db-pinned": "x"}),
    ],
)

UNDEFINED = Rule(
    name="put beside a secret of a service that is neither defined nor running",
    given={f"config/{PIN}": "hunter2", "config/shop/db.pin": ""},
    prepare=mask(f"config/{PIN}"),
    ways=PUT.ways,
    outcomes=[
        Rejected("spelling", ("config/shop/DB_PIN", ""), "another spelling", kind="unmasks_secret"),
        Rejected(
            "placeholder's value",
            ("config/shop/db.pin", ""),
            "another spelling",
            kind="unmasks_secret",
        ),
        Done("asked for", ("config/shop/DB_PIN", "--unmask"), {"config/shop/DB_PIN": "x"}),
        Done("another property", ("config/shop/DB_HOST", ""), {"config/shop/DB_HOST": "x"}),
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
        Rejected(
            "new property",
            ("db: {pin: x}\n", False),
            "would unmask a secret",
            kind="unmasks_secret",
        ),
        Done("asked for", ("db: {pin: x}\n", True), {"prod/": "db: {pin: x}\n"}),
        Done("another property", ("db: {host: x}\n", False), {"prod/": "db: {host: x}\n"}),
    ],
)


@rows(OVERRIDE, PUT, SPELLING, UNDEFINED, WHOLE_FILE)
def test_rule(row, site):
    row.check(site)


def test_list_of_an_undefined_service_cannot_gain_a_secret_over_rest(site):
    site.db.put("config/shop/users", '[{"pin": ""}]')
    mask("config/shop/users/0/pin")(site)
    with pytest.raises(RejectedError, match="would unmask"):
        site.rest("PUT", "/v1/kv/config/shop/users", '[{"pin": "hunter2"}]')
    site.rest("PUT", "/v1/kv/config/shop/users", '[{"pin": "", "name": "ann"}]')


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
