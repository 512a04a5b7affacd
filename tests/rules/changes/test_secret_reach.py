"""Which keys and values a secret policy protects: parts, spellings, neighbors and lost history."""

import subprocess
import sys
from pathlib import Path

import pytest

from kvstore import types as t
from tests.rules.changes.secret_steps import mask, uploads
from tests.rules.changes.site import RejectedError
from tests.rules.changes.table import Done, Rejected, Rule, rows

USERS = '[{"name": "a", "pin": "hunter2"}, {"name": "b", "pin": ""}]'


def users(*pins):
    items = ", ".join(f"{{name: {name}, pin: {pin}}}" for name, pin in pins)
    return (f"users: [{items}]",)


LIST = Rule(
    name="placeholder in a secret list",
    given={"shop/users": USERS},
    prepare=mask("shop/users"),
    ways=uploads("shop/"),
    outcomes=[
        Rejected(
            "empty",
            users(("a", '""'), ("b", '""')),
            r"cannot stand for its part ./pin",
            kind="invalid_source",
        ),
        Rejected(
            "null",
            users(("a", "null"), ("b", '""')),
            "cannot stand for its part",
            kind="invalid_source",
        ),
        Done("whole list", ("users: []",), {}),
        Done(
            "reordered",
            users(("b", '""'), ("a", "hunter3")),
            {"shop/users": '[{"name": "b", "pin": ""}, {"name": "a", "pin": "hunter3"}]'},
        ),
        Done("item removed", users(("b", '""')), {"shop/users": '[{"name": "b", "pin": ""}]'}),
    ],
)


@rows(LIST)
def test_rule(row, site):
    row.check(site)


def test_placeholder_does_not_empty_a_part_of_a_secret_file(site):
    site.db.put("shop/", "db: {pin: hunter2}\n")
    mask("shop/")(site)
    target = "/v1/config?prefix=shop/&format=yaml&whole"
    for text in ('db: {pin: ""}\n', "db: {}\n"):
        with pytest.raises(RejectedError, match="cannot stand for its part db"):
            site.rest("PUT", target, text)
    site.rest("PUT", target, 'db: {pin: hunter3, user: ""}\n')
    assert "hunter3" in site.contents()["shop/"]


@pytest.fixture
def layers(site):
    for layer in ("base", "shop", "prod"):
        site.db.put(f"config/{layer}/name", layer)
    site.cli("put config/shop/db/pin hunter2 --secret")
    site.define("shop", "config/base/", "config/shop/", "config/prod/")
    return site


@pytest.mark.parametrize("name", ["prod/DB_PIN", "prod/DB__PIN", "prod/Db/Pin", "shop/DB/pin"])
def test_spelling_that_a_reader_merges_is_rejected(layers, name):
    with pytest.raises(RejectedError, match="another spelling of the secret config/shop/db/pin"):
        layers.cli(f"put config/{name} x")


@pytest.mark.parametrize("name", ["shop-db/pin", "base/DB_PIN", "mail/DB_PIN", "prod/DB_PINS"])
def test_unrelated_key_is_no_spelling(layers, name):
    layers.cli(f"put config/{name} x")
    assert layers.contents()[f"config/{name}"] == "x"


