"""Validation of values and prefixes against schemas."""

import enum
import json
from typing import Annotated, Literal

import jsonschema
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import BaseModel, ConfigDict, Field

from kvstore.member.api.policy_formats import FORMATS
from kvstore.schemas.keywords import find_errors
from kvstore.schemas.schema import SchemaError, compile_schema
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.schemas.validator import PolicyValidator
from kvstore.types import Policy
from tests.kvstore.schemas.support import described, validator_of


class Level(enum.Enum):
    INFO = "info"
    DEBUG = "debug"


class Database(BaseModel):
    model_config = ConfigDict(extra="forbid")
    host: str = Field(pattern=r"^\p{L}+$")
    port: int = Field(gt=0, le=65535)


class Tree(BaseModel):
    size: int = 0
    left: Tree | None = None


class Disk(BaseModel):
    kind: Literal["disk"]
    path: str


class Bucket(BaseModel):
    kind: Literal["bucket"]
    shards: int


class Shop(BaseModel):
    db: Database
    replica: Database | None = None
    level: Level = Level.INFO
    debug: bool = False
    ratio: float = 1.0
    name: str = ""
    timeout: int | None = None
    countries: set[str] = set()
    limits: dict[str, int] = {}
    tree: Tree | None = None
    storage: Annotated[Disk | Bucket, Field(discriminator="kind")] | None = None


SHOP = validator_of(Shop.model_json_schema())


def check(validator: PolicyValidator, key: str, value: str, seconds: float = 10) -> str:
    return described(
        validator.check_value(b"shop/" + key.encode(), value.encode(), TimeLimit(seconds))
    )


def check_prefix(values: dict[str, str], *nested: bytes) -> list[tuple[bytes, str, str]]:
    limit = TimeLimit(10)
    parsed = {
        (key := b"shop/" + name.encode()): SHOP.read_value(key, value.encode(), limit)
        for name, value in values.items()
    }
    return [(v.key, v.location, v.rule) for v in SHOP.check_prefix(parsed, nested, limit)]


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        ("db/port", "5432\n", ""),
        ("db/port", "many", '"many" is not an integer'),
        ("db/port", "1.5", "1.5 is not an integer"),
        ("db/port", "", '"" is not an integer'),
        ("db/port", "0", "0 is not greater than 0"),
        ("db/host", "köln\r\n", ""),
        ("db/host", "a b", r'"a b" does not match the pattern ^\p{L}+$'),
        ("db/prot", "1", 'the schema does not allow the property "prot"'),
        ("db/port/x", "1", 'the level above "x" is not an object; store it as one value'),
        ("db", '{"host": "a", "port": "many"}', '/port: "many" is not an integer'),
        ("db", "host: a\nport: 1\n", ""),
        ("db", "host: a", "/port: this required property is missing"),
        ("db", "{host: a, port: 1, x/y: 2}", "/x~1y: the schema does not allow this property"),
        ("db", "hello", '"hello" is not an object'),
        ("replica/port", "70000", "70000 is greater than the maximum of 65535"),
        ("replica", "null", ""),
        ("replica", "{host: a, port: x}", '/port: "x" is not an integer'),
        ("replica", "[]", "the array is not an object or null"),
        ("level", "debug\n", ""),
        ("level", "loud", '"loud" is not one of "info", "debug"'),
        ("debug", "True", ""),
        ("debug", "yes", '"yes" is not a boolean; write true or false'),
        ("ratio", "1e-3", ""),
        ("ratio", "nan", '"nan" is not a number'),
        ("name", "123", ""),
        ("name", "{not: [yaml", ""),
        ("timeout", "", ""),
        ("timeout", "soon", '"soon" is not an integer or null'),
        ("countries", "[SE, NO, on, 2026-12-26, 12:30]", ""),
        ("countries", "[1.10]", "/0: 1.1 is not a string; put it in quotes"),
        ("countries", "[NO, NO]", "the array has duplicate items"),
        ("limits/anything", "x\x1b", r'"x\u001b" is not an integer'),
        ("tree/left/left/left/size", "x", '"x" is not an integer'),
        ("tree/left", "left: {left: {size: []}}", "/left/left/size: the array is not an integer"),
        ("tree" + "/left" * 64, "{}", "the key has more than 64 levels"),
        ("tree", '{"left":' * 63 + "{}" + "}" * 63, ""),
        ("storage/kind", "tape", '"tape" is not one of "disk", "bucket"'),
        ("storage", "{kind: bucket, shards: x}", '/shards: "x" is not an integer'),
        ("storage", "{kind: tape}", '/kind: "tape" is not one of "disk", "bucket"'),
        ("unlisted/key", "{anything", ""),
    ],
)
def test_value_is_validated_against_its_pydantic_subschema(key, value, expected) -> None:
    assert check(SHOP, key, value) == expected


