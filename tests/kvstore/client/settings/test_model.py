"""Layered keys become a typed value, and are parsed as a policy's schema parses them."""

import dataclasses
import functools
import itertools
import json
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal

import msgspec
import pydantic
import pydantic.v1
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.client.settings.config_feed import ConfigView
from kvstore.client.settings.layers import layer_prefix
from kvstore.client.settings.model import Model
from kvstore.documents.parsing.reader import read_file
from kvstore.schemas.time_limit import TimeLimit
from kvstore.schemas.validator import PolicyValidator
from kvstore.types import Policy, Violation


@dataclasses.dataclass
class Database:
    host: str = ""
    port: int = 0


FIELDS: list[tuple[str, Any, Any]] = [
    ("name", str, ""),
    ("debug", bool, False),
    ("count", int | None, 1),
    ("either", int | str, 0),
    ("mode", Literal["1", "true"], "1"),
    ("day", date | None, None),
    ("path", Path, Path()),
    ("db", Database | None, None),
    ("labels", dict[str, str] | None, None),
    ("ports", list[int] | None, None),
]
PYDANTIC_FIELDS: dict[str, Any] = {name: (kind, default) for name, kind, default in FIELDS}
PYDANTIC = pydantic.create_model("Pydantic", **PYDANTIC_FIELDS)
MODELS: list[Model[Any]] = [
    Model(dataclasses.make_dataclass("Plain", FIELDS)),
    Model(msgspec.defstruct("Struct", FIELDS)),
    Model(PYDANTIC),
]
DATABASE_1: Any = pydantic.v1.create_model("Database1", host="", port=0)
FIELDS_1: dict[str, Any] = PYDANTIC_FIELDS | {"db": (DATABASE_1 | None, None)}
PYDANTIC_1 = pydantic.v1.create_model("Pydantic1", **FIELDS_1)


def build(model, *layers, **more):
    encoded = [{key.encode(): text.encode() for key, text in each.items()} for each in layers]
    view = ConfigView(1, tuple(encoded), **more)
    return model.decode(model.encode(view, [b"p/"] * len(layers)))


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize(
    ("key", "text", "expected"),
    [
        ("name", "007", "007"),
        ("name", '{"größe": 1}\n', '{"größe": 1}'),
        ("debug", "true\n", True),
        ("count", " 8", 8),
        ("count", "8.0", 8),
        ("count", "", None),
        ("count", "null", None),
        ("either", "5", 5),
        ("either", "true", "true"),
        ("mode", "true", "true"),
        ("day", "2026-01-31", date(2026, 1, 31)),
        ("path", "10", Path("10")),
        ("db", '{"port": 1}', Database(port=1)),
        ("db", "host: NO\nport: 2\n", Database("NO", 2)),
        ("db/host", "10", Database("10")),
        ("labels/a", "1", {"a": "1"}),
        ("ports", "[1, 2]", [1, 2]),
    ],
)
def test_value_is_parsed_as_its_field_requires(model, key, text, expected):
    value = build(model, {key: text, "unused": "{", "unused/too": "1", "db/": ""})
    assert getattr(value, key.partition("/")[0]) == expected


@pytest.mark.parametrize("model", MODELS)
def test_layers_merge_objects_and_replace_lists(model):
    base = {"db": '{"host": "a", "port": 1}', "db/port": "2", "ports": "[1, 2]", "name": "base"}
    value = build(model, base, {"db": "host: b", "ports": "[3]"})
    assert (value.db, value.ports, value.name) == (Database("b", 2), [3], "base")


class Tree(msgspec.Struct, rename="kebab"):
    zip_code: str = ""
    child: Tree | None = None


def test_struct_may_be_renamed_and_recursive():
    assert build(Model(Tree), {"child/zip-code": "01"}) == Tree(child=Tree("01"))


def test_deeper_key_does_not_change_a_yaml_alias():
    layer = {"all": "a: &x {n: 1}\nb: *x", "all/a/n": "2"}
    assert build(Model(dict[str, Any]), layer) == {"all": {"a": {"n": 2}, "b": {"n": 1}}}


def test_aliases_and_decimals():
    class Prices(pydantic.BaseModel):
        unit_price: Decimal = pydantic.Field(alias="unit-price")
        code: str = pydantic.Field(alias="zip-code")

    digits = "0.12345678901234567890123"
    value = build(Model(Prices), {"unit-price": digits, "zip-code": "01234"})
    assert (value.unit_price, value.code) == (Decimal(digits), "01234")


@pytest.mark.parametrize(
    ("layer", "message"),
    [
        ({"db": '{"port": 1,}'}, "'p/db': invalid JSON at line 1"),
        ({"name": "a", "name/b": "c"}, "'p/name/b': a key above this one"),
        ({"a/" * 64 + "a": "1"}, "more than 64 levels"),
        ({"count": "many"}, "count"),
    ],
)
def test_invalid_value_is_named(layer, message):
    with pytest.raises(ValueError, match=message):
        build(MODELS[0], layer)


def test_policy_violation_makes_the_view_invalid():
    violation = Violation(b"p/db", "/port", "required", "is required")
    with pytest.raises(ValueError, match="p/db/port: is required"):
        build(MODELS[0], {}, violations=(violation,))


@pytest.mark.parametrize("kind", [int, "config/", list[Database]])
def test_model_must_describe_an_object(kind):
    with pytest.raises(TypeError, match="model"):
        Model(kind)


@settings(max_examples=40)
@given(st.dictionaries(st.text("abc", min_size=1), st.text().filter(lambda text: "\n" not in text)))
def test_one_key_per_field_equals_one_json_value(labels):
    split = build(MODELS[2], {"labels": "{}"} | {f"labels/{k}": v for k, v in labels.items()})
    assert split.labels == build(MODELS[2], {"labels": json.dumps(labels)}).labels == labels


