"""A definition is stored in the same way by the command and over REST."""

import json

import pytest

from kvstore import types as t
from kvstore.changes import taken_layers
from kvstore.changes.secrets_layer import plan_masking
from kvstore.client import op
from kvstore.client.lowlevel import run
from kvstore.errors import Code, KvError
from kvstore.types import calls
from kvstore.types.prefixes import prefix_end
from tests.rules.changes.site import RejectedError

KEY = "service-definitions/shop"
OWN = ["config/shop/", "config/shop-local/", "secrets/shop/"]
_FLAGS = {"layers": "prefix", "formats": "format", "env_separator": "env-separator"}


def by_command(site, name, *, replace=False, **fields):
    words = [f"service add '{name}'", "--replace" if replace else ""]
    for field, values in fields.items():
        listed = [values] if isinstance(values, str) else values
        words += [f"--{_FLAGS.get(field, field)} '{value}'" for value in listed]
    return site.cli(" ".join(words))


def by_rest(site, name, *, replace=False, **fields):
    query = "?replace" if replace else ""
    return str(site.rest("PUT", f"/v1/service-definitions/{name}{query}", fields or b""))


@pytest.fixture(params=[by_command, by_rest])
def add(request, site):
    return lambda name="shop", **fields: request.param(site, name, **fields)


def stored(site):
    return json.loads(site.contents()[KEY])


def test_standard_layout_marks_the_empty_own_layers_in_one_revision(site, add):
    before = site.db.put("config/shop/port", "80")
    add()
    assert stored(site) == {
        "layers": ["config/base/", *OWN],
        "optional": ["config/base/"],
        "promoted": "config/shop/",
        "formats": ["json"],
    }
    assert set(site.contents()) == {KEY, "config/shop/port", *OWN[1:]}
    assert {site.db.get(key).revision for key in (KEY, *OWN[1:])} == {before + 1}


def test_base_with_keys_is_required(site, add):
    site.db.put("config/base/region", "eu")
    add()
    assert "optional" not in stored(site)


def test_service_that_reads_files_has_no_shared_layer(site, add):
    site.db.put("config/base/region", "eu")
    add(formats=["files"])
    assert stored(site) == {"layers": OWN, "promoted": "config/shop/", "formats": ["files"]}


def test_other_empty_layer_gets_a_warning_and_no_mark(site, add):
    output = add(layers=["confg/shared", "config/shop", "hosts/{host}"])
    assert "confg/shared/ has no keys" in output
    assert stored(site) == {
        "layers": ["confg/shared/", "config/shop/", "hosts/{host}/"],
        "promoted": "config/shop/",
        "formats": ["json"],
    }
    assert set(site.contents()) == {KEY, "config/shop/"}


def test_promoted_layer_is_not_guessed(site, add):
    add(layers=["a/", "b/"])
    assert "promoted" not in stored(site)
    add(promoted="b")
    assert stored(site)["promoted"] == "b/"


def test_repeating_keeps_what_it_does_not_name(site, add):
    add(formats=["yaml"], env_separator="__")
    first = stored(site)
    revision = site.db.get(KEY).revision
    add()
    assert site.db.get(KEY).revision == revision
    add(formats=["env"], optional=["secrets/shop/"])
    assert stored(site) == first | {
        "formats": ["yaml", "env"],
        "optional": ["config/base/", "secrets/shop/"],
    }
    with pytest.raises(RejectedError, match=r"also reads config/base/.*--replace"):
        add(layers=OWN)
    add(layers=OWN, replace=True)
    assert stored(site) == {"layers": OWN, "promoted": "config/shop/", "formats": ["json"]}


def test_repeating_does_not_mark_a_lost_layer(site, add):
    add()
    site.client.delete(b"secrets/shop/")
    assert "secrets/shop/ has no keys" in add()
    assert "secrets/shop/" not in site.contents()