def test_variable_that_overrides_a_secret_under_run_needs_consent(site, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    site.cli("put config/shop/db/pin hunter2 --secret")
    site.db.put("config/prod/name", "prod")
    command = [sys.executable, "-m", "kvstore", f"--endpoints={site.url}", "run"]
    command += ["--prefix=config/shop/", "--prefix=config/prod/", "--"]
    command += [sys.executable, "-uc", "print('started'); input()"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline().strip() == b"started"
            with pytest.raises(RejectedError, match=r"the secret config/shop/db/pin.*--unmask"):
                site.cli("put config/prod/DB_PIN x")
            site.cli("put config/prod/DB_HOST x")
            site.cli("put config/prod/DB_PIN x --unmask")
        finally:
            process.terminate()


@pytest.mark.parametrize(
    ("one", "other"), [("db/pin", "db.pin"), ("db.pin", "db/pin"), ("DB_PIN", "db/pin")]
)
def test_keys_outside_any_folder_have_spellings_too(site, one, other):
    site.db.put(other, "abc")
    with pytest.raises(RejectedError, match=f"policy set {other} --secret"):
        site.cli(f"put {one} new --secret")
    site.db.delete(other)
    site.cli(f"put {one} new --secret")
    with pytest.raises(RejectedError, match=f"another spelling of the secret {one}"):
        site.cli(f"put {other} x")
    site.cli("put d-b/pins x")


def test_spelling_in_the_written_document_is_rejected(site):
    site.cli("put shop/db/pin hunter2 --secret")
    with pytest.raises(RejectedError, match="shop/DB/pin is another spelling"):
        site.rest("PUT", "/v1/config?prefix=shop/", {"DB": {"pin": "x"}})


@pytest.mark.parametrize("stored", ["shop/api.token", "shop/API_TOKEN", "prod/api/token"])
def test_new_secret_names_its_unmasked_spelling(layers, stored):
    layers.db.put(f"config/{stored}", "abc")
    with pytest.raises(RejectedError, match=f"policy set config/{stored} --secret"):
        layers.cli("put config/shop/api/token new --secret")
    assert not layers.client.policy_list(b"config/shop/api/token", exact=True).policies
    layers.cli(f"policy set config/{stored} --secret")
    layers.cli("policy set config/shop/api/token --secret")


def test_rejected_plan_masks_the_value(layers, run):
    Path("prod.yaml").write_text("db: {pin: hunter3, host: db2}\n")
    output = b""
    for command in (("diff",), ("diff", "-w", "json"), ("apply", "-y")):
        code, output, errors = run(
            f"--endpoints={layers.url}", *command, "--prefix=config/prod/", "prod.yaml"
        )
        assert code
        assert "would unmask" in errors
        assert "hunter3" not in output.decode() + errors
    assert b"+db2" in output
    source = t.DocumentSource(b"db: {pin: hunter3}", "yaml", keep=True)
    request = t.ChangeRequest(b"config/prod/", source, dry_run=True, returns_rejection=True)
    assert [each["masked"] for each in layers.change(request)["changes"]] == [True]


def test_secret_policy_names_the_neighbors_that_it_covers(site):
    site.db.put("shop/keycloak/url", "http://a")
    with pytest.raises(RejectedError, match=r"also covers shop/keycloak/url.*--force"):
        site.cli("put shop/key hunter2 --secret")
    assert not site.client.policy_list(b"").policies
    assert "also covers shop/keycloak/url" in site.cli("policy set shop/key --secret --dry-run")
    assert "also covers shop/keycloak/url" in site.cli("put shop/key hunter2 --secret --force")
    Path("shop.yaml").write_text("port: 1\n")
    output = site.cli("apply -y --prune --prefix shop/ shop.yaml")
    assert "covers every key that starts with shop/key)" in output


@pytest.mark.parametrize("restores_limit", [False, True])
def test_revert_needs_no_history_of_a_secret_that_it_keeps(site, restores_limit):
    site.cli("policy set shop/ --keep-history 90d")
    site.db.put("shop/token", "leaked")
    revision = site.db.put("shop/host", "db1")
    site.db.put("shop/host", "db2")
    site.cli("put shop/token new --secret")
    site.cli("policy set shop/token --keep-history 0")
    site.cli(f"compaction {site.db.put('other', 'x')} --physical")
    if restores_limit:
        site.cli("policy set shop/token --keep-history 90d")
    site.cli(f"revert --prefix shop/ --to {revision}")
    assert site.contents() == {"shop/host": "db1", "shop/token": "new", "other": "x"}
    site.db.delete("shop/token")
    with pytest.raises(RejectedError, match="shop/token"):
        site.cli(f"revert --prefix shop/ --to {revision}")


def test_message_requirement_names_the_policies_that_it_misses(site):
    site.cli("put shop/pin hunter2 --secret")
    assert "nested policies on shop/pin;" in site.cli("policy set shop/ --require-message")


def test_only_a_policy_that_may_be_mistyped_warns_that_it_has_no_keys(site):
    assert "No key starts with" in site.cli("policy set secret/ --secret")
    assert "warning" not in site.cli("policy set secrets/ --secret")
    assert "warning" not in site.cli("policy set config/ --keep-history 90d --quota 100MB")
    assert site.cli("put config/shop/pin 1234 --secret") == "OK\n"
    assert "warning" not in site.cli("policy set secrets/shop/ --secret")
    assert "No key starts with" in site.cli("policy set secrets/shpo/ --secret")


def test_policy_of_a_deleted_secret_says_that_its_past_values_are_at_stake(site):
    site.cli("put shop/pin 1234 --secret")
    site.cli("del shop/pin")
    with pytest.raises(RejectedError, match="shop/pin, which has no value now, but has past"):
        site.cli("policy delete shop/pin")