def test_binary_value_is_rejected_only_where_a_type_is_expected() -> None:
    assert SHOP.check_value(b"shop/logo", b"\xff", TimeLimit(10)) == []
    (violation,) = SHOP.check_value(b"shop/name", b"\xff", TimeLimit(10))
    assert (violation.key, violation.rule) == (b"shop/name", "encoding")


def test_draft_7_schema_with_references_and_patterns() -> None:
    schema = {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "$id": "https://example.com/shop.json",
        "definitions": {"port": {"$id": "port.json", "minimum": 1}},
        "allOf": [{"patternProperties": {"_port$": {"$ref": "port.json"}}}],
        "properties": {
            "pair": {"items": [{"type": "string"}], "additionalItems": False},
            "tls": {"dependencies": {"cert": ["key"]}, "type": "object"},
        },
    }
    validator = validator_of(schema, check=True)
    assert check(validator, "http_port", "80") == ""
    assert check(validator, "http_port", "-1") == "-1 is less than the minimum of 1"
    assert check(validator, "pair", "[a, b]") == "the array has too many items"
    assert check(validator, "tls", "cert: a") == '"key" is a dependency of "cert"'


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        ({"$ref": "https://example.com/s.json"}, "never fetched"),
        ({"$defs": {"unused": {"$ref": "file:///schema.json"}}}, "never fetched"),
        ({"$ref": "#/$defs/missing"}, "does not exist"),
        ({"$defs": {"a": {"anyOf": [{"$ref": "#"}]}}, "$ref": "#/$defs/a"}, "refers to itself"),
        ({"$ref": "#/other/a", "other": {"a": {"minimum": "x"}}}, "/minimum"),
        ({"properties": {"a": {"type": "int"}}}, "/properties/a/type"),
        ({"pattern": "("}, "invalid pattern"),
        ({"$dynamicRef": "#a"}, "not supported"),
        ({"$schema": "https://example.com/dialect"}, "unsupported \\$schema"),
        ({"minimum": float("nan")}, "not JSON"),
        ([], "not of type"),
    ],
)
def test_invalid_schema_is_rejected(schema, reason) -> None:
    with pytest.raises(SchemaError, match=reason):
        validator_of(schema, check=True)


SLOW_PATTERN = "^(a|aa)+$"
SLOW_TEXT = "a" * 80 + "!"


@pytest.mark.parametrize(
    ("schema", "value"),
    [
        ({"pattern": SLOW_PATTERN}, SLOW_TEXT),
        (
            {"$schema": "http://json-schema.org/draft-07/schema#", "pattern": SLOW_PATTERN},
            SLOW_TEXT,
        ),
        ({"patternProperties": {SLOW_PATTERN: {}}}, f"{SLOW_TEXT}: 1"),
        ({"unevaluatedProperties": {}, "patternProperties": {SLOW_PATTERN: {}}}, f"{SLOW_TEXT}: 1"),
        ({"items": {"minimum": 0}}, json.dumps([0] * 200_000)),
    ],
    ids=["pattern", "draft 7", "patternProperties", "unevaluatedProperties", "large"],
)
def test_slow_value_exceeds_the_time_limit(schema, value) -> None:
    root = {"properties": {"key": schema}}
    with pytest.raises(TimeLimitExceeded):
        check(validator_of(root), "key", value, seconds=0.02)


def test_unique_items_takes_linear_time() -> None:
    validator = validator_of({"properties": {"key": {"uniqueItems": True}}})
    assert check(validator, "key", json.dumps([{"n": n} for n in range(10_000)])) == ""


@pytest.mark.parametrize(
    "value",
    [
        "hunter2",
        "{port: hunter2, host: a}",
        "{hunter2: 1, host: a, port: 1}",
        "port: *hunter2",
        "port: !hunter2 x",
        "{hunter2: 1, hunter2: 2}",
        'port: "hunter2\\q"',
        '{"port": hunter2}',
    ],
)
def test_secret_never_appears_in_a_violation(value) -> None:
    message = check(validator_of(Shop.model_json_schema(), secret=True), "db", value)
    assert message
    assert "hunter" not in message


