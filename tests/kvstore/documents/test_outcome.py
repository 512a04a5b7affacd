"""After a write without a warning, every format is readable and has the written values."""

import json
import re
from functools import cache, partial, reduce
from typing import Any

import javaproperties
import pytest
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from kvstore.changes.policies import Policies
from kvstore.documents.editing.stored import ShapeError
from kvstore.documents.layers import Layer
from kvstore.documents.output import FORMATS
from kvstore.documents.parsing.nested import FormatError
from kvstore.documents.planning import outcome
from kvstore.errors import ConfigError
from kvstore.schemas.document import build_document
from kvstore.schemas.time_limit import TimeLimit
from kvstore.schemas.validator import PolicyValidator
from kvstore.types import Policy
from tests.support.write_plans import PREFIX, Prefix

NAMES = st.sampled_from(
    ["a", "b", "a.b", "b.a", "a.b.a", "x-y", "xY", "x_y", "a[0]", "a[1]", "b[0].a"]
)
SCALARS = st.sampled_from([1, 2, True, None, "", "x", "y", "1", "true", "null"])
VALUES = SCALARS | st.sampled_from([[], ["x"], [1, 2], [{"a": "x"}]])
DOCUMENTS = st.dictionaries(
    NAMES,
    st.recursive(
        VALUES, lambda it: st.dictionaries(NAMES, it, min_size=1, max_size=2), max_leaves=3
    ),
    min_size=1,
    max_size=3,
)
RULES = st.sampled_from(
    [
        {"type": "string"},
        {"type": "integer"},
        {"type": ["string", "null"]},
        {"type": ["string", "boolean", "array"]},
        {"type": ["string", "null"], "minLength": 1},
        {"properties": {"b": {"type": ["string", "null"]}}},
    ]
)
SCHEMAS = st.none() | st.dictionaries(st.sampled_from(["a", "b", "x-y"]), RULES, min_size=1)
METHODS = st.sampled_from(["put", "keep", "patch", "properties", "profile"])
VARIABLES = ("env", "dotenv")
STORAGES = st.sampled_from(["put", "whole"])
SPELLINGS = st.permutations([("a", "b", "c"), ("a.b", "c"), ("a", "b.c"), ("a.b.c",)])


class Rejected(Exception):
    """A member would respond with 400 or 409."""


class Stored(Prefix):
    """A prefix with a schema, which is written and read as on a member."""

    def __init__(self, rules: Any = None, read_formats: tuple[str, ...] = ()) -> None:
        super().__init__()
        self.read_formats = read_formats
        schema = json.dumps({"properties": rules})
        self.policies = [Policy(PREFIX, schema=schema)] if rules else []
        self._limit = TimeLimit(600)
        self._validator_of = cache(partial(PolicyValidator, limit=self._limit))

    def send(self, document: Any, name: str = "json", **options: Any) -> list[str]:
        data = (document if isinstance(document, str) else json.dumps(document)).encode()
        try:
            write = self.plan(data, name, Policies(self.policies), **options)
        except (FormatError, ShapeError, ConfigError) as error:
            raise Rejected(str(error)) from None
        values, hints = dict(self.values), dict(self.hints)
        for key, _, value, hint, _ in write.plan.changes:
            if value is None:
                del values[key]
                hints.pop(key, None)
            else:
                values[key] = value
                hints |= {} if hint is None else {key: hint}
        for validator in map(self._validator_of, self.policies):
            parsed, violations = {}, []
            for key, value in values.items():
                violations += validator.check_value(key, value, self._limit, hints.get(key, ""))
                parsed[key] = validator.read_value(key, value, self._limit, hints.get(key, ""))
            if violations := violations or validator.check_prefix(parsed, [], self._limit, hints):
                raise Rejected(violations[0].message)
        self.values, self.hints = values, hints
        # These say nothing about readers.
        ignored = ("the type changes", "this deletes")
        warnings = [
            it
            for it in [each.text for each in write.plan.notices]
            if not any(map(it.__contains__, ignored))
        ]
        return warnings or self._variable_problems()

    def _variable_problems(self) -> list[str]:
        """Return what a member adds if someone reads the variable formats."""
        try:
            for name in self.read_formats:
                self.read(name)
        except ValueError as error:
            return [str(error)]
        return []

    def layer(self) -> Layer:
        values = {key.removeprefix(PREFIX): value for key, value in self.values.items()}
        hints = {key.removeprefix(PREFIX): hint for key, hint in self.hints.items()}
        return Layer.of(PREFIX, values, hints)

    def read(self, name: str, *earlier: Stored) -> str:
        layers = [each.layer() for each in (*earlier, self)]
        return build_document(
            layers, self.policies, name, self._validator_of, self._limit, has_secrets=False
        ).decode()

    def properties(self, *earlier: Stored) -> dict[str, str]:
        for name in FORMATS:
            self.read(name, *earlier)
        return javaproperties.loads(self.read("properties", *earlier))


