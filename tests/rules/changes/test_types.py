"""The rules for the type of a key that a put writes."""

import datetime
import json
import re
from functools import partial
from pathlib import Path
from typing import Any, Literal
from unittest import mock

import msgspec
import pytest

from kvstore import types as t
from kvstore.cli.keys.editor import Draft
from kvstore.client import op
from tests.rules.changes.site import RejectedError, Site
from tests.rules.changes.table import Done, Rejected, Rule, rows

SHOP = {"debug": True, "port": 80, "name": "shop", "proxy": None}


def with_documents(site: Site) -> None:
    site.db.apply("shop/", SHOP)
    site.db.apply("flat/", "A=1", format="env")


def reads_as(key: str, expected: object, site: Site, _: object) -> None:
    prefix, _, name = key.partition("/")
    value = site.rest("GET", f"/v1/config?prefix={prefix}/&format=json")[name]
    assert json.dumps(value) == json.dumps(expected)


def stored(name: str, key: str, text: str, expected: object, force: str = "") -> Done:
    return Done(name, (key, text, force), {key: text}, check=partial(reads_as, key, expected))


def flag(force: str) -> str:
    return force and "--force"


def edit(site: Site, key: str, text: str, force: str) -> object:
    with mock.patch.object(Draft, "edit", lambda draft: draft.write(text.encode()) or 10):
        return site.cli(f"edit {key} {flag(force)}")


def transact(site: Site, key: str, text: str, force: str) -> object:
    return site.rest("POST", f"/v1/txn?{force}", {"then": [{"put": key, "value": text}]})


def console_put(site: Site, key: str, text: str, force: str) -> object:
    batch = t.BatchRequest(success=[op.put(key, text)])
    return site.change(t.ChangeRequest(batch=batch, force=bool(force)))


TYPE = Rule(
    name="type of a put",
    prepare=with_documents,
    ways={
        "rest": lambda site, it: site.rest("PUT", f"/v1/kv/{it[0]}?{it[2]}", it[1]),
        "rest: ttl": lambda site, it: site.rest("PUT", f"/v1/kv/{it[0]}?ttl=1h&{it[2]}", it[1]),
        "rest: txn": lambda site, it: transact(site, *it),
        "cli": lambda site, it: site.cli(f"put {it[0]} {it[1]} {flag(it[2])}"),
        "cli: txn": lambda site, it: site.cli(
            f"txn {flag(it[2])}", f"\nput {it[0]} {it[1]}\n\n\n".encode()
        ),
        "cli: edit": lambda site, it: edit(site, *it),
        "python": lambda site, it: site.python(lambda db: db.put(*it[:2], force=bool(it[2]))),
        "console": lambda site, it: console_put(site, *it),
    },
    outcomes=[
        Rejected(
            "off over a Boolean",
            ("shop/debug", "off", ""),
            "not true or false.*[Ff]orce",
            kind="wrong_type",
        ),
        Rejected(
            "text over a number",
            ("shop/port", "auto", ""),
            "not a number.*[Ff]orce",
            kind="wrong_type",
        ),
        stored("fitting", "shop/debug", "false", expected=False),
        stored("forced", "shop/debug", "off", "off", "force"),
        stored("text over null", "shop/proxy", "squid", "squid"),
        stored("Boolean over null", "shop/proxy", "false", expected=False),
        stored("new Boolean", "shop/maintenance", "false", expected=False),
        stored("over a string", "shop/name", "false", "false"),
        stored("in a flat file", "flat/B", "false", "false"),
        stored("outside a file", "plain/a", "false", "false"),
    ],
)


LAYERS = "/v1/config?prefix=shop/&prefix=prod/&format=json"