def test_values_that_the_server_accepts_are_read_the_same_way():
    limit = TimeLimit(1, clock=lambda: 0.0)
    policy = Policy(prefix=b"p/", schema=json.dumps(PYDANTIC.model_json_schema()))
    validator = PolicyValidator(policy, limit)
    samples = ["", "null", "~", "1", " 01\n", "1.0", "1e3", "True", "true", "no", '"a"', "a\r\n"]
    samples += ["[1]", "- 1\n- 2", "{}", "{", "host: a", '{"port": 1}', "a\nb\n"]
    names = ["name", "debug", "count", "either", "mode", "db", "db/port", "labels/a", "ports"]
    accepted = 0
    for name, text in itertools.product(names, samples):
        key, data = f"p/{name}".encode(), text.encode()
        if not validator.check_value(key, data, limit):
            accepted += 1
            document = json.loads(MODELS[2].encode(ConfigView(1, ({key[2:]: data},)), [b"p/"]))
            value = functools.reduce(dict.__getitem__, name.split("/"), document)
            assert value == validator.read_value(key, data, limit), (name, text)
    assert accepted > 50


@pytest.mark.parametrize(
    ("prefix", "expected"), [("a", "a/"), ("é", "é/"), ("a/", "a/"), ("a.", "a."), ("", "")]
)
def test_prefix_that_ends_with_a_name_gets_a_slash(prefix, expected):
    assert layer_prefix(prefix) == expected.encode()


def imported(model, name, text):
    values = read_file(text.encode(), name, prefix=b"p/").document.values
    return model.decode(model.encode(ConfigView(1, (dict(values),)), [b"p/"]))


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize(
    ("name", "text", "field", "expected"),
    [
        ("a.yaml", "count: ~", "count", None),
        ("a.yaml", "day: ~", "day", None),
        ("a.yaml", "path: '~'", "path", Path("~")),
        ("a.yaml", "count: 0x10", "count", 16),
        ("a.yaml", "ports: [+1, 0o10]", "ports", [1, 8]),
        ("a.toml", "either = 1_000", "either", 1000),
        ("a.properties", "db.host=10\ndb.port=1", "db", Database("10", 1)),
    ],
)
def test_imported_value_means_what_its_format_defines(model, name, text, field, expected):
    assert getattr(imported(model, name, text), field) == expected


@dataclasses.dataclass
class Dotted:
    db: Database = dataclasses.field(default_factory=Database)
    labels: dict[str, str] = dataclasses.field(default_factory=dict)
    shards: dict[str, Database] = dataclasses.field(default_factory=dict)


@pytest.mark.parametrize("kind", [Dotted, pydantic.dataclasses.dataclass(Dotted)])
@pytest.mark.parametrize(
    ("layers", "expected"),
    [
        ([{"db": "{host: a, port: 1}", "db.port": "2"}], Dotted(Database("a", 2))),
        ([{"db.port": "1", "db/port": "2"}], Dotted(Database(port=2))),
        ([{"db/port": "1", "db/host": "a"}, {"db.port": "2"}], Dotted(Database("a", 2))),
        ([{"db.bak": "{", "db.port.old": "x", "other.name": "x"}], Dotted()),
        ([{"labels.k8s.io": "1", "labels/a.b": "2"}], Dotted(labels={"k8s.io": "1", "a.b": "2"})),
        ([{"shards.eu.west.port": "1"}], Dotted(shards={"eu.west": Database(port=1)})),
        ([{"shards/a.port": "host: b"}], Dotted(shards={"a.port": Database("b")})),
    ],
)
def test_dots_nest_only_where_the_model_does(kind, layers, expected):
    value = build(Model(kind), *layers)
    assert dataclasses.asdict(value) == dataclasses.asdict(expected)


def test_field_with_a_dotted_name_takes_precedence():
    fields = [("db", Database | None, None), ("port", int, 0)]
    kind = msgspec.defstruct("Flat", fields, rename={"port": "db.port"})
    assert build(Model(kind), {"db.port": "1"}) == kind(None, 1)


@pytest.mark.parametrize(
    ("key", "text", "expected"),
    [
        ("name", "007", "007"),
        ("debug", "true", True),
        ("count", "8", 8),
        ("count", "null", None),
        ("either", "five", "five"),
        ("mode", "true", "true"),
        ("day", "", None),
        ("path", "10", Path("10")),
        ("db", "port: 1", DATABASE_1(port=1)),
        ("db/host", "1.10", DATABASE_1(host="1.10")),
        ("labels/a", "010", {"a": "010"}),
        ("ports", "[1, 2]", [1, 2]),
    ],
)
def test_pydantic_1_models_are_parsed_alike(key, text, expected):
    assert getattr(build(Model(PYDANTIC_1), {key: text}), key.partition("/")[0]) == expected


def test_pydantic_1_model_inside_a_dataclass_names_the_fix():
    with pytest.raises(TypeError, match="is a pydantic 1 model; nest it in one, or use pydantic 2"):
        Model(dataclasses.make_dataclass("Outer", [("inner", PYDANTIC_1)]))


def test_policy_resolves_dotted_names_as_settings_do():
    schema = json.dumps(PYDANTIC.model_json_schema() | {"required": ["db"]})
    limit = TimeLimit(1, clock=lambda: 0.0)
    validator = PolicyValidator(Policy(b"p/", schema=schema), limit)
    assert [each.rule for each in validator.check_value(b"p/db.port", b"x", limit)] == ["type"]
    values = {b"p/db.port": validator.read_value(b"p/db.port", b"1", limit)}
    assert validator.check_prefix(values, [], limit) == []
