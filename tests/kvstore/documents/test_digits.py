"""Every format keeps the digits of a number."""

import json
from functools import cache, partial

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.client.settings.config_feed import ConfigView
from kvstore.documents.layers import Layer
from kvstore.documents.values import WrittenFloat, parse_scalar
from kvstore.schemas.document import build_document
from kvstore.schemas.time_limit import TimeLimit
from kvstore.schemas.validator import PolicyValidator
from kvstore.tools.programs.environment import flat_keys
from kvstore.types import Policy
from tests.support.write_plans import PREFIX, Prefix

LONG = "12345678901234567.89"
NUMBERS = Policy(
    PREFIX,
    schema=json.dumps(
        {
            "properties": {
                "a": {"type": "number"},
                "b": {"type": "array", "items": {"type": "number"}},
            }
        }
    ),
)
DECIMALS = st.from_regex(r"-?(0|[1-9][0-9]{0,3})\.[0-9]{1,20}", fullmatch=True)


def read(prefix, name, *policies):
    values, hints = (
        {key.removeprefix(PREFIX): each for key, each in table.items()}
        for table in (prefix.values, prefix.hints)
    )
    limit = TimeLimit(600)
    validator_of = cache(partial(PolicyValidator, limit=limit))
    layers = [Layer.of(PREFIX, values, hints)]
    return build_document(layers, policies, name, validator_of, limit, has_secrets=False).decode()


@pytest.mark.parametrize("whole", [False, True])
@pytest.mark.parametrize("policies", [(), (NUMBERS,)])
@settings(max_examples=10)
@given(number=DECIMALS)
@example(number="1.20")
@example(number="0.0000001")
@example(number=LONG)
def test_formats_keep_digits_everywhere(number, policies, whole):
    prefix = Prefix()
    prefix.write(f"a: {number}\nb: [{number}]\nc: [{{d: {number}}}]", "yaml", whole=whole)
    assert read(prefix, "properties", *policies) == f"a={number}\nb[0]={number}\nc[0].d={number}\n"
    variables = f"A='{number}'\nB='[{number}]'\nC='[{{\"d\":{number}}}]'\n"
    assert read(prefix, "env", *policies) == read(prefix, "dotenv", *policies) == variables
    expected = f'{{"a":{number},"b":[{number}],"c":[{{"d":{number}}}]}}\n'
    assert read(prefix, "json", *policies) == expected
    assert (
        read(prefix, "yaml", *policies) == f"a: {number}\nb:\n  - {number}\nc:\n  - d: {number}\n"
    )


def test_variables_of_run_keep_digits():
    base = {b"": b"a: 1.20\nb: [1.10, x]\nc: [{d: 2.50}]"}
    keys = flat_keys(ConfigView(1, (base, {b"b[1]": b"y", b"c": b"- d: 3.50"})))
    assert keys == {b"a": b"1.20", b"b": b'[1.10, "y"]', b"c": b'[{"d": 3.50}]'}


@pytest.mark.parametrize(
    ("text", "literal"),
    [("+1.50", "1.50"), ("-.50", "-0.50"), ("01.50\n", "1.50"), ("1.e3", "1.0e3")],
)
def test_kept_digits_are_valid_json(text, literal):
    number = parse_scalar(text)
    assert isinstance(number, WrittenFloat)
    assert (number.text, number) == (literal, json.loads(literal))


@pytest.mark.parametrize("whole", [False, True])
@pytest.mark.parametrize(
    ("text", "in_json", "in_yaml"),
    [("+49", "49", "+49"), (".50", "0.50", "0.50"), ("1E3", "1E3", "1.0e+3")],
)
def test_number_is_respelled_only_where_a_format_needs_it(text, in_json, in_yaml, whole):
    prefix = Prefix()
    prefix.write(f"a: {text}", "yaml", whole=whole)
    assert read(prefix, "properties") == f"a={text}\n"
    assert read(prefix, "json") == f'{{"a":{in_json}}}\n'
    assert read(prefix, "yaml") == f"a: {in_yaml}\n"


@pytest.mark.parametrize(
    ("name", "text"), [("toml", "g = {}"), ("yaml", "g: {}"), ("json", '{{"g": {}}}')]
)
def test_number_beyond_a_float_leaves_its_list_a_list(name, text):
    prefix, data = Prefix(), text.format("[1.10, 1e400]")
    (notice,) = prefix.plan(data.encode(), name).plan.notices
    assert "g: too large" in notice.text
    prefix.write(data, name)
    assert read(prefix, "json") == '{"g":[1.10,"1e400"]}\n'
