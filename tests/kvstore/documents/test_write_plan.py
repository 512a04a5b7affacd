"""Files, patches and edits give the requested document, and write as few keys as possible."""

import json
from typing import Any

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.changes.policies import Policies
from kvstore.documents.editing.body import parse_body, source_of
from kvstore.documents.editing.stored import (
    TEXT_FORMATS,
    ShapeError,
)
from kvstore.documents.planning.hint_plan import PlanOptions
from kvstore.documents.planning.planner import plan_changes
from kvstore.errors import ConfigError
from kvstore.types import (
    MASK,
    Policy,
)
from tests.support.write_plans import DOCUMENTS, PREFIX, Prefix, merge_patch


@settings(max_examples=60)
@given(st.lists(st.tuples(st.sampled_from(["file", "patch", "edit"]), DOCUMENTS), max_size=5))
def test_any_sequence_of_writes_gives_the_document_in_order(steps):
    prefix, model = Prefix(), dict[str, Any]()
    for method, document in steps:
        if expected := merge_patch(model, document) if method == "patch" else document:
            model, options = expected, {"patch": method == "patch", "stored": method == "edit"}
            prefix.write(document, **options)
            assert prefix.equals(model)
            assert prefix.write(document, **options) == []


@settings(max_examples=40)
@given(DOCUMENTS, st.data())
def test_unchanged_text_writes_nothing_whatever_was_put(document, data):
    prefix = Prefix()
    prefix.write(document)
    values = st.sampled_from(["1.10", "+5", "True", "81\n", "- a\n", '{"k":  1.0}']) | st.text()
    for key in (*prefix.values, b"p/z/app.yaml", b"p/m"):
        prefix.values[key] = data.draw(values).encode()
    prefix.values |= {b"p/folder/": b"", b"p/.types/m=number/": b""}
    for name in TEXT_FORMATS:
        assert prefix.write(prefix.text(name), name, stored=True) == []


def test_insertion_or_move_writes_one_key():
    prefix = Prefix()
    prefix.write(dict.fromkeys("dcba", 1))
    assert prefix.write(dict.fromkeys("dxcba", 1)) == ["added x"]
    assert prefix.write(dict.fromkeys("adxcb", 1)) == ["moved a"]
    assert prefix.write(dict.fromkeys("daxcb", 1) | {"d": 2}) == ["changed d"]
    prefix.write({"z": 1, "y": 1}, keep=True)
    assert "".join(json.loads(prefix.text())) == "daxcbzy"


def test_patch_writes_only_the_keys_that_it_names():
    prefix = Prefix({"b": "1", "c": "2", "d": "3", ".types/c=number/": ""})
    assert prefix.write({"a": 0, "d": 3}, patch=True) == ["added a", "retyped d"]
    assert prefix.equals({"a": 0, "b": "1", "c": 2, "d": 3})


def test_patch_uses_the_spelling_of_a_properties_file():
    prefix = Prefix()
    prefix.write("db.port=1\ndb.host=a", "properties")
    assert prefix.write({"db": {"port": 2}}, patch=True) == ["changed db.port"]


@pytest.mark.parametrize(
    "values",
    [
        {"": "a: {b: 1} # why"},
        {"a": "b: 1e3"},
        {"": "a: 1\n---\nb: 2"},
        {"": "a: {b: 1}", "a": "1"},
        {"": "a: {b: 1}", "a/c/d": "1"},
        {"a": "1", "a/b": "1"},
    ],
)
def test_patch_never_discards_part_of_a_value(values):
    with pytest.raises(ShapeError):
        Prefix(values).write({"a": {"c": 1}}, patch=True)


@settings(max_examples=80)
@given(DOCUMENTS, DOCUMENTS, st.sampled_from(["", "app.yaml", "db"]), st.booleans())
def test_patch_merges_into_an_object_that_is_one_value(document, patch, name, is_json):
    dump, load = (json.dumps, json.loads) if is_json else (yaml.safe_dump, yaml.safe_load)
    prefix, body = Prefix({name: dump(document, sort_keys=False)}), {name: patch} if name else patch
    prefix.write(body, patch=True)
    assert list(prefix.values) == [key := PREFIX + name.encode()]
    assert json.dumps(load(prefix.values[key])) == json.dumps(merge_patch(document, patch))
    assert prefix.write(body, patch=True) == []


def test_patch_of_a_whole_file_keeps_its_digits_and_sets_its_overrides():
    prefix = Prefix({"": '{"v": 1.10, "db": {"port": 1}}', "db/port": "2"})
    prefix.write('{"db": {"port": 3, "rate": 2.50}}', patch=True)
    whole = b'{"v": 1.10, "db": {"port": 1, "rate": 2.50}}'
    assert prefix.values == {b"p/": whole, b"p/db/port": b"3"}
    with pytest.raises(ShapeError, match="overrides db/port"):
        prefix.write({"db": {"port": None}}, patch=True)


def test_edit_as_properties_keeps_types_nesting_and_digits():
    prefix = Prefix()
    prefix.write("db: {port: 1}\nversion: 1.10\nrates: [1.50]", "yaml")
    text = prefix.text("properties").replace("port=1", "port=2") + "db.tls.mode=on\n"
    assert prefix.write(text, "properties", stored=True) == ["changed db/port", "added db/tls/mode"]
    expected = 'db:\n  port: 2\n  tls:\n    mode: "on"\nversion: 1.10\nrates:\n  - 1.50\n'
    assert prefix.text("yaml") == expected


@pytest.mark.parametrize(("types", "named"), [(True, ["p/b, p/c/d"]), (False, [])])
def test_plan_for_etcd_names_the_keys_that_read_back_differently(types, named):
    source = source_of(PREFIX, parse_body(b"a: '1'\nb: 1\nc/d: x", "yaml").leaves, [])
    options = PlanOptions(prune=False, types=types, stores_hints=False)
    result = plan_changes(source, Prefix().listing(), Policies(), options)
    assert [notice.text.split(": ")[0] for notice in result.notices] == named


MASKED_TEXT = json.dumps({"password": MASK.decode()})
"""A string that looks like JSON, so that its type is recorded."""


def plan_value(value: object, prefix: Prefix, *, secret: bool) -> list[bytes]:
    source = source_of(PREFIX, parse_body(json.dumps({"db": value}).encode(), "json").leaves, [])
    policies = Policies([Policy(PREFIX, secret=secret)])
    options = PlanOptions(prune=False, types=True)
    return [each.key for each in plan_changes(source, prefix.listing(), policies, options).changes]


@pytest.mark.parametrize(("value", "secret"), [(MASKED_TEXT, True), ([MASK.decode()], False)])
def test_mask_cannot_replace_a_part_of_a_value(value, secret):
    with pytest.raises(ConfigError, match="p/db is one value, so a mask cannot stand for a part"):
        plan_value(value, Prefix({"db": '{"password": "real"}'}), secret=secret)


@pytest.mark.parametrize(("stored", "secret"), [("old", False), (f"# {MASKED_TEXT}", True)])
def test_string_may_contain_a_mask_that_hides_no_secret(stored, secret):
    assert plan_value(MASKED_TEXT, Prefix({"db": stored}), secret=secret) == [b"p/db"]