def flat(value: Any, name: str = "") -> dict[str, Any]:
    """The reference for the properties of a document."""
    if isinstance(value, dict):
        children = {f"{name}.{step}".lstrip("."): it for step, it in value.items()}
    elif value and isinstance(value, list):
        children = {f"{name}[{index}]": it for index, it in enumerate(value)}
    else:
        return {name: value}
    return {key: it for step, child in children.items() for key, it in flat(child, step).items()}


def properties_of(document: Any) -> dict[str, str]:
    return {
        name: "" if it in (None, []) else it if isinstance(it, str) else json.dumps(it)
        for name, it in flat(document).items()
    }


def property_of(name: str) -> str:
    return name.partition("[")[0].lower().replace("-", "").replace("_", "")


def overriding(earlier: Any, later: Any) -> dict[str, str]:
    """The reference for Spring's merge. Empty values are omitted, as a heading may be."""
    replaced = set(map(property_of, flat(later)))
    kept = {
        name: it for name, it in properties_of(earlier).items() if property_of(name) not in replaced
    }
    return filled(kept | properties_of(later))


def lists_with_gaps(document: Any) -> set[str]:
    """Return the properties that have a second item but no first one, at any depth."""
    names = list(flat(document))
    lists = {name[: match.start()] for name in names for match in re.finditer(r"\[1]", name)}
    return {property_of(it) for it in lists if not any(n.startswith(f"{it}[0]") for n in names)}


def filled(properties: dict[str, str]) -> dict[str, str]:
    return {name: text for name, text in properties.items() if text}


def send(stored: Stored, method: str, document: Any, shared: Any) -> list[str]:
    if method == "properties":
        text = javaproperties.dumps(properties_of(document), timestamp=False)
        return stored.send(text, "properties", keep=True)
    if method == "profile":
        text = f"{json.dumps(shared)}\n---\n{json.dumps(document | {'spring.profiles': 'p'})}"
        return stored.send(text, "yaml", profile="p")
    return stored.send(document, "json", **({} if method == "put" else {method: True}))


def nested(*values: tuple[tuple[str, ...], Any]) -> dict[str, Any]:
    """Return the document that has each value at its path."""
    document: dict[str, Any] = {}
    for (*parents, name), value in values:
        reduce(lambda at, step: at.setdefault(step, {}), parents, document)[name] = value
    return document


@pytest.mark.long
@settings(max_examples=600)
@given(SCHEMAS, STORAGES, DOCUMENTS, st.lists(st.tuples(METHODS, DOCUMENTS), max_size=3))
@example(None, "whole", {"a": {"b": 1}}, [("keep", {"a.b": 2})])
@example(None, "put", {"a": {"b": 1}}, [("patch", {"a.b": 2})])
@example(None, "put", {"a[0]": 1, "a[1]": 2}, [("patch", {"a": ["x"]})])
@example(None, "put", {"a": {"b": 1}}, [("profile", {"a": None, "b": 1})])
@example({"a": {"type": "string"}}, "put", {"a": ["x"]}, [])
@example({"a": {"type": ["string", "null"]}}, "put", {"a": ""}, [])
def test_write_without_a_warning_reads_back_in_every_format(rules, storage, first, steps):
    stored = Stored(rules, VARIABLES)
    for method, document in [(storage, first), *steps]:
        before = stored.properties()
        try:
            if send(stored, method, document, first):
                return
        except Rejected:
            continue
        after, written = stored.properties(), properties_of(document)
        if method in ("put", "whole"):
            assert after == written
            for name, value in flat(json.loads(stored.read("json"))).items():
                expected = flat(document)[name]
                # A schema may read a number as its text, and the reverse.
                is_convertible = rules and expected not in (None, "", [])
                assert value == expected or (is_convertible and value not in (None, []))
        elif method == "profile":
            assert filled(after) == overriding(first, document)
        else:
            assert filled(written).items() <= after.items()
            named = tuple(map(property_of, written))
            for name, text in before.items():
                own = property_of(name)
                # A value replaces an object in a patch, and the reverse.
                if not any(
                    f"{own}.".startswith(f"{it}.") or it.startswith(f"{own}.") for it in named
                ):
                    assert after[name] == text