def test_secret_violation_names_its_location_and_rule() -> None:
    validator = validator_of(Shop.model_json_schema(), secret=True)
    assert check(validator, "db", "{host: a, port: x}") == "/port: the value is not an integer"


def test_gateway_format_uses_the_gateway_parser() -> None:
    def problem(key: bytes, value: bytes, *, secret: bool = False) -> str:
        policy = Policy(b"gateway/", format="gateway", secret=secret)
        validator = PolicyValidator(policy, TimeLimit(10), FORMATS["gateway"])
        return described(validator.check_value(key, value, TimeLimit(10)))

    assert problem(b"gateway/routes/shop", b"service: shop") == ""
    assert problem(b"gateway/members/one", b"anything") == ""
    assert problem(b"gateway/routes/shop", b"servce: shop").startswith("line 1: unknown field")
    assert problem(b"gateway/routes/shop", b"servce: shop", secret=True) == (
        "invalid gateway document, line 1"
    )


def test_prefix_check_finds_rules_that_span_keys() -> None:
    assert check_prefix({"db/host": "a", "db/port": "1"}) == []
    assert check_prefix({"db/host": "a"}) == [(b"shop/db/port", "", "required")]
    assert check_prefix({}) == [(b"shop/db", "", "required")]
    keys = {"db": "{host: a, port: 1}", "storage/kind": "disk", "storage/shards": "1"}
    assert check_prefix(keys) == [(b"shop/storage/path", "", "required")]
    assert check_prefix({"db": "{host: a, port: 1}", "x": "1", "x/y": "2"}) == [
        (b"shop/x/y", "", "type")
    ]


def test_invalid_values_and_nested_policies_count_as_present() -> None:
    assert check_prefix({"db/host": "a", "db/port": "many"}) == []
    assert check_prefix({}, b"shop/db/") == []


NAMES = st.sampled_from(["a", "b", "ab"])
VALUES = st.recursive(
    st.sampled_from([None, True, 0, 1, 1.0, 2.5, "a", "1"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3),
    max_leaves=5,
)
TYPES = st.sampled_from(["object", "array", "integer", "string"])
BOUNDS = st.sampled_from(
    [
        *(end + unit for end in ("min", "max") for unit in ("Items", "Length", "Properties")),
        *("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"),
    ]
)
SCHEMAS = st.recursive(
    st.booleans()
    | st.builds(dict, type=TYPES)
    | st.builds(dict, const=VALUES)
    | st.builds(dict, enum=st.lists(VALUES, min_size=1, max_size=2))
    | st.dictionaries(BOUNDS, st.integers(1, 2), max_size=2)
    | st.dictionaries(st.sampled_from(["minContains", "maxContains"]), st.integers(0, 2)).map(
        lambda counts: {"contains": {"type": "integer"}, **counts}
    )
    | st.just({"dependentRequired": {"a": ["b"]}})
    | st.sampled_from([{"uniqueItems": True}, {"pattern": "^a"}, {"required": ["a"]}]),
    lambda inner: st.lists(
        st.tuples(
            st.sampled_from(
                [
                    *("additionalProperties", "unevaluatedProperties", "unevaluatedItems"),
                    *("items", "contains", "propertyNames", "not", "if", "then", "else"),
                ]
            ),
            inner,
        )
        | st.tuples(
            st.sampled_from(["allOf", "anyOf", "oneOf", "prefixItems"]),
            st.lists(inner, min_size=1, max_size=2),
        )
        | st.tuples(
            st.sampled_from(["properties", "patternProperties", "dependentSchemas"]),
            st.dictionaries(NAMES, inner, max_size=2),
        ),
        max_size=3,
    ).map(dict),
    max_leaves=6,
)


@settings(max_examples=200)
@given(SCHEMAS, st.lists(VALUES, min_size=1, max_size=5))
def test_bounded_keywords_agree_with_the_library(schema, values) -> None:
    limit = TimeLimit(10)
    compiled = compile_schema(json.dumps(schema), limit)
    validator = validator_of(schema)
    for value in values:
        is_valid = jsonschema.Draft202012Validator(schema).is_valid(value)
        assert (not find_errors(compiled, value, limit)) == is_valid
        # Each part of a valid object can be stored as its own key.
        for name, part in value.items() if is_valid and isinstance(value, dict) else ():
            if isinstance(part, dict | list):
                assert check(validator, name, json.dumps(part)) == ""