def with_overrides(site: Site) -> None:
    """Create overrides with puts, which record no type."""
    site.db.apply("shop/", SHOP | {"ids": [1]})
    site.db.put("prod/", "")
    site.define("shop", "shop/", "prod/")
    for name, text in ("debug", "true"), ("port", "81"), ("ids", "[2]"), ("name", "7"):
        site.rest("PUT", f"/v1/kv/prod/{name}", text)


def overridden(name: str, key: str, text: str, expected: object, force: str = "") -> Done:
    def check(site: Site, _: object) -> None:
        assert json.dumps(site.rest("GET", LAYERS)[key]) == json.dumps(expected)

    return Done(name, (f"prod/{key}", text, force), {f"prod/{key}": text}, check)


OVERRIDE = Rule(
    name="update of an override that a put created",
    prepare=with_overrides,
    ways={
        **{way: TYPE.ways[way] for way in ("rest", "rest: txn", "cli", "python", "console")},
        "rest: condition": lambda site, it: site.rest(
            "PUT", f"/v1/kv/{it[0]}?{it[2]}", it[1], If_Match="*"
        ),
    },
    outcomes=[
        Rejected(
            "off over a Boolean",
            ("prod/debug", "off", ""),
            "not true or false, unlike shop",
            kind="wrong_type",
        ),
        Rejected(
            "text over a number",
            ("prod/port", "many", ""),
            "not a number, unlike shop",
            kind="wrong_type",
        ),
        Rejected(
            "text over a list",
            ("prod/ids", "all", ""),
            "not a list or an object, unlike",
            kind="wrong_type",
        ),
        overridden("fitting", "debug", "false", expected=False),
        overridden("over a string", "name", "cart", "cart"),
        overridden("forced", "debug", "off", "off", "force"),
    ],
)


MAIN, LOCAL, SECRETS = "config/shop/", "config/shop-local/", "secrets/shop/"


def with_service(site: Site, options: str = "") -> None:
    site.cli(f"service add shop {options}")
    site.db.apply(MAIN, SHOP)


def with_services(site: Site) -> None:
    """Add a service with types, one with only text, and layers without a definition."""
    with_service(site)
    site.client.policy_set(t.Policy(b"config/shop-local/pin", secret=True))
    site.cli("service add mail")
    site.db.apply("config/mail/", "A=1", format="env")
    site.db.apply("config/cart/", SHOP)


def document(site: Site) -> Any:
    return site.rest("GET", "/v1/config?service=shop&format=json")


def added(name: str, key: str, expected: object) -> Done:
    def check(site: Site, _: object) -> None:
        layer, _, own = key.rpartition("/")
        assert site.rest("GET", f"/v1/config?prefix={layer}/&format=json")[own] == expected

    return Done(name, (key, "false", ""), {key: "false"}, check)


def apply_file(site: Site, key: str, text: str, _: str) -> object:
    layer, _, name = key.rpartition("/")
    Path("folder").mkdir()
    Path("folder", name).write_text(text + "\n")
    return site.cli(f"apply folder --prefix {layer}/ --yes")


NEW_BOOLEAN = Rule(
    name="new Boolean in a later layer",
    prepare=with_services,
    ways={**TYPE.ways, "cli: folder": lambda site, it: apply_file(site, *it)},
    outcomes=[
        added("of a typed service", LOCAL + "beta", expected=False),
        added("over null", LOCAL + "proxy", expected=False),
        added("over a string", LOCAL + "name", "false"),
        added("of secrets", SECRETS + "beta", "false"),
        added("in a secret key", LOCAL + "pin", "false"),
        added("of a service with only text", "config/mail-local/beta", "false"),
        added("of no defined service", "config/cart-local/beta", "false"),
    ],
)


@rows(TYPE, OVERRIDE, NEW_BOOLEAN)
def test_rule(row, site):
    row.check(site)


def test_override_of_a_string_in_a_whole_file_stays_a_string(site):
    site.cli("service add shop")
    site.db.put(MAIN, "port: 80\nmode: fast\n")
    for name in "beta", "mode":
        site.cli(f"put {LOCAL}{name} false")
    assert json.dumps(document(site)) == '{"port": 80, "mode": "false", "beta": false}'