@given(SPELLINGS, st.sampled_from(["put", "whole", "keep", "patch"]), VALUES, st.data())
def test_file_that_repeats_a_property_is_rejected_whatever_the_values(paths, method, value, data):
    values = value, data.draw(st.just(value) | VALUES)
    assume(method != "patch" or None not in values)
    # Another name may be the first that a format cannot represent.
    other = data.draw(st.sampled_from([{}, {"path": "/"}]))
    with pytest.raises(Rejected, match=r"both set 'a\.b\.c', .* env, dotenv; remove one"):
        send(Stored(), method, other | nested(*zip(paths[:2], values, strict=True)), None)


@given(SPELLINGS, STORAGES, VALUES, VALUES.filter(lambda it: it is not None))
def test_kept_keys_and_a_patch_update_any_spelling_alike(paths, storage, old, new):
    for method in ("keep", "patch"):
        stored = Stored()
        assert send(stored, storage, nested((paths[0], old), (("z",), 1)), None) == []
        assert send(stored, method, nested((paths[1], new)), None) == []
        assert json.loads(stored.read("json")) == nested((paths[0], new), (("z",), 1))


@pytest.mark.long
@settings(max_examples=300)
@given(DOCUMENTS, DOCUMENTS, st.sampled_from(["put", "properties"]))
@example({"a": {"b": 1}, "b": "x"}, {"a": None, "b": {"a": "y"}}, "put")
@example({"x-y": 1}, {"x_y": 2}, "put")
@example({"a": [1, 2]}, {"a[1]": 3}, "put")
@example({"b.a": 1, "b": 1}, {"b": {"a": 2}}, "put")
@example({"a": 1}, {"a[0]": "x", "a[0][0]": "y"}, "properties")
@example({"a": [1, 2]}, {"a[0]": "x", "a[0].b": "y"}, "properties")
def test_later_layer_overrides_only_its_properties(earlier, later, method):
    base, prod = Stored(None, VARIABLES), Stored(None, VARIABLES)
    try:
        if base.send(earlier) or send(prod, method, later, None):
            return
    except Rejected:
        return
    merged, expected = filled(prod.properties(base)), overriding(earlier, later)
    # Items with a gap cannot replace a list, so its other values may remain.
    updated = lists_with_gaps(later)
    kept = {it for it in properties_of(earlier).items() if property_of(it[0]) in updated}
    assert expected.items() <= merged.items()
    assert merged.items() - expected.items() <= kept


@pytest.mark.parametrize("options", [{"patch": True}, {"keep": True}], ids=["patch", "keep"])
@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ({"a": {"b": 1}}, {"a.b": 2}, {"a": {"b": 2}}),
        ({"a.b": 1}, {"a": {"b": 2}}, {"a.b": 2}),
        ({"a": {"b.c": 1}}, {"a.b": {"c": 2}}, {"a": {"b.c": 2}}),
        ({"Team": 1}, {"Team": 1, "tEam": 2}, {"Team": 1, "tEam": 2}),
        ({"a[0]": 1, "a[1]": 2}, {"a": [3]}, {"a": [3]}),
        ({"a[0]": 1, "a[1]": 2}, {"a[0]": 3}, {"a[0]": 3, "a[1]": 2}),
        ({"a": [1, 2]}, {"a[0]": 3, "a[2]": "4"}, {"a": [3, 2, "4"]}),
        ({"a": {"b": [{"c": 1, "d": 1}]}}, {"a.b[0].c": 2}, {"a": {"b": [{"c": 2, "d": 1}]}}),
    ],
)
def test_other_spelling_updates_the_stored_property(first, second, expected, options):
    stored = Stored()
    stored.send(first)
    stored.send(second, **options)
    assert json.loads(stored.read("json")) == expected
    assert stored.write(second, **options) == []