def test_definition_can_be_undone(site, add):
    add()
    first = stored(site)
    add(formats=["yaml"])
    site.cli(f"undo {KEY}")
    assert stored(site) == first


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"name": "a*"}, "invalid service name"),
        ({"optional": ["other/"]}, "not one of the layers"),
        ({"layers": ["a/", "{host}/"]}, "inside a folder"),
    ],
)
def test_invalid_options_store_nothing(site, add, fields, problem):
    with pytest.raises(RejectedError, match=problem):
        add(**fields)
    assert site.contents() == {}


def test_invalid_stored_definition_needs_replace(site, add):
    site.client.put(KEY.encode(), b"{}")
    with pytest.raises(RejectedError, match=r"invalid service definition.*--replace"):
        add()
    add(replace=True)
    assert stored(site)["promoted"] == "config/shop/"


def test_marks_pass_a_policy_that_requires_rollouts(site, add):
    site.client.policy_set(t.Policy(b"config/", require_rollout=True), may_be_empty=True)
    add()
    assert "config/shop/" in site.contents()


def test_dry_run_stores_nothing(site):
    output = site.cli("service add shop --dry-run")
    assert "would define service shop" in output
    assert "would mask secrets/shop/" in output
    plan = site.rest("PUT", "/v1/service-definitions/shop?dry_run")
    assert (plan["marked"], plan["masked"]) == (OWN, ["secrets/shop/"])
    assert site.contents() == {}
    assert policies(site) == []


def policies(site):
    listed = site.client.call(calls.POLICY_LIST, t.PolicyListRequest(b"secrets/"))
    return listed.policies


@pytest.mark.parametrize("fields", [{}, {"optional": OWN[2:]}, {"layers": OWN}])
def test_new_secrets_layer_is_masked(site, add, fields):
    assert "not masked" not in add(**fields)
    site.db.put("secrets/shop/password", "hunter2")
    assert "hunter2" not in site.cli("history secrets/shop/password")
    assert policies(site) == [t.Policy(b"secrets/shop/", secret=True)]


def test_masking_keeps_the_other_rules(site, add):
    site.client.policy_set(t.Policy(b"secrets/shop/", keep_versions=3), may_be_empty=True)
    site.client.put(b"secrets/shop/", b"")
    add()
    assert policies(site) == [t.Policy(b"secrets/shop/", keep_versions=3, secret=True)]


def test_masked_layer_gets_no_second_policy(site, add):
    site.client.policy_set(t.Policy(b"secrets/", secret=True))
    assert "not masked" not in add()
    assert policies(site) == [t.Policy(b"secrets/", secret=True)]


def test_layer_with_keys_is_not_masked(site, add):
    site.db.put("secrets/shop/key.pem", "key")
    assert "kvstore policy set secrets/shop/ --secret" in add()
    assert policies(site) == []


def test_server_without_policies_gets_a_warning():
    async def etcd(*_, **__):
        raise KvError(Code.UNIMPLEMENTED, "unknown service")

    warning = "secrets/shop/ is not masked, because this server has no policies"
    assert run(plan_masking(etcd, "secrets/shop/")) == ([], [warning])


def test_removed_policy_stays_removed(site, add):
    add()
    site.cli("policy delete secrets/shop/ --force")
    add()
    add(replace=True)
    assert policies(site) == []


def test_rejected_definition_leaves_no_policy(site, add):
    policy = t.Policy(b"service-definitions/", require_message=True)
    site.client.policy_set(policy, may_be_empty=True)
    with pytest.raises(RejectedError, match="message"):
        add()
    assert policies(site) == []


def test_writer_without_other_permissions_gets_the_advice_and_the_check(site):
    for name in ("root", "ci"):
        site.client.user_add(name, "pw")
    site.client.role_add("ci")
    for name in ("root", "ci"):
        site.client.user_grant_role(name, name)
    for prefix in (b"config/", b"secrets/", KEY.encode()):
        site.client.role_grant_permission(
            "ci", t.PermissionType.READWRITE, prefix, prefix_end(prefix)
        )
    site.client.auth_enable()
    output = site.cli("--user ci:pw service add shop")
    assert "defined service shop" in output
    assert "you may not set its policy" in output
    assert "kvstore policy set secrets/shop/ --secret" in output
    with pytest.raises(RejectedError, match="service shop already reads"):
        site.cli("--user ci:pw service add shop-local")


