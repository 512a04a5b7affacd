"""Each format of the merged document, read by a standard parser, equals what settings see."""

import io
import json
import re
from functools import partial
from typing import Any

import dotenv
import javaproperties
import msgspec
import pytest
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.client.settings.config_feed import ConfigView
from kvstore.client.settings.model import Model
from kvstore.documents import output
from kvstore.documents.layers import Layer
from kvstore.documents.output import FORMATS, encode_document
from kvstore.documents.values import parse_document
from kvstore.schemas.document import InvalidDocument, build_document
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.schemas.validator import PolicyValidator
from tests.support.documents import (
    as_bytes,
    built,
    check_flat,
    documents,
    numbers,
    sourced,
    strings,
)


class Db(msgspec.Struct):
    host: str
    port: int


class Shop(msgspec.Struct):
    db: Db
    note: str
    ratio: float
    debug: bool
    retries: int | None
    regions: list[str]
    labels: dict[str, str]


VALUES = {
    "db/host": strings,
    "db/port": st.integers().map(str) | st.just("010\n"),
    "note": strings,
    "ratio": numbers.map(repr),
    "debug": st.sampled_from(["true", "False"]),
    "retries": st.sampled_from(["", "null", "3"]),
    "regions": st.lists(strings, max_size=3).map(json.dumps),
    "labels/no": strings,
}
OVERRIDES = VALUES | {
    "db": strings.map(lambda host: json.dumps({"host": host})),
    "labels.team": strings,
}


@settings(max_examples=40)
@given(st.fixed_dictionaries(VALUES), st.fixed_dictionaries({}, optional=OVERRIDES))
def test_each_format_equals_what_settings_see(base: dict[str, str], shop: dict[str, str]) -> None:
    model = Model(Shop)
    view = ConfigView(1, (as_bytes(base), as_bytes(shop)))
    seen = msgspec.to_builtins(model.decode(model.encode(view, [b"base/", b"shop/"])))
    layers, schemas = {"base/": base, "shop/": shop}, {"shop/": msgspec.json.schema(Shop)}
    body = {name: built(layers, schemas, name) for name in FORMATS if name != "dotenv"}

    assert json.loads(body["json"]) == seen
    assert yaml.safe_load(body["yaml"]) == seen
    assert parse_document(body["yaml"].decode()) == seen, "YAML 1.2"

    flat = {name: seen[name] for name in ("note", "ratio", "debug", "retries")}
    flat |= {f"{at}.{name}": value for at in ("db", "labels") for name, value in seen[at].items()}
    regions = {f"regions[{index}]": each for index, each in enumerate(seen["regions"])}
    properties = javaproperties.loads(body["properties"].decode("ascii"))
    check_flat(properties, flat | (regions or {"regions": ""}))

    variables = sourced(body["env"])
    expected = {name.upper().replace(".", "_"): value for name, value in flat.items()}
    check_flat(variables, expected | {"REGIONS": seen["regions"]})
    stream = io.StringIO(body["env"].decode(), newline="")
    by_dotenv = dotenv.dotenv_values(stream=stream, interpolate=False)
    assert by_dotenv.keys() == variables.keys()
    for name, value in variables.items():
        # No quoting of these values means the same to both.
        if not (re.search(r"[$`]", value) and re.search(r"'|\\\\|\\\Z", value)):
            assert by_dotenv[name] == value


@given(st.dictionaries(strings, documents, max_size=4))
@example({"k" * 2000: {"é" * 600: [1e22, 1e-7, "\0"]}, "e1": [[], [{}], {"y": None}]})
def test_any_document_survives_json_and_yaml(document: dict[str, Any]) -> None:
    text = encode_document(document, "yaml").decode()
    for parsed in (json.loads(encode_document(document, "json")), yaml.safe_load(text)):
        assert json.dumps(parsed) == json.dumps(document)
    assert parse_document(text) == document


@given(st.dictionaries(strings, strings, max_size=4))
def test_any_name_survives_properties(document: dict[str, str]) -> None:
    assert javaproperties.loads(encode_document(document, "properties")) == document


def typed(**types: Any) -> dict[str, Any]:
    schemas = {name: {"type": it} if isinstance(it, str) else it for name, it in types.items()}
    return {"type": "object", "properties": schemas}


