"""A deletion of a prefix touches only the keys that it names."""

from functools import partial
from pathlib import Path

import pytest

from kvstore import types as t
from kvstore.client import op, prefix_end
from kvstore.client.neighbors import NAMED_MAX
from tests.rules.changes.site import RejectedError, Site
from tests.rules.changes.table import Done, Rejected, Rule, rows

SHOP = ["config/shop/port"]
NEIGHBORS = ["config/shop-admin/port", "config/shopping"]
NODES = ["node1", "node2"]
KEYS = dict.fromkeys([*SHOP, *NEIGHBORS, *NODES, "jobs1/a", "jobs2/a"], "x")


def deleted(*keys: str) -> dict[str, None]:
    return dict.fromkeys(keys)


def keywords(flag: str) -> dict[str, bool]:
    return {"all_keys" if flag == "all" else flag: True} if flag else {}


def option(flag: str) -> str:
    return f"--{flag}" if flag else ""


def rest_txn(site: Site, prefix: str, flag: str) -> object:
    return site.rest("POST", f"/v1/txn?{flag}", {"then": [{"delete": prefix, "prefix": True}]})


def cli_txn(site: Site, prefix: str, flag: str) -> object:
    inner, outer = (option(flag), "") if flag == "all" else ("", option(flag))
    return site.cli(f"txn {outer}", f"\ndel --prefix '{prefix}' {inner}\n\n\n".encode())


def python_txn(site: Site, prefix: str, flag: str) -> object:
    return site.python(
        lambda db: db.txn(
            then=[op.delete_prefix(prefix, all_keys=flag == "all")], force=flag == "force"
        )
    )


def console_delete(site: Site, prefix: str, flag: str) -> object:
    key = prefix.encode()
    deletion = t.RequestOp(request_delete_range=t.DeleteRangeRequest(key or b"\0", prefix_end(key)))
    batch = t.BatchRequest(success=[deletion])
    return site.change(t.ChangeRequest(batch=batch, all_keys=flag == "all", force=flag == "force"))


WAYS = {
    "rest": lambda site, it: site.rest("DELETE", f"/v1/kv/{it[0]}?prefix&{it[1]}"),
    "rest: txn": lambda site, it: rest_txn(site, *it),
    "cli": lambda site, it: site.cli(f"del --prefix '{it[0]}' {option(it[1])}"),
    "cli: txn": lambda site, it: cli_txn(site, *it),
    "python": lambda site, it: site.python(lambda db: db.delete_prefix(it[0], **keywords(it[1]))),
    "python: txn": lambda site, it: python_txn(site, *it),
    "console": lambda site, it: console_delete(site, *it),
}
"""Each takes a prefix, and the flag ``all`` or ``force``, if any."""

EMPTY_PREFIX = Rule(
    name="empty prefix",
    given=KEYS,
    ways=WAYS,
    outcomes=[
        Rejected(
            "unset variable",
            ("", ""),
            "the prefix is empty.*if you mean all keys",
            kind="invalid_prefix",
        ),
        Rejected("forced", ("", "force"), "the prefix is empty", kind="invalid_prefix"),
        Rejected(
            "all keys and a prefix",
            ("config/", "all"),
            "omit either|requires the deletion",
            kind="invalid_prefix",
        ),
        Done("all keys", ("", "all"), deleted(*KEYS)),
        Done("folder", ("config/shop/", ""), deleted(*SHOP)),
    ],
)

MISSING_SLASH = Rule(
    name="missing slash",
    given=KEYS,
    ways=WAYS,
    outcomes=[
        Rejected(
            "neighbors",
            ("config/shop", ""),
            "also covers 'config/shop-admin/', 'config/shopping': "
            "use the prefix 'config/shop/', or .*force",
            kind="covers_neighbor",
        ),
        Done("forced", ("config/shop", "force"), deleted(*SHOP, *NEIGHBORS)),
        Done("folder without neighbors", ("config", ""), deleted(*SHOP, *NEIGHBORS)),
        Done("numbered keys", ("node", ""), deleted(*NODES)),
        Done("numbered folders", ("jobs", ""), deleted("jobs1/a", "jobs2/a")),
        Done("punctuation", ("config/shop-", ""), deleted("config/shop-admin/port")),
    ],
)


@rows(EMPTY_PREFIX, MISSING_SLASH)
def test_rule(row, site):
    row.check(site)


