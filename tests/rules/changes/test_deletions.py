"""A deletion of a prefix touches only the keys that it names."""

from tests.rules.changes.table import Done, Rejected, Rule, rows

KEYS = {"config/shop/port": "80", "config/shop-admin/port": "81", "node1": "a", "node2": "b"}

EMPTY_PREFIX = Rule(
    name="empty prefix",
    given=KEYS,
    ways={
        "rest": lambda site, prefix: site.rest("DELETE", f"/v1/kv/{prefix}?prefix"),
        "python": lambda site, prefix: site.python(lambda db: db.delete_prefix(prefix)),
        "console": lambda site, prefix: site.console("DELETE", f"/v1/kv/{prefix}?prefix"),
    },
    absent={"cli": "it deletes all keys"},
    outcomes=[
        Rejected("unset variable", "", "all keys|every key"),
        Done("folder", "config/shop/", {"config/shop/port": None}),
    ],
)


@rows(EMPTY_PREFIX)
def test_rule(row, site):
    row.check(site)
