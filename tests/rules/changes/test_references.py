"""No change keeps ``run`` from expanding the variables of a service that is defined with it."""

import pytest

from kvstore import types as t
from kvstore.client import op
from kvstore.types.definitions import Definition, definition_key, encode_definition
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

GIVEN = {
    "shop/DB_HOST": "db1",
    "shop/DB_URL": "pg://${DB_HOST}/x",
    "shop/NAME": "shop",
    "secrets/PASSWORD": "old",
    "mail/NAME": "mail",
}


def define(site, *more_layers, **fields):
    fields = {"formats": ("env",), "expand": True, **fields}
    definition = Definition(("shop/", "secrets/", *more_layers), **fields)
    site.client.put(definition_key("shop"), encode_definition(definition))
    site.client.policy_set(t.Policy(b"secrets/", secret=True))
    site.define("mail", "mail/", formats="env")


def serve(site, *more_layers, **fields):
    site.db.txn(then=[op.put(*each) for each in GIVEN.items()])
    define(site, *more_layers, **fields)


def batch(site, operation):
    return site.change(t.ChangeRequest(batch=t.BatchRequest(success=[operation])))


def rejected(name, argument, error):
    return Rejected(name, argument, f"service shop reads .*{error}", kind="breaks_reader")


def done(name, key, value):
    return Done(name, (key, value), {key: value})


WRITING = Rule(
    name="value with a reference",
    prepare=serve,
    ways={
        "rest": lambda site, it: site.rest("PUT", f"/v1/kv/{it[0]}", it[1]),
        "python": lambda site, it: site.python(lambda db: db.put(*it)),
        "cli": lambda site, it: site.cli(f"put {it[0]} '{it[1]}'"),
        "console": lambda site, it: batch(site, op.put(*it)),
    },
    outcomes=[
        rejected("malformed", ("secrets/PASSWORD", "k9${x"), "PASSWORD has a reference that"),
        done("escaped", "secrets/PASSWORD", "k9$${x"),
        rejected("unknown", ("shop/NEW", "${DB_HSOT}"), r"NEW refers to \$\{DB_HSOT\}"),
        done("in another layer", "shop/NEW", "${PASSWORD}"),
        rejected("circular", ("shop/DB_HOST", "${DB_URL}"), "cycle"),
        done("not expanded", "mail/NAME", "k9${x"),
    ],
)

DELETING = Rule(
    name="deletion beside a reference",
    prepare=serve,
    ways={
        "rest": lambda site, key: site.rest("DELETE", f"/v1/kv/{key}"),
        "python": lambda site, key: site.python(lambda db: db.delete(key)),
        "cli": lambda site, key: site.cli(f"del {key}"),
        "console": lambda site, key: batch(site, op.delete(key)),
    },
    outcomes=[
        rejected("referenced", "shop/DB_HOST", r"DB_URL refers to \$\{DB_HOST\}"),
        Done("not referenced", "shop/NAME", {"shop/NAME": None}),
    ],
)


@rows(WRITING, DELETING)
def test_rule(row, site):
    row.check(site)


def test_error_quotes_no_part_of_a_secret(site):
    serve(site)
    with pytest.raises(RejectedError, match="PASSWORD refers to a name") as raised:
        site.cli("put secrets/PASSWORD 'k9${hunter2}'")
    assert "hunter2" not in str(raised.value)


def test_name_may_come_from_the_layer_of_each_host(site):
    serve(site, "hosts/{host}/")
    site.db.put("hosts/a/IP", "10.0.0.1")
    site.db.put("hosts/a/RACK", "1")
    site.db.put("shop/BIND", "${IP}:80")
    for line in ("del hosts/a/IP", "del shop/DB_HOST", "put shop/NAME '${ZONE}'"):
        with pytest.raises(RejectedError, match="that no key sets"):
            site.cli(line)


def test_names_follow_the_definition_in_any_format(site):
    serve(site, formats=("json",), keep_case=True, env_separator="__")
    site.db.put("shop/db/port", "5432")
    site.db.put("shop/NAME", "${db__port}")
    with pytest.raises(RejectedError, match="that no key sets"):
        site.cli("put shop/NAME '${DB__PORT}'")


def test_broken_references_can_be_forced_changed_and_repaired(site):
    serve(site)
    site.cli("del shop/DB_HOST --force")
    site.db.put("shop/PORT", "80")
    site.db.put("shop/DB_HOST", "db2")
    site.db.txn(then=[op.delete("shop/DB_HOST"), op.delete("shop/DB_URL")])
    assert site.contents("shop/") == {"shop/NAME": "shop", "shop/PORT": "80"}


def test_last_secret_is_kept_while_it_is_referenced(site):
    serve(site)
    site.db.put("shop/NAME", "${PASSWORD}")
    with pytest.raises(RejectedError, match="that no key sets"):
        site.cli("del secrets/PASSWORD")


@pytest.mark.parametrize("keep_case", [False, True])
@pytest.mark.parametrize("expand", [False, True])
def test_apply_advises_only_the_options_that_the_definition_lacks(
    site, tmp_path, keep_case, expand
):
    serve(site, keep_case=keep_case, expand=expand)
    (tmp_path / "a.env").write_text("DIR=/srv\ndb_file=${DIR}/a.db\n")
    output = site.cli(f"apply {tmp_path}/a.env --prefix shop/ --yes")
    assert ("--keep-case" not in output) == keep_case
    assert ("--expand" not in output) == expand
