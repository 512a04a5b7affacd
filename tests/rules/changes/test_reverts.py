"""A revert has one outcome, and touches only the folder that it names."""

import json
from urllib.parse import quote

from kvstore import types as t
from tests.rules.changes.table import Done, Rejected, Rule, rows


def ways():
    """Return the ways to revert to revision 3, given a prefix and the name of an option."""

    def over_http(send, prefix, option):
        return send("POST", f"/v1/revert/{quote(prefix)}?revision=3&{option}")

    def in_console(site, prefix, option):
        flags = {"all_keys": option == "all", "force": option == "force"}
        return site.change(
            t.ChangeRequest(prefix.encode(), revert=t.RevertSource(revision=3), **flags)
        )

    def in_python(db, prefix, option):
        return db.revert(prefix, 3, all_keys=option == "all", force=option == "force")

    return {
        "rest": lambda site, it: over_http(site.rest, *it),
        "console": lambda site, it: in_console(site, *it),
        "cli": lambda site, it: site.cli(
            f"revert --prefix '{it[0]}' --to 3 {'--' + it[1] if it[1] else ''}"
        ),
        "python": lambda site, it: site.python(lambda db: in_python(db, *it)),
    }


def change_all(site):
    for key in ("config/shop/port", "node1", "config/shop-admin/port"):
        site.db.put(key, "new")


SCOPE = Rule(
    name="scope of a revert",
    given={"config/shop/port": "old", "node1": "old"},
    prepare=change_all,
    ways=ways(),
    outcomes=[
        Rejected("empty prefix", ("", ""), "the prefix is empty", kind="invalid_prefix"),
        Rejected(
            "empty prefix, forced", ("", "force"), "the prefix is empty", kind="invalid_prefix"
        ),
        Rejected("all and a prefix", ("config/", "all"), "selects all keys", kind="invalid_prefix"),
        Done(
            "all",
            ("", "all"),
            {"config/shop/port": "old", "node1": "old", "config/shop-admin/port": None},
        ),
        Done("folder without its slash", ("config/shop", ""), {"config/shop/port": "old"}),
        Done("one key", ("node1", ""), {"node1": "old"}),
        Rejected(
            "part of a name",
            ("node", ""),
            "there is no folder node/.*node1",
            kind="source_not_found",
        ),
        Rejected(
            "empty past", ("config/shop-admin", ""), "had no keys then", kind="source_not_found"
        ),
    ],
)


def require_port(site):
    schema = json.dumps({"required": ["port"]})
    site.client.policy_set(t.Policy(b"shop/", schema=schema))


SCHEMA = Rule(
    name="revert that removes a required key",
    given={"shop/host": "db1", "mail/host": "db1", "shop/port": "80", "mail/port": "25"},
    prepare=require_port,
    ways=ways(),
    outcomes=[
        Rejected("required", ("shop/", ""), "port.*required", kind="policy_violation"),
        Done("forced", ("shop/", "force"), {"shop/port": None}),
        Done("not required", ("mail/", ""), {"mail/port": None}),
    ],
)


@rows(SCOPE, SCHEMA)
def test_rule(row, site):
    row.check(site)