@pytest.mark.parametrize("storage", ["put", "whole"])
@pytest.mark.parametrize("options", [{"patch": True}, {"keep": True}], ids=["patch", "keep"])
def test_similar_name_is_added_with_a_warning(storage, options):
    stored = Stored()
    send(stored, storage, {"db-1-1": {"host": "a"}, "ids": [{"a-b": 1}], "my-ids": [1]}, None)
    warnings = stored.send({"db-11": {"host": "b"}, "ids[0].aB": 2, "myIds": [2]}, **options)
    assert json.loads(stored.read("json")) == {
        "db-1-1": {"host": "a"},
        "db-11": {"host": "b"},
        "ids": [{"a-b": 1, "aB": 2}],
        "my-ids": [1],
        "myIds": [2],
    }
    assert warnings[-1].startswith("p/db-1-1/host, p/db-11/host")


@pytest.mark.parametrize("storage", ["put", "whole"])
def test_repeated_deletion_keeps_a_similar_name(storage):
    stored = Stored()
    send(stored, storage, {"Ab3x": 5, "aB3X": 9, "a-b[0]": 1}, None)
    for _ in range(2):
        stored.send({"aB3X": None, "ab": None}, patch=True)
        assert json.loads(stored.read("json")) == {"Ab3x": 5, "a-b[0]": 1}


@given(SPELLINGS, STORAGES, st.sampled_from(["put", "whole", "patch"]), VALUES.filter(bool))
def test_override_in_any_spelling_reaches_every_format(paths, storage, method, value):
    base, prod = Stored(), Stored()
    send(base, storage, nested((paths[0], "old"), (("a", "z"), 1)), None)
    send(prod, method, nested((paths[1], value)), None)
    expected = nested((paths[0], value), (("a", "z"), 1))
    assert json.loads(prod.read("json", base)) == expected
    assert prod.properties(base) == properties_of(expected)


def test_overriding_items_and_plain_puts_reach_json_readers():
    base, prod = Stored(), Stored()
    send(base, "whole", {"db": {"port": 1, "hosts": [{"name": "a"}, {"name": "b"}]}}, None)
    prod.send({"db.hosts[0].name": "c", "example.com": 1}, patch=True)
    prod.values[b"p/db.port"] = b"2"
    expected = {"db": {"port": 2, "hosts": [{"name": "c"}]}, "example.com": 1}
    assert json.loads(prod.read("json", base)) == expected
    assert prod.properties(base) == properties_of(expected)


@pytest.mark.parametrize(
    ("first", "patch"),
    [
        ("a.b=1\na.c=1\nz=1", {"a": None}),
        ("a[0]=1\na[1]=1\nz=1", {"a": None}),
        ("a.b=1\nz=1", {"a": {"b": None}}),
    ],
)
def test_null_deletes_the_other_spelling(first, patch):
    stored = Stored()
    stored.send(first, "properties")
    stored.send(patch, patch=True)
    assert stored.properties() == {"z": "1"}


@pytest.mark.parametrize("patch", [{"a": None}, {"a.b": None}, {"a": {"b": None}}])
def test_null_warns_about_the_dotted_names_that_it_keeps(patch):
    stored = Stored()
    stored.send({"a.b.c": 1, "z": 1})
    (warning,) = stored.send(patch, patch=True)
    assert warning.startswith("a.b.c: not deleted")
    assert stored.properties() == {"a.b.c": "1", "z": "1"}
    assert stored.send(patch | {"a.b.c": None}, patch=True) == []
    assert stored.properties() == {"z": "1"}


def test_empty_mapping_overrides_a_value_but_not_the_names_below_it():
    base, prod = Stored(), Stored()
    base.send({"a": 1, "b": {"c": 1}})
    prod.send({"a": {}, "b": {}})
    assert prod.properties(base) == {"b.c": "1"}


def test_splitting_a_whole_file_warns_if_it_loses_comments():
    stored = Stored()
    for file, count in (("a: 1", 0), ("a: 1 # Why.", 1)):
        assert stored.send(file, "yaml", whole=True) == []
        assert sum("its comments are lost" in each for each in stored.send(file, "yaml")) == count


def test_patch_of_a_whole_file_uses_its_spelling():
    stored = Stored()
    stored.values[PREFIX] = b'{"server": {"port": 1}, "ids": [1, 2]}'
    assert stored.send({"server.port": 2, "ids[1]": 3}, patch=True) == []
    assert stored.values == {PREFIX: b'{"server": {"port": 2}, "ids": [1, 3]}'}


