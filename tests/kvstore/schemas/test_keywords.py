"""The cost and the errors of schemas that reach the same value on many paths."""

import json
from typing import Annotated, Any, Literal

import pytest
from pydantic import BaseModel, Field

from kvstore.documents.values import DEPTH_MAX
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from tests.kvstore.schemas.support import described, validator_of

LEVELS = DEPTH_MAX // 2 - 1
"""Each level of a rule is an object and an array."""
OPERATORS = ("and", "or", "not")
RULE = {"$ref": "#/$defs/rule"}


class StepLimit(TimeLimit):
    """A limit on the number of steps, which does not depend on the machine's speed."""

    def __init__(self, steps: int) -> None:
        super().__init__(60)
        self._steps_left = steps

    def tick(self) -> None:
        self._steps_left -= 1
        if self._steps_left < 0:
            raise TimeLimitExceeded


def check(schema: Any, key: str, value: Any, steps: int = 50_000) -> str:
    data = json.dumps(value).encode()
    validator = validator_of(schema, check=True)
    return described(validator.check_value(b"shop/" + key.encode(), data, StepLimit(steps)))


class Equals(BaseModel):
    op: Literal["eq"]
    value: str


class And(BaseModel):
    op: Literal["and"]
    args: list[Rule]


class Or(BaseModel):
    args: list[Rule]
    op: Literal["or"]


class Not(BaseModel):
    args: list[And | Or | Not | Equals]
    op: Literal["not"]


Rule = Annotated[And | Or | Not | Equals, Field(discriminator="op")]


class Flag(BaseModel):
    rule: Rule


def alternatives(**more: Any) -> list[Any]:
    """Return the kinds of rules. Their tags come last, so no alternative fails early."""
    arguments = {"type": "array", "items": RULE}
    fields = [{"args": arguments, "op": {"const": name}} for name in OPERATORS]
    fields.append({"value": {"type": "string"}, "op": {"const": "eq"}})
    return [{"type": "object", "properties": each, "required": [*each], **more} for each in fields]


def of_rule(rule: Any) -> Any:
    return {"$defs": {"rule": rule}, "properties": {"rule": RULE}}


def tagged(each: Any) -> Any:
    return {"properties": {"op": each["properties"]["op"]}}


SCHEMAS = {
    "pydantic": Flag.model_json_schema(),
    "zod": of_rule({"anyOf": alternatives(additionalProperties=False)}),
    "oneOf": of_rule({"oneOf": alternatives()}),
    "unevaluated": of_rule({"oneOf": alternatives(), "unevaluatedProperties": {}}),
    "allOf": of_rule(
        {"allOf": [{"anyOf": alternatives()}, {"properties": {"args": {"items": RULE}}}]}
    ),
    "if": of_rule(
        {
            "allOf": [
                {"if": each, "then": each, "else": {"if": tagged(each), "then": each}}
                for each in alternatives()
            ]
        }
    ),
}


def nested(value: Any, levels: int = LEVELS) -> Any:
    rule: Any = {"op": "eq", "value": value}
    for level in range(levels):
        rule = {"op": OPERATORS[level % 3], "args": [rule, {"op": "eq", "value": "y"}]}
    return rule


@pytest.mark.parametrize("schema", SCHEMAS.values(), ids=SCHEMAS)
def test_recursive_union_is_validated_at_the_maximum_depth(schema: Any) -> None:
    assert check(schema, "rule", nested("x")) == ""
    assert check(schema, "rule", nested(7)) == (
        "/args/0" * LEVELS + "/value: 7 is not a string; put it in quotes"
    )


def test_unknown_tag_deep_in_a_union_lists_the_choices() -> None:
    rule = {"op": "or", "args": [{"op": "and", "args": [{"op": "xor", "args": []}]}]}
    assert check(SCHEMAS["oneOf"], "rule", rule) == (
        '/args/0/args/0/op: "xor" is not one of "and", "or", "not", "eq"'
    )


def test_cost_of_a_wide_union_is_linear() -> None:
    rule = {"op": "and", "args": [nested("x", 5)] * 200}
    assert check(SCHEMAS["oneOf"], "rule", rule, steps=200 * 11 * 40) == ""


@pytest.mark.parametrize("keyword", ["allOf", "anyOf"])
def test_shared_subschema_is_evaluated_and_reported_once(keyword: str) -> None:
    steps = {f"d{n}": {keyword: [{"$ref": f"#/$defs/d{n + 1}"}] * 2} for n in range(50)}
    schema = {
        "$defs": {**steps, "d50": {"type": "object", "properties": {"a": {"enum": [1, 2]}}}},
        "properties": {"key": {"$ref": "#/$defs/d0", "unevaluatedProperties": {}}},
    }
    assert check(schema, "key", {"a": 1}) == ""
    assert check(schema, "key", {"a": 3}) == "/a: 3 is not one of 1, 2"


def test_key_deep_in_a_recursive_union_is_validated() -> None:
    kinds = [
        {"properties": {"op": {"const": name}, "left": RULE, "size": {"type": "integer"}}}
        for name in OPERATORS
    ]
    schema, key = of_rule({"oneOf": kinds}), "rule/" + "left/" * 60 + "size"
    assert check(schema, key, 1) == ""
    assert check(schema, key, 1.5) == "1.5 is not an integer"
