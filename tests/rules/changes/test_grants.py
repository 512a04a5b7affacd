"""A grant covers only the keys that it names."""

import base64

import pytest

from kvstore.client import prefix_end
from tests.rules.changes.site import RejectedError, Site
from tests.rules.changes.table import Done, Rejected, Rule, rows

KEYS = dict.fromkeys(
    [
        *("config/shop", "config/shop/port", "config/shop,dev/port", "config/shop-admin/port"),
        *("node1", "node2", "certs/*.test"),
    ],
    "x",
)


def console_grant(site: Site, prefix: str) -> None:
    """Check the grant and then send it, as the page does."""
    key = prefix.encode()
    keys = {"key": key, "range_end": prefix_end(key)}
    permission = {name: base64.b64encode(value).decode() for name, value in keys.items()}
    grant = {"name": "team", "perm": permission}
    if rejection := site.console("POST", "/ui/consequences/auth/role/grant", grant).get(
        "rejection"
    ):
        raise RejectedError(rejection)
    site.console("POST", "/v3/auth/role/grant", grant)


def granted(name: str, prefix: str) -> Done:
    def check(site: Site, _: object) -> None:
        assert [each.key for each in site.client.role_get("team").perm] == [prefix.encode()]

    return Done(name, prefix, {}, check)


LITERAL_GRANT = Rule(
    name="literal grant",
    given=KEYS,
    prepare=lambda site: site.client.role_add("team"),
    ways={
        "cli": lambda site, it: site.cli(f"role grant-permission team read --prefix '{it}'"),
        "console": console_grant,
    },
    absent=dict.fromkeys(("rest", "python"), "only etcd's API grants, and it takes a range"),
    outcomes=[
        Rejected("neighbor", "config/shop", "'config/shop-admin/': use the prefix 'config/shop/'"),
        Rejected("new folder", "config/sho", "also covers 'config/shop'"),
        Rejected("wildcard", "config/*", "not a wildcard.*use the prefix 'config/'"),
        granted("folder", "config/shop/"),
        granted("folder without neighbors", "config"),
        granted("numbered keys", "node"),
        granted("punctuation", "config/shop,"),
        granted("literal star", "certs/*"),
    ],
)


@rows(LITERAL_GRANT)
def test_rule(row, site):
    row.check(site)


@pytest.mark.parametrize("prefix", ["config/shop", "config/*"])
def test_only_force_grants_a_rejected_prefix(site, prefix):
    site.db.put("config/shop-admin/port", "81")
    site.client.role_add("team")
    line = f"role grant-permission team read --prefix '{prefix}'"
    with pytest.raises(RejectedError, match="or --force if that is intended"):
        site.cli(line)
    assert site.client.role_get("team").perm == []

    assert site.cli(f"{line} --force") == "Role team updated\n"
    assert [each.key for each in site.client.role_get("team").perm] == [prefix.encode()]


@pytest.mark.parametrize("option", ["--read", "--write"])
@pytest.mark.parametrize(
    ("prefix", "readable"),
    [
        ("config/shop", ["config/shop", "config/shop/port"]),
        ("config/shop/", ["config/shop/port"]),
        ("config/shop,", ["config/shop,dev/port"]),
    ],
)
def test_token_covers_its_folder_and_the_key_of_that_name(site, option, prefix, readable):
    for key, value in KEYS.items():
        site.db.put(key, value)
    token = site.cli(f"token create shop {option} {prefix}").split()[0]
    site.client.user_add("root", "secret")
    site.client.user_grant_role("root", "root")
    site.client.auth_enable()

    def is_allowed(method: str, key: str) -> bool:
        try:
            site.rest(method, f"/v1/kv/{key}", Authorization=f"Bearer {token}")
        except RejectedError:
            return False
        return True

    assert [key for key in KEYS if is_allowed("GET", key)] == readable
    writable = readable if option == "--write" else []
    assert [key for key in KEYS if is_allowed("PUT", key)] == writable