def test_kept_keys_override_a_whole_file_in_its_spelling():
    stored, file = Stored(), b"server: {port: 1} # Why.\nids: [1, 2]\n'tags[0]': a\n"
    stored.values[PREFIX] = file
    assert stored.send("server.port=2\nids[1]=3", "properties", keep=True) == []
    assert stored.send("ids[0]=4", "properties", keep=True) == []
    assert stored.values == {PREFIX: file, b"p/server/port": b"2", b"p/ids": b"[4, 3]"}
    assert json.loads(stored.read("json")) == {"server": {"port": 2}, "ids": [4, 3], "tags[0]": "a"}
    with pytest.raises(Rejected, match="use that file's spelling, or send a patch"):
        stored.send({"tags": ["a"]}, keep=True)


@pytest.mark.parametrize("options", [{"patch": True}, {"keep": True}], ids=["patch", "keep"])
def test_name_without_letters_is_no_spelling_of_a_whole_file(options):
    stored = Stored()
    stored.values[PREFIX] = b"a: 1"
    stored.send({"_": 2}, **options)
    assert json.loads(stored.read("json")) == {"a": 1, "_": 2}


def test_stored_repeat_stays_writable_until_its_values_differ():
    stored = Stored()
    stored.values |= {b"p/a.b": b"1", b"p/a/b": b"1"}
    assert stored.send({"a.b": 1, "a": {"b": 1}, "c": 1}) == []
    with pytest.raises(Rejected, match="in properties; remove one"):
        stored.send({"a.b": 1, "a": {"b": 2}})
    assert stored.send({"a": {"b": 2}}) == []
    assert stored.properties() == {"a.b": "2"}


def test_names_that_only_spring_equates_warn():
    (warning,) = Stored().send({"no-tls": 1, "NO_TLS": 1})
    assert "Spring reads as one property" in warning


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ({"c.d": 1, "c": {"d": 2}}, "would be set twice"),
        ({"c.d": 1, "c": {"d": 1}}, "would be set twice"),
        ({"c": [1], "c[0]": 2}, "would be set twice"),
        ({"a[2]": 1}, "does not fit the stored list a"),
        ({"a[0]": None}, "does not fit the stored list a"),
    ],
)
def test_repeated_property_or_missing_item_is_rejected(document, message):
    stored = Stored()
    stored.send({"a": [1]})
    with pytest.raises(Rejected, match=message):
        stored.send(document, patch=True)


def test_format_that_becomes_unreadable_warns_once():
    stored = Stored()
    # Only a known reader of env makes this name worth a warning.
    assert stored.send({"path": "/", "a": 1}) == []
    assert stored.send({"a": 2}, patch=True) == []
    (warning,) = stored.send({"a": {"b": 1}}, keep=True)
    assert warning.startswith("p/a/b is below a plain value")
    assert stored.send({"c": 1}, keep=True) == []


def test_check_is_bounded(monkeypatch):
    monkeypatch.setattr(outcome, "STEPS_MAX", 3)
    (warning,) = Stored().send({"a": 1, "b": 1})
    assert "too large to check" in warning


@pytest.mark.parametrize("value", ["null", "", "[a]", "{}"])
def test_null_list_or_mapping_is_not_a_string_but_stays_readable(value):
    rules = {"a": {"type": "string"}}
    with pytest.raises(Rejected):
        Stored(rules).send(f"a: {value}", "yaml")
    older, stored = Stored(), Stored(rules)
    older.send(f"a: {value}", "yaml")
    stored.values, stored.hints = older.values, older.hints
    assert json.loads(stored.read("json")) == {"a": older.values[b"p/a"].decode()}


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ({"type": ["string", "null"]}, ""),
        ({"type": ["string", "null"], "pattern": "^(/.*)?$"}, ""),
        ({"anyOf": [{"enum": ["a"]}, {"const": ""}, {"type": "null"}]}, ""),
        ({"type": ["string", "null"], "pattern": "^/"}, None),
        ({"oneOf": [{"type": "string", "minLength": 1}, {"type": "null"}]}, None),
    ],
)
def test_empty_string_stays_one_if_it_is_allowed_and_otherwise_warns(rule, expected):
    stored = Stored({"a": rule})
    warnings = stored.send({"a": ""})
    assert json.loads(stored.read("json")) == {"a": expected}
    assert warnings == ["p/a: the schema reads this string as null"] * (expected is None)


def test_required_conversions_remain_silent():
    stored = Stored({"a": {"type": "string"}, "b": {"type": "integer"}})
    assert stored.send("a: 1.10\nb: '80'", "yaml") == []
    assert json.loads(stored.read("json")) == {"a": "1.10", "b": 80}