@pytest.mark.parametrize(
    ("values", "schemas", "expected"),
    [
        ({"a": "010", "b": "[1]", "c/": ""}, {}, {"a": "010", "b": "[1]"}),
        ({"a.json": "[1]", "b.YML": "c: no"}, {}, {"a.json": [1], "b.YML": {"c": "no"}}),
        ({"": "a: 1", "b": "2"}, {}, {"a": 1, "b": "2"}),
        ({"a": "1", "b": "2"}, {"c/shop": typed(a="integer")}, {"a": 1, "b": "2"}),
        ({"a": "1"}, {"c/": typed(shop=typed(a="integer")) | {"required": ["x"]}}, {"a": 1}),
        ({"a": "1"}, {"c/": typed(shop=typed(a="integer")), "c/shop/": None}, {"a": 1}),
        ({"a": "1"}, {"c/": typed(shop=typed(a="integer")), "c/shop/": typed()}, {"a": "1"}),
        ({"a/b": "1", "b": "1"}, {"c/shop/a/": typed(b="integer")}, {"a": {"b": 1}, "b": "1"}),
        ({"a": "1"}, {"c/shop/": typed(a="string"), "c/shop/a": {"type": "integer"}}, {"a": 1}),
        ({"a.json": "[1]"}, {"c/shop/": typed(**{"a.json": "string"})}, {"a.json": "[1]"}),
        ({"a": "1", "b/c": "2"}, {"c/shop/": typed(a={}, b="object")}, {"a": 1, "b": {"c": 2}}),
        ({"a": "1"}, {"c/shop/": {"if": {}, "then": typed(a="integer")}}, {"a": 1}),
        ({"a": "1"}, {"c/shop/": typed() | {"additionalProperties": False}}, {"a": "1"}),
    ],
)
def test_types_come_from_schemas_and_extensions(values: Any, schemas: Any, expected: Any) -> None:
    assert json.loads(built({"c/base/": values, "c/shop/": {}}, schemas)) == expected


@pytest.mark.parametrize(
    ("values", "name", "message"),
    [
        ({"a": "x", "a/b": "y"}, "json", "'p/a/b': a key above this one"),
        ({"a": "\udcff"}, "json", "'p/a': the value is not UTF-8"),
        ({"\udcff": "x"}, "json", "the key is not UTF-8"),
        ({"a.json": '{"a": 1,}'}, "yaml", "'p/a.json': invalid JSON"),
        ({"a.json": '["\\ud800"]'}, "json", "surrogate"),
        ({"": "text"}, "json", "must hold a JSON or YAML object"),
        ({"a.b": "x", "a/b": "y"}, "properties", "both set 'a.b'"),
        ({"a-b": "x", "a/b": "y"}, "env", "both set 'A_B'"),
        ({"1st": "x"}, "env", "not a valid variable name"),
        ({"ld/preload": "x"}, "env", "protected variable LD_PRELOAD"),
        ({"a": "\0"}, "env", "NUL byte"),
    ],
)
def test_unrepresentable_values_are_errors(values: Any, name: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        built({"p/": values}, {}, name)


def test_inherited_value_must_fit_the_schema_unless_it_is_overridden() -> None:
    schemas = {"shop/": typed(port={"type": "integer", "maximum": 9})}
    with pytest.raises(InvalidDocument):
        built({"base/": {"port": "10"}, "shop/": {}}, schemas)
    assert built({"base/": {"port": "10"}, "shop/": {"port": "9"}}, schemas) == b'{"port":9}\n'


def test_size_and_time_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(output, "DOCUMENT_BYTES_MAX", 10)
    assert len(encode_document({"a": "x"}, "json")) == 10
    with pytest.raises(ValueError, match="larger than"):
        encode_document({"a": "xx"}, "json")
    limit = TimeLimit(0, iter(range(100)).__next__)
    validator_of = partial(PolicyValidator, limit=limit)
    with pytest.raises(TimeLimitExceeded):
        build_document(
            [Layer(b"p/", {b"a": b""}, {})], [], "json", validator_of, limit, has_secrets=False
        )


def test_overrides_of_a_whole_file_inherit_its_types_if_they_fit():
    whole = {"": "{db: {port: 1}, debug: true, ids: [1], pin: '1', size: 1}", "db/port": "2"}
    override = {"debug": "false", "ids": "[2]", "pin": "2", "size": "large"}
    assert merged_as("json", whole, override) == (
        '{"db":{"port":2},"debug":false,"ids":[2],"pin":"2","size":"large"}\n'
    )


def test_only_properties_match_spellings_across_layers():
    base = {"": "{db-pool: {max-size: 1, idle: 2}, my-ids: [1, 2]}", "map[a-b]": "3"}
    override = {"dbPool/MAX_SIZE": "4", "myIds[0]": "5", "map[ab]": "6"}
    assert sorted(merged_as("properties", base, override).split()) == [
        "db-pool.idle=2",
        "dbPool.MAX_SIZE=4",
        "map[a-b]=3",
        "map[ab]=6",
        "myIds[0]=5",
    ]
    assert "max-size" in merged_as("yaml", base, override)
    assert merged_as("properties", {"a-b": "1", "aB": "2"}, {}) == "a-b=1\naB=2\n"


def merged_as(name: str, *layers: dict[str, str]) -> str:
    limit, encoded = TimeLimit(10), [Layer(b"p/", as_bytes(each), {}) for each in layers]
    validator_of = partial(PolicyValidator, limit=limit)
    return build_document(encoded, [], name, validator_of, limit, has_secrets=False).decode()