@pytest.mark.parametrize("format_name", ["env", "properties", "dotnet"])
def test_override_keeps_its_type_in_a_service_of_any_format(site, format_name):
    with_service(site, f"--format {format_name}")
    site.cli(f"put {LOCAL}debug false")
    site.cli(f"del {MAIN}debug")
    assert document(site)["debug"] is False


def test_type_that_cannot_be_kept_only_warns_if_the_service_reads_text(site):
    with_service(site, "--format env")
    site.cli(f"put {LOCAL}debug false")
    site.client.policy_set(t.Policy(LOCAL.encode(), require_rollout=True))
    assert "cannot record its type" in site.cli(f"del {MAIN}debug")
    assert MAIN + "debug" not in site.contents()


def exported(site: Site, values: dict[str, object]) -> Path:
    site.cli("service add shop")
    site.db.apply(MAIN, values)
    site.cli(f"export {MAIN} shop")
    return Path("shop")


def test_renamed_file_keeps_its_type(site):
    values = {"a": 80, "b": True, "c": "false", "d": [1], "e": "7", "f": 80}
    folder = exported(site, values)
    for name in values:
        (folder / name).rename(folder / f"{name}2")
    assert "warning" not in site.cli("apply shop --prune --yes")
    assert json.dumps(document(site)) == json.dumps({f"{k}2": v for k, v in values.items()})
    site.cli("diff shop")


@pytest.mark.parametrize(
    ("removed", "names"), [("", "x"), ("ab", "x"), ("a", "xy")], ids=["new", "two types", "copied"]
)
def test_number_in_doubt_gets_its_type_from_the_advised_line(site, removed, names):
    folder = exported(site, {"a": 80, "b": "80", "c": True})
    for name in removed:
        (folder / name).unlink()
    for name in names:
        (folder / name).write_text("80\n")
    advice = re.search(r"(\.kvstore\.yaml).*(# hint .*)", site.cli("apply shop --prune --yes"))
    assert advice is not None
    assert document(site)["x"] == "80"
    with (folder / advice[1]).open("a") as settings:
        print(advice[2], file=settings)
    site.cli("apply shop --prune --yes")
    assert document(site)["x"] == 80


def test_export_restores_a_string_without_a_type_to_an_empty_prefix(site):
    site.db.apply("shop/", SHOP)
    site.db.put("shop/text", "false", force=True)
    site.cli("export shop/ shop")
    site.cli("apply shop --prefix copy/ --yes")
    reads_as("copy/text", "false", site, None)


def roll_out_over_rest(site: Site, key: str, text: str) -> Any:
    body = {"changes": [{"key": key, "value": text}], "steps": ["none"]}
    site.rest("POST", f"/v1/rollouts/{key.rpartition('/')[0]}/", body)
    site.server.advance(5)


def roll_out_with_put(site: Site, key: str, text: str) -> Any:
    site.cli(f"put {key} {text} --rollout --steps none")


@pytest.mark.parametrize("roll_out", [roll_out_over_rest, roll_out_with_put])
def test_rollout_of_a_key_follows_the_same_rules(site, roll_out):
    with_documents(site)
    with pytest.raises(RejectedError, match="does not fit"):
        roll_out(site, "shop/debug", "off")
    roll_out(site, "shop/maintenance", "false")
    reads_as("shop/maintenance", False, site, None)


@pytest.mark.parametrize("roll_out", [roll_out_over_rest, roll_out_with_put])
def test_rollout_adds_a_boolean_to_a_later_layer(site, roll_out):
    with_service(site)
    roll_out(site, LOCAL + "beta", "false")
    assert document(site)["beta"] is False


