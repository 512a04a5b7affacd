"""Commands say what a prefix also covers, and which rules a renamed key loses."""

import io
import re
import shlex
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from kvstore.changes.policies import Policies
from kvstore.client import Client
from kvstore.types import POLICY_RULES, Policy
from tests.kvstore.cli.support import set_policy
from tests.rules.callers import COVER_NEIGHBORS, GRANT_FOLDERS, RENAME_KEYS

pytest_plugins = ["kvstore.testing.fixtures"]

GRANTS = [
    "token create shop --read {}",
    "init client prod shop --write {}",
    "init client prod shop --cert --read {}",
]
FOLDER = (b"config/shop/", b"config/shop0")
LINES = [
    "role grant-permission team read --prefix {}",
    "del --prefix {}",
    "txn",
    "apply -y --prune --prefix {} files",
    "rollout start --steps=none --prune --prefix {} files",
]


@pytest.fixture
def command(run, db, tmp_path, monkeypatch):
    """Return a function that runs a line with a prefix, and returns its code and its errors."""
    monkeypatch.chdir(tmp_path)
    admin = nullcontext(Client.of(db.transport))
    monkeypatch.setattr("kvstore.cli.init.commands._admin_client", lambda _: admin)
    for key in ("node1", "config/shop/a", "config/shop/b", "config/shopping/a", "node2"):
        db.put(key, "x")
    run("role", "add", "team")
    Path("files").mkdir()
    Path("files/a").write_text("x")

    def command(line, prefix):
        if line.startswith("init") and not Path("prod").exists():
            run("init", "prod", "n1=127.0.0.1")
        transaction = io.BytesIO(f"\ndel --prefix {prefix}\n\n\n".encode())
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(transaction))
        return run(*line.format(prefix).split())[::2]

    return command


def test_every_caller_has_a_line():
    assert all(any(line.startswith(name) for line in LINES) for name in COVER_NEIGHBORS.commands)
    assert all(any(line.startswith(name) for line in GRANTS) for name in GRANT_FOLDERS.commands)


@pytest.mark.parametrize("line", LINES)
def test_neighbor_is_named(command, line):
    code, errors = command(line, "config/shop")
    assert re.search(r"no trailing slash.*config/shopping/.*use the prefix 'config/shop/'", errors)
    assert code


@pytest.mark.parametrize("prefix", ["config/shop/", "config", "node"])
@pytest.mark.parametrize("line", LINES[:-2])
def test_prefix_without_a_neighboring_folder_is_quiet(command, line, prefix):
    code, errors = command(line, prefix)
    assert (code, "slash" in errors) == (0, False)


def permissions(db, role="shop"):
    return [(each.key, each.range_end) for each in Client.of(db.transport).role_get(role).perm]


@pytest.mark.parametrize("line", GRANTS)
def test_credential_gets_the_folder_and_the_key_of_its_name(command, db, line):
    code, errors = command(line, "config/shop")
    assert (code, "slash" in errors) == (0, False)
    assert permissions(db) == [(b"config/shop", b""), FOLDER]


@pytest.mark.parametrize("line", GRANTS)
def test_credential_of_a_service_gets_its_layers_and_lists_them(command, run, db, line):
    run("service", "add", "shop", "--prefix", "config/shop")
    code, errors = command(re.sub("--read|--write", "--service", line), "shop")
    assert (code, "readwrite services/shop/*" in errors) == (0, True)
    definition = b"service-definitions/shop", b""
    assert permissions(db) == [FOLDER, definition, (b"services/shop/", b"services/shop0")]


@pytest.mark.parametrize("line", GRANTS)
def test_credential_with_a_wildcard_is_not_created(command, db, line):
    code, errors = command(line, "config/shop/*")
    assert (code, "use the prefix 'config/shop/'" in errors) == (1, True)
    assert Client.of(db.transport).role_list().roles == ["team"]
    assert not Path("prod/clients/shop/ca.crt").exists()


@pytest.mark.parametrize("stored", ["config/shop", "config/shop/*"])
def test_role_with_a_literal_prefix_is_corrected_once_it_is_unused(command, run, db, stored):
    run("role", "add", "shop")
    run("role", "grant-permission", "shop", "read", "--prefix", stored, "--force")
    run("token", "create", "shop", "--role", "shop")
    assert "is in use by" in command(GRANTS[0], "config/shop")[1]

    for prefix, key in (("config/shop", [(b"config/shop", b"")]), ("config/shop/", [])):
        run("token", "revoke", "shop")
        assert command(GRANTS[0], prefix)[0] == 0
        assert permissions(db) == [*key, FOLDER]


def test_role_with_only_a_key_is_not_replaced(command, run):
    run("role", "add", "shop")
    run("role", "grant-permission", "shop", "read", "config/shop")
    assert "already exists with other permissions" in command(GRANTS[0], "config/shop")[1]


def test_advice_corrects_a_role(command, run, db):
    command(f"{LINES[0]} --force", "config/shop")
    run(*shlex.split(re.findall(r"`kvstore (.*?)`", command(LINES[0], "config/shop/")[1])[0]))
    assert permissions(db, "team") == [FOLDER]
    assert "not a wildcard" in command("role grant-permission team read {}", "config/*")[1]


LOSSES = {
    "schema": ('{"type": "object"}', "the schema"),
    "secret": (True, "the secret masking"),
    "require_message": (True, "the message requirement"),
    "keep_versions": (5, "the history limit"),
    "keep_seconds": (3600, "the history limit"),
    "quota_bytes": (10**6, "the quota"),
    "require_rollout": (True, "the rollout requirement"),
    "require_approval": (True, "the approval requirement"),
    "min_bake_seconds": (60, "the minimum bake time"),
    "check_formats": (True, "the format checks"),
    "format": ("gateway", "the gateway validation"),
}


@pytest.mark.parametrize("rule", POLICY_RULES)
def test_each_rule_is_lost_only_if_the_target_lacks_it(rule):
    value, name = LOSSES[rule]
    shared: dict[str, Any] = {"schema": "{}"} if rule == "check_formats" else {}
    fields: dict[str, Any] = {**shared, rule: value}
    equal = [Policy(prefix, **fields) for prefix in (b"gateway/", b"equal/")]
    policies = Policies([*equal, Policy(b"new/", **shared)])
    targets = (b"gateway/b", b"equal/a", b"new/a")
    (warning,) = policies.rename_warnings((b"gateway/a", target) for target in targets)
    assert warning.startswith(f"new/a loses {name}")


@pytest.mark.parametrize("name", RENAME_KEYS.commands)
def test_rename_names_the_rules_of_nested_and_enclosing_policies(run, db, name):
    db.put("team/shop/a", "x")
    set_policy(db, prefix=b"team/shop/", schema='{"type": "object"}')
    set_policy(db, prefix=b"team/", require_rollout=True, quota_bytes=10**6)
    code, _, errors = run(name, "--prefix", "team/shop", "new", "--emergency", "-m", "why")
    losses = re.findall(r"new/a loses the (\w+)", errors)
    assert (code, losses) == (0, ["schema", "rollout", "quota"])
