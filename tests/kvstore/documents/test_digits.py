"""Flat formats keep the digits of a number, and a write warns if JSON and YAML do not."""

import json
from functools import cache, partial

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.changes.policies import Policies
from kvstore.client.recipes.config_feed import ConfigView
from kvstore.documents.layers import Layer
from kvstore.documents.values import WrittenFloat, parse_exact_scalar
from kvstore.shared.policy.document import build_document
from kvstore.shared.policy.time_limit import TimeLimit
from kvstore.shared.policy.validator import PolicyValidator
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


def warned(prefix, text, *policies, **options):
    """Store YAML, and return the names in its warning about digits."""
    notices = prefix.plan(text.encode(), "yaml", Policies(policies), **options).plan.notices
    warnings = [each.text for each in notices]
    prefix.write(text, "yaml", **options)
    return "|".join(each.partition(": ")[0] for each in warnings if "trailing zeros" in each)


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
def test_flat_formats_keep_digits_everywhere(number, policies, whole):
    prefix = Prefix()
    prefix.write(f"a: {number}\nb: [{number}]\nc: [{{d: {number}}}]", "yaml", whole=whole)
    assert read(prefix, "properties", *policies) == f"a={number}\nb[0]={number}\nc[0].d={number}\n"
    variables = f"A='{number}'\nB='[{number}]'\nC='[{{\"d\":{number}}}]'\n"
    assert read(prefix, "env", *policies) == read(prefix, "dotenv", *policies) == variables
    assert json.loads(read(prefix, "json", *policies))["b"] == [float(number)]


def test_variables_of_run_keep_digits():
    base = {b"": b"a: 1.20\nb: [1.10, x]\nc: [{d: 2.50}]"}
    keys = flat_keys(ConfigView(1, (base, {b"b[1]": b"y", b"c": b"- d: 3.50"})))
    assert keys == {b"a": b"1.20", b"b": b'[1.10, "y"]', b"c": b'[{"d": 3.50}]'}


@pytest.mark.parametrize(
    ("text", "literal"),
    [("+1.50", "1.50"), ("-.50", "-0.50"), ("01.50\n", "1.50"), ("1.e3", "1.0e3")],
)
def test_kept_digits_are_valid_json(text, literal):
    number = parse_exact_scalar(text)
    assert isinstance(number, WrittenFloat)
    assert (number.text, number) == (literal, json.loads(literal))


@pytest.mark.parametrize(
    ("whole", "names"), [(False, "p/a, p/b, p/c/d"), (True, "p/ (a), p/ (b), p/ (c.d)")]
)
def test_one_warning_names_the_numbers(whole, names):
    assert warned(Prefix(), f"a: 1.20\nb: [1.10, 2.10]\nc: {{d: {LONG}}}", whole=whole) == names


@pytest.mark.parametrize(
    "value",
    ["1.0", "1.25", "100", "9" * 30, "0.0000001", "1.50e+3", '"1.20"', "1.20.0", "['1.10']"],
)
@pytest.mark.parametrize("whole", [False, True])
def test_text_and_exact_numbers_get_no_warning(value, whole):
    assert warned(Prefix(), f"a: {value}", whole=whole) == ""


@pytest.mark.parametrize(("whole", "name"), [(False, "p/a"), (True, "p/ (a)")])
def test_stored_numbers_get_no_second_warning(whole, name):
    prefix = Prefix()
    prefix.write("a: 1.20\nb: [1.10]", "yaml", whole=whole)
    assert warned(prefix, "c: 1\nb: [2, 1.10]\na: 1.20", whole=whole) == ""
    assert warned(prefix, "c: 1\nb: [2, 1.10]\na: 1.30", whole=whole) == name


def test_removing_quotes_warns():
    prefix = Prefix()
    prefix.write("a: '1.20'", "yaml")
    assert warned(prefix, "a: 1.20") == "p/a"


@pytest.mark.parametrize(("whole", "name"), [(False, "p/a"), (True, "p/ (a)")])
def test_schema_of_a_number_allows_trailing_zeros_but_not_rounding(whole, name):
    assert warned(Prefix(), "a: 1.20\nb: [1.10]", NUMBERS, whole=whole) == ""
    assert warned(Prefix(), f"a: {LONG}", NUMBERS, whole=whole) == name


def test_warning_names_nothing_inside_a_secret():
    assert warned(Prefix(), "hunter2: 1.20", Policy(PREFIX, secret=True), whole=True) == "p/"
