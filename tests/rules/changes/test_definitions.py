"""A definition is stored in the same way by the command and over REST."""

import json

import pytest

from kvstore import types as t
from kvstore.client import op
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
    assert "would define service shop" in site.cli("service add shop --dry-run")
    assert site.rest("PUT", "/v1/service-definitions/shop?dry_run")["marked"] == OWN
    assert site.contents() == {}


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
