"""``check_formats``, and the warnings about schemas."""

import json
from typing import Any

import pytest

from kvstore.schemas.formats import FORMATS
from kvstore.schemas.time_limit import TimeLimit
from kvstore.schemas.validator import PolicyValidator
from kvstore.types import Policy

EXAMPLES = {
    "date": (["2024-02-29"], ["2023-02-29", "20240229"]),
    "date-time": (["2024-02-29T23:59:60.5+01:00"], ["2024-02-29T10:00:00", "2024-02-29"]),
    "duration": (["P1DT12H", "PT0.5S", "P2W"], ["P", "PT", "P1DT", "30s"]),
    "email": (["a.b+c@example.com", '"a b"@[127.0.0.1]'], ["a@", "a..b@example.com", "a"]),
    "hostname": (["db-1.example.com", "db."], ["-db", "a b", "a" * 64, ""]),
    "ipv4": (["127.0.0.1"], ["127.0.0.256", "127.1"]),
    "ipv6": (["::1"], ["::1%eth0", "127.0.0.1"]),
    "time": (["10:00:00Z"], ["24:00:00Z", "10:00"]),
    "uri": (["postgres://u:p%40@[::1]:5432/db?a=b"], ["example.com", "http://a b", "http://a:b"]),
    "uri-reference": (["/path#part", ""], ["a b", "%zz"]),
    "uuid": (["123e4567-e89b-12d3-a456-426614174000"], ["123e4567e89b12d3a456426614174000"]),
}


def validator(schema: Any, *, check_formats: bool = True) -> PolicyValidator:
    return PolicyValidator(
        Policy(b"", json.dumps(schema), check_formats=check_formats), TimeLimit(60)
    )


@pytest.mark.parametrize("name", FORMATS)
def test_format_is_checked_only_on_request(name: str) -> None:
    schema = {"properties": {"a": {"type": "string", "format": name}}}

    def rules(text: str, **options: bool) -> list[str]:
        violations = validator(schema, **options).check_value(b"a", text.encode(), TimeLimit(60))
        return [each.rule for each in violations]

    valid, invalid = EXAMPLES[name]
    assert [text for text in valid if rules(text)] == []
    for text in invalid:
        assert (rules(text), rules(text, check_formats=False)) == (["format"], []), text


@pytest.mark.parametrize(
    ("schema", "checks"),
    [
        (True, False),
        ({"port": {"type": "integer"}}, False),
        ({"type": "object", "title": "Shop", "properties": {"port": {"typ": "integer"}}}, False),
        ({"$defs": {"a": {"type": "integer"}}, "properties": {"a": {"$ref": "#"}}}, False),
        ({"$defs": {"a": {"type": "integer"}}, "properties": {"a": {"$ref": "#/$defs/a"}}}, True),
        ({"additionalProperties": False}, True),
        ({"required": ["port"]}, True),
    ],
)
def test_schema_that_checks_nothing_gets_a_warning(schema: Any, checks: bool) -> None:
    warnings = validator(schema).review()
    assert [each[:26] for each in warnings] == ([] if checks else ["The schema checks nothing."])


def test_unsupported_format_gets_a_warning() -> None:
    schema = {"properties": {"a": {"type": "string", "format": "url"}}}
    assert validator(schema).review() == [
        "These formats are not supported, and are not checked: url."
    ]
    assert validator(schema, check_formats=False).review() == []