def test_patch_changes_a_type(site):
    with_documents(site)
    site.rest("PATCH", "/v1/config?prefix=shop/", {"port": "auto"})
    site.cli("put shop/port manual")
    reads_as("shop/port", "manual", site, None)


def test_key_whose_value_does_not_fit_accepts_another(site):
    with_documents(site)
    site.cli("put shop/debug off --force")
    site.cli("put shop/debug on")
    reads_as("shop/debug", "on", site, None)


@pytest.mark.parametrize("way", [each for each in TYPE.ways if each != "cli: edit"])
def test_override_must_fit_the_type_that_it_inherits_for_a_service(site, way):
    put, url = partial(TYPE.ways[way], site), "/v1/config?prefix=shop/&prefix=prod/&format="
    with_documents(site)
    site.db.put("prod/", "")
    site.define("shop", "shop/", "prod/", formats="properties")
    put(("prod/port", "${PORT}", ""))
    site.define("shop", "shop/", "prod/")
    with pytest.raises(RejectedError, match=r"not true or false, unlike shop/debug.*[Ff]orce"):
        put(("prod/debug", "off", ""))
    put(("prod/debug", "off", "force"))
    assert site.rest("GET", f"{url}json")["debug"] == "off"
    for name, text in ("debug", "false"), ("port", "auto"), ("name", "off"), ("proxy", "off"):
        put((f"prod/{name}", text, ""))
    expected = {"debug": False, "port": "auto", "name": "off", "proxy": "off"}
    assert site.rest("GET", f"{url}json") == expected


@pytest.mark.parametrize("layer", ["shop/", "prod/"])
@pytest.mark.parametrize("way", [each for each in TYPE.ways if each != "cli: edit"])
def test_put_over_an_unquoted_value_stays_unquoted(site, way, layer):
    url = "/v1/config?prefix=shop/&prefix=prod/&format="
    site.db.apply("shop/", "ssl: on\nmode: 0644\nname: shop\n", format="yaml")
    site.db.put("prod/", "")
    site.define("shop", "shop/", "prod/", formats="yaml")
    for name, text in ("ssl", "off"), ("mode", "0600"), ("name", "off"):
        assert "warning" not in str(TYPE.ways[way](site, (layer + name, text, "")))
    assert site.rest("GET", f"{url}yaml") == b'ssl: off\nmode: 0600\nname: "off"\n'
    assert site.rest("GET", f"{url}json") == {"ssl": "off", "mode": "0600", "name": "off"}


def test_etcd_api_creates_any_override(site):
    with_documents(site)
    site.db.put("prod/", "")
    site.define("shop", "shop/", "prod/")
    site.db.txn(then=[op.put("prod/debug", "off")], force=True)
    assert site.contents()["prod/debug"] == "off"


def test_schema_decides_the_type_of_a_new_key(site):
    site.db.apply("shop/", SHOP)
    site.client.policy_set(t.Policy(b"shop/", schema='{"properties": {"a": {"type": "string"}}}'))
    site.cli("put shop/a false")
    reads_as("shop/a", "false", site, None)


class Lists(msgspec.Struct):
    codes: list[Literal["NO", "SE"]]
    days: list[datetime.date]
    modes: list[str]


def test_unquoted_items_are_strings_to_everything_but_yaml(site):
    text = "codes:\n  - NO\n  - SE\ndays:\n  - 2027-01-01\nmodes:\n  - 0644\n"
    schema = {"properties": {"codes": {"type": "array", "items": {"enum": ["NO", "SE"]}}}}
    site.client.policy_set(t.Policy(b"shop/", schema=json.dumps(schema)))
    site.db.apply("shop/", text, format="yaml")
    assert site.rest("GET", "/v1/config?prefix=shop/&format=yaml").decode() == text
    with site.db.settings(Lists, "shop/") as settings:
        assert settings.value == Lists(["NO", "SE"], [datetime.date(2027, 1, 1)], ["0644"])
        assert type(settings.value.modes[0]) is str
