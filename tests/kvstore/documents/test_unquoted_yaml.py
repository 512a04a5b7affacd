"""A scalar on which YAML versions disagree keeps its quotes, or its lack of them."""

import json

import pytest

from kvstore.documents.layers import Layer
from kvstore.documents.parsing.reader import read_file
from kvstore.documents.values import parse_document
from tests.support.write_plans import Prefix

BOOLEANS = ["no", "OFF", "y", "N"]
SCALARS = [*BOOLEANS, "0755", "1_000", "12:30", "2027-01-01", "2027-01-01 10:00:00 +1", "0b11"]


@pytest.mark.parametrize("whole", [False, True])
@pytest.mark.parametrize("scalar", SCALARS)
def test_yaml_reads_back_as_written(scalar, whole):
    prefix, text = Prefix(), f'a: {scalar}\nb: "{scalar}"\n'
    assert not prefix.plan(text.encode(), "yaml", whole=whole).plan.notices
    prefix.write(text, "yaml", whole=whole)
    assert prefix.merged("yaml") == text
    assert prefix.merged("env") == f"A='{scalar}'\nB='{scalar}'\n"


@pytest.mark.parametrize("scalar", SCALARS)
def test_json_has_a_string_and_an_editor_changes_nothing(scalar):
    prefix = Prefix()
    prefix.write(f"a: {scalar}", "yaml")
    assert json.loads(prefix.merged("json")) == {"a": scalar}
    assert prefix.text("yaml") == f"a: {scalar}\n"
    for name in ("yaml", "json", "properties"):
        assert prefix.write(prefix.text(name), name, stored=True) == []


def test_quotes_can_be_added_and_removed():
    prefix = Prefix({"a": "no"})
    assert prefix.merged("yaml") == 'a: "no"\n'
    for text in ("a: no\n", 'a: "no"\n'):
        assert prefix.write(text, "yaml") == ["retyped a"]
        assert prefix.merged("yaml") == text


def test_list_in_a_whole_file_stays_unquoted():
    prefix, text = Prefix(), "a:\n  - no\n  - 010\n"
    assert not prefix.plan(text.encode(), "yaml", whole=True).plan.notices
    prefix.write(text, "yaml", whole=True)
    assert prefix.merged("yaml") == text


@pytest.mark.parametrize("scalar", SCALARS)
def test_item_of_a_list_reads_back_as_written(scalar):
    prefix = Prefix()
    text = f'a:\n  - {scalar}\n  - "{scalar}"\n  - q": 1.10\n    b: {scalar}\n'
    assert not prefix.plan(text.encode(), "yaml").plan.notices
    prefix.write(text, "yaml")
    assert prefix.merged("yaml") == prefix.text("yaml") == text
    items = [scalar, scalar, {'q"': 1.1, "b": scalar}]
    assert json.loads(prefix.merged("json")) == {"a": items}
    assert [json.loads(each) for each in prefix.values.values()] == [items]
    assert prefix.write(text, "yaml") == []
    for name in ("yaml", "json", "properties"):
        assert prefix.write(prefix.text(name), name, stored=True) == []


def test_patch_of_one_item_leaves_the_others_unquoted():
    prefix = Prefix()
    prefix.write('a: [off, "off", b]', "yaml")
    prefix.write("a[2]=c", "properties", patch=True)
    assert prefix.merged("yaml") == 'a:\n  - off\n  - "off"\n  - c\n'


def test_patch_of_a_whole_file_leaves_its_scalars_unquoted():
    prefix, text = Prefix(), 'a: no\nb:\n  - 010\n  - "on"\n'
    prefix.write(text, "yaml", whole=True)
    prefix.write({"c": 1}, patch=True)
    assert prefix.merged("yaml") == f"{text}c: 1\n"


def test_json_that_is_indented_with_tabs_stays_quoted():
    assert set(map(type, parse_document('[\n\t"no",\t"off"\n]'))) == {str}


def test_letter_in_a_list_or_as_a_name_gets_no_warning():
    assert not Prefix().plan(b"axes: [x, y]\ny: 1\n", "yaml").plan.notices


def test_override_is_unquoted_only_if_the_value_below_it_is():
    base = read_file(b"ssl: no\nzip: 01234\nmode: 0644\nlog: true", "a.yaml", prefix=b"").document
    prefix = Prefix({"ssl": "on", "zip": "12345", "mode": "0600", "log": "on"})
    text = prefix.merged("yaml", Layer.of(b"base/", base.values, base.hints))
    assert text == 'ssl: on\nzip: "12345"\nmode: 0600\nlog: "on"\n'


@pytest.mark.parametrize("whole", [False, True])
def test_infinity_and_nan_stay_numbers_in_yaml(whole):
    prefix, text = Prefix(), 'a: .inf\nb:\n  - -.inf\n  - .nan\n  - inf\nc: inf\nd: ".inf"\n'
    assert not prefix.plan(text.encode(), "yaml", whole=whole).plan.notices
    prefix.write(text, "yaml", whole=whole)
    assert prefix.merged("yaml") == text
    assert prefix.write(prefix.text("yaml"), "yaml", stored=True) == []
    prefix.write({"e": 1}, patch=True)
    assert prefix.merged("yaml") == text + "e: 1\n"


@pytest.mark.parametrize(("text", "name"), [("a: +.Inf", "yaml"), ("a = +inf", "toml")])
def test_infinity_has_the_spelling_of_each_format(text, name):
    prefix = Prefix()
    prefix.write(text, name)
    assert prefix.merged("yaml") == "a: .inf\n"
    assert prefix.merged("properties") == "a=inf\n"
    assert json.loads(prefix.merged("json")) == {"a": "inf"}
    for edited in ("yaml", "json", "properties"):
        assert prefix.write(prefix.text(edited), edited, stored=True) == []