@pytest.mark.parametrize(
    ("first", "second"), [("shop", "shop-local"), ("shop-local", "shop"), ("shop", "common")]
)
def test_standard_layout_does_not_take_another_layer(site, add, monkeypatch, first, second):
    monkeypatch.setattr(taken_layers, "PAGE_DEFINITIONS", 1)
    site.client.put(b"service-definitions/invalid", b"[]")
    add(first, layers=["config/common/"] if second == "common" else [])
    before = site.contents(), policies(site)
    with pytest.raises(RejectedError, match=rf"service {first} already reads.*--prefix"):
        add(second)
    assert (site.contents(), policies(site)) == before
    add(second, layers=[f"config/{second}/"])
    assert f"service-definitions/{second}" in site.contents()


def test_similar_names_and_shared_layers_are_accepted(site, add):
    add()
    add("shop-staging")
    add("shop-worker", layers=OWN)
    add("blog-local")
    add()
    add(replace=True)
    assert len(site.contents("service-definitions/")) == 4
    assert stored(site)["layers"] == ["config/base/", *OWN]


WRITES = {
    "put": lambda site: site.cli(f"put {KEY} '{{}}' --force"),
    "rest": lambda site: site.rest("PUT", f"/v1/kv/{KEY}", "{}"),
    "python": lambda site: site.python(lambda db: db.put(KEY, "{}")),
    "txn": lambda site: site.python(lambda db: db.txn(then=[op.put(KEY, "{}")])),
    "apply": lambda site: site.python(lambda db: db.apply("service-definitions/", {"shop": "{}"})),
}


@pytest.mark.parametrize("way", WRITES)
def test_invalid_value_is_rejected(site, way):
    with pytest.raises(RejectedError, match=r"invalid service definition.*`layers`"):
        WRITES[way](site)
    assert site.contents() == {}


def test_list_shows_definitions_and_names_invalid_ones(site):
    site.cli("service add shop --format yaml")
    site.client.put(b"service-definitions/bad", b"[]")
    output = site.cli("service list --definitions")
    assert "required, promoted" in output
    assert "service bad has an invalid service definition" in output
    (row,) = json.loads(site.cli("service list shop --definitions -w json"))["definitions"]
    assert (row["service"], row["formats"]) == ("shop", ["yaml"])
    with pytest.raises(RejectedError, match="kvstore service add blog"):
        site.cli("service list blog --definitions")


def test_settings_of_variables_are_stored_over_rest(site):
    by_rest(site, "shop", keep_case=True, expand=True)
    by_rest(site, "shop", expand=False)
    assert stored(site)["keep_case"] is True
    assert "expand" not in stored(site)


def test_new_layer_names_the_tokens_that_cannot_read_it(site):
    by_command(site, "shop")
    site.db.put("shared/region", "eu")
    site.cli("token create web --service shop")
    site.cli("token create wide --service shop --read shared/ --read hosts/web1/")
    site.cli("token create other --read config/")
    site.client.user_add("root", "pw")
    site.client.user_grant_role("root", "root")
    site.client.auth_enable()
    root = "--user root:pw"

    def add_layers(*layers):
        prefixes = " ".join(f"--prefix {each}" for each in ("config/base/", *OWN, *layers))
        return site.cli(f"{root} service add shop {prefixes} --dry-run")

    assert "may not read" not in add_layers()
    fix = "role grant-permission web read --prefix shared/"
    (warning,) = [it for it in add_layers("shared/").splitlines() if "may not read" in it]
    assert "token web may not read shared/" in warning
    assert warning.endswith(f"kvstore {fix}")
    site.cli(f"{root} {fix}")
    assert "may not read" not in add_layers("shared/")
    assert "token web may not read hosts/{host}/" in add_layers("hosts/{host}/")