@pytest.fixture
def filled(site):
    for key, value in KEYS.items():
        site.db.put(key, value)
    return site


@pytest.mark.parametrize(
    "line",
    ["del '' --from-key", "del --prefix '' --dry-run", "del --prefix config/shop --dry-run", "del"],
)
def test_other_forms_of_the_command_are_rejected(filled, line):
    with pytest.raises(RejectedError, match=r"--all if|or --force|missing argument KEY"):
        filled.cli(line)
    assert filled.contents() == KEYS


def test_command_deletes_all_keys_without_an_argument(filled):
    assert filled.cli("del --all") == f"{len(KEYS)}\n"


def test_branch_that_does_not_run_is_checked_too(filled):
    with pytest.raises(RejectedError, match="the prefix is empty"):
        filled.rest("POST", "/v1/txn", {"else": [{"delete": "", "prefix": True}]})


def test_condition_does_not_allow_a_neighbor(filled):
    with pytest.raises(RejectedError, match="no trailing slash"):
        filled.rest("DELETE", "/v1/kv/config/shop?prefix", If_Match="*")


def test_etcd_api_is_literal(filled):
    assert filled.client.delete(b"config/shop", prefix_end(b"config/shop")).deleted == 3
    assert filled.client.delete(b"\0", b"\0").deleted == len(KEYS) - 3


def test_error_names_only_the_first_neighbors(site):
    for name in ["", *range(NAMED_MAX + 1)]:
        site.db.put(f"shop{name}/port", "80")
    with pytest.raises(RejectedError, match="covers 'shop0/', 'shop1/', 'shop2/' and others:"):
        site.cli("del --prefix shop")


@pytest.mark.parametrize("formats", ["", "files"])
def test_user_who_may_only_write_can_delete_a_prefix(filled, formats):
    client = filled.client
    if formats:
        filled.define("nodes", "node/", formats=formats)
    for name in ("root", "cleaner"):
        client.user_add(name, "secret")
        client.role_add(name)
        client.user_grant_role(name, name)
    client.role_grant_permission("cleaner", t.PermissionType.WRITE, b"node", prefix_end(b"node"))
    client.auth_enable()

    assert filled.cli("del --prefix node --user cleaner:secret") == "2\n"


def prepare_prune(site, prefix, name, keys):
    """Store some keys, and write a file that has only one key under a prefix."""
    Path("keys.yaml").write_text(f"prefix: {prefix}\nkeys:\n  {name}: new\n")
    for key in keys:
        site.db.put(key, "old")


@pytest.mark.parametrize(
    ("prefix", "name", "keys"),
    [
        ("app", "port", ["app/port", "app-dev/port"]),
        ("app", "port", ["appport", "app/port"]),
        ("app", "port", ["appport", "app2/port"]),
        ("app", "port", ["apple/port"]),
        ("app", "/port", ["app/port", "app-dev/port"]),
        ("app", "/port", ["app/port", "apple"]),
        ("/a/app_", "port", ["/a/app_/port"]),
    ],
)
def test_missing_slash_prevents_pruning(site, run, prefix, name, keys):
    prepare_prune(site, prefix, name, keys)
    command = partial(run, f"--endpoints={site.url}")
    code, output, errors = command("apply", "--yes", "--prune", "keys.yaml")
    assert (code != 0, output, site.contents()) == (True, b"", dict.fromkeys(keys, "old"))
    assert f"use the prefix '{prefix}/'" in errors
    assert command("diff", "keys.yaml") == (2, b"", errors)
    code, _, errors = command("apply", "--dry-run", "--force", "keys.yaml")
    assert (code, errors.startswith("warning: prefix "), "--prune" in errors) == (0, True, False)


@pytest.mark.parametrize(
    ("prefix", "name", "keys"),
    [
        ("app.", "port", ["app.gone"]),
        ("node", "1/url", ["node1/url", "node2/url"]),
        ("app", "/port", ["app/gone"]),
        ("''", "port", ["/gone"]),
    ],
)
def test_intended_prefix_needs_no_slash(site, run, prefix, name, keys):
    prepare_prune(site, prefix, name, keys)
    assert run(f"--endpoints={site.url}", "apply", "--yes", "--prune", "keys.yaml")[::2] == (0, "")
    assert site.contents() == {prefix.strip("'") + name: "new"}
