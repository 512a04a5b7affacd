"""All formats agree on the same layers unless a write warns, and explanations equal documents."""

import json
import shlex
from itertools import product
from typing import Any

import javaproperties
import pytest
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from kvstore.client.settings.config_feed import ConfigView
from kvstore.documents import explanation, merging
from kvstore.documents.building import DocumentShape, assemble
from kvstore.documents.layers import Layer, ParsedLayers
from kvstore.documents.merging import values_by_path
from kvstore.documents.output import FORMATS, encode_document
from kvstore.documents.parsing.reader import read_file
from kvstore.documents.schema_shape import Shape
from kvstore.schemas.layer_cache import CachedStacks, LayerCache
from kvstore.tools.programs.environment import flat_keys, variables_of

NAMES = st.sampled_from(["a", "b", "a.b", "x-y", "xY", "x_y", "a[0]", "a[1]", "a[1].b", "a[3]"])
VALUES: st.SearchStrategy[Any] = st.sampled_from(
    [1, 2, True, None, "x", {}, [], [1, 2], [{"b": 1}, {"b": 2, "c": 3}]]
)
OBJECTS = st.dictionaries(NAMES, VALUES | st.dictionaries(NAMES, VALUES, max_size=2), max_size=3)
FILES = st.lists(
    st.tuples(st.sampled_from(["json", "whole", "properties"]), OBJECTS), min_size=2, max_size=3
)
SERVERS = [{"host": "a", "port": 1}, {"host": "b", "port": 2}]


def layers_of(*files: tuple[str, Any]) -> list[Layer]:
    layers = []
    for number, (storage, document) in enumerate(files):
        prefix = b"%d/" % number
        if storage == "whole":
            layers.append(Layer(prefix, {b"": json.dumps(document).encode()}, {}))
        else:
            data = encode_document(document, storage)
            file = read_file(data, f"a.{storage}", prefix=prefix).document
            layers.append(Layer.of(prefix, file.values, file.hints))
    return layers


def readable_layers(files: list[tuple[str, Any]]) -> list[Layer]:
    """Skip the files that are unreadable on their own, which ``test_outcome`` covers."""
    try:
        layers = layers_of(*files)
        for layer in layers:
            text([layer], "properties"), text([layer], "env")
    except ValueError:
        assume(False)
    return layers


def document(layers: list[Layer], name: str = "json") -> Any:
    return assemble(layers, DocumentShape.of(), name, lambda: None)


def text(layers: list[Layer], name: str) -> str:
    return encode_document(document(layers, name), name).decode()


def explained(layers: list[Layer], name: str = "json") -> explanation.Explanation:
    return explanation.explain(layers, DocumentShape.of(), name, lambda: None)


def variables(layers: list[Layer]) -> dict[str, str]:
    return dict(word.split("=", 1) for word in shlex.split(text(layers, "env")))


def variables_of_run(layers: list[Layer]) -> dict[str, str]:
    hints = tuple({key: hint.encode() for key, hint in each.hints.items()} for each in layers)
    view = ConfigView(1, tuple(dict(each.values) for each in layers), hints=hints)
    values = variables_of(flat_keys(view)).items()
    return {name: value.replace(" ", "") for name, value in values}


@settings(max_examples=200)
@given(FILES)
@example([("json", {"a": [1, 2]}), ("json", {"a[1]": 3})])
@example([("json", {"a": ["eu"]}), ("json", {"a[0]": "ap"})])
def test_all_formats_agree_or_there_is_a_warning(files):
    layers = readable_layers(files)
    if explained(layers).warnings:
        return
    nested = document(layers)
    for name in FORMATS:
        expected = encode_document(nested, name).decode()
        assert sorted(text(layers, name).splitlines()) == sorted(expected.splitlines())
    # Unlike env, run has a variable for a key that holds an empty object.
    if not any(b"{}" in layer.values.values() for layer in layers):
        assert variables_of_run(layers) == variables(layers)


@settings(max_examples=100)
@given(FILES, st.sampled_from(list(FORMATS)), st.integers(1, 3))
@example([("json", {"a": 1}), ("json", {"a": {"b": 2}, "a[0]": 3})], "json", 2)
def test_explanation_equals_the_document(files, name, count):
    layers = readable_layers(files)[:count]
    result = explained(layers, name).settings
    leaves = list(values_by_path(document(layers, name)))
    assert json.dumps([(each.path, each.value) for each in result]) == json.dumps(leaves)
    for setting in result:
        if not isinstance(setting.value, list | dict):
            # The key that is named has the value even without any other key.
            (key,) = setting.keys
            layer = layers[int(key[:1])]
            alone = [layer._replace(values={key[2:]: layer.values[key[2:]]})]
            line = encode_document({setting.name: setting.value}, "properties").decode()
            assert line in text(alone, "properties").splitlines(keepends=True)
        assert all(old.keys[0][:1] < setting.keys[0][:1] for old in setting.overrides)


@pytest.mark.parametrize("base", ["json", "whole"])
@pytest.mark.parametrize("storage", ["json", "whole", "properties"])
@pytest.mark.parametrize(
    ("override", "servers", "warning"),
    [
        ({"servers[1].port": 9}, [SERVERS[0], {"host": "b", "port": 9}], ""),
        ({"servers[2].host": "c"}, [*SERVERS, {"host": "c"}], ""),
        ({"servers[1]": "c"}, [SERVERS[0], "c"], "drops 2 other values"),
        ({"servers[0].host": "c"}, [{"host": "c"}], "drops 3 other values"),
        ({"servers[0].port": 9}, [{"port": 9}], "drops 3 other values"),
        ({"servers[3].host": "c"}, SERVERS, "does not fit"),
    ],
)
def test_items_keep_their_indexes(base, storage, override, servers, warning):
    layers = layers_of((base, {"servers": SERVERS}), (storage, override))
    assert document(layers)["servers"] == json.loads(variables(layers)["SERVERS"]) == servers
    assert variables_of_run(layers) == variables(layers)
    assert javaproperties.loads(text(layers, "properties")).keys() >= override.keys()
    assert [warning in each for each in explained(layers).warnings] == ([True] if warning else [])


@pytest.mark.parametrize(
    "override", [("json", {"ids": [3]}), ("properties", {"ids": [3, 4, 5], "db.port": 2})]
)
def test_ordinary_overrides_do_not_warn(override):
    base = ("json", {"ids": [1, 2], "db": {"port": 1}, "proxy": None, "labels": {}})
    last = ("json", {"proxy": {"host": "a"}, "labels": {"team": "b"}})
    assert explained(layers_of(base, override, last)).warnings == []


def test_setting_lists_what_it_overrides_latest_first():
    base, prod = layers_of(("whole", {"db": {"port": 1}}), ("properties", {"db.port": 3}))
    base = base._replace(values={**base.values, b"db/port": b"2"})
    (setting,) = explained([base, prod]).settings
    assert [(each.keys, each.value) for each in (setting, *setting.overrides)] == [
        ((b"1/db.port",), 3),
        ((b"0/db/port",), 2),
        ((b"0/",), 1),
    ]


def test_new_dotted_name_gets_the_schema_of_the_object_that_it_joins():
    shape = DocumentShape.of([(["db"], Shape([{"properties": {"port": {"type": "integer"}}}]))])
    layers = layers_of(("json", {"db": {"host": "a"}}), ("properties", {"db.port": 1}))
    assert assemble(layers, shape, "json", lambda: None) == {"db": {"host": "a", "port": 1}}


def test_names_and_warnings_are_limited(monkeypatch):
    layers = layers_of(("json", {"a-b": 1, "c-d": 1}), ("json", {"aB": 1, "cD": 1}))
    monkeypatch.setattr(explanation, "WARNINGS_MAX", 1)
    monkeypatch.setattr(merging, "NAME_CHARACTERS_MAX", 10)
    first, rest = explained(layers).warnings
    assert (first.startswith("0/a-b has no effect in properties"), "omitted" in rest) == (
        True,
        True,
    )
    monkeypatch.setattr(merging, "NAME_CHARACTERS_MAX", 9)
    with pytest.raises(ValueError, match="names exceed"):
        document(layers)


def test_plain_put_over_the_items_of_a_properties_file_is_a_list():
    layers = [*layers_of(("properties", {"ids": [1, 2]})), Layer(b"1/", {b"ids": b"[3]"}, {})]
    assert document(layers) == {"ids": [3]}


@settings(max_examples=100)
@given(FILES)
@example([("properties", {"a.b": 1}), ("json", {"a": {"c": 2}}), ("json", {"a.b": 3})])
def test_documents_that_share_layers_equal_fresh_ones(files):
    def result(layers, name, shared):
        try:
            return repr(explanation.explain(layers, DocumentShape.of(), name, lambda: None, shared))
        except ValueError as error:
            return str(error)

    base, *others = readable_layers(files)
    shared = CachedStacks(LayerCache(1 << 20), b"", lambda: None)
    for own, name in product((others, others[::-1], others[:1], []), ("json", "env")):
        assert result([base, *own], name, shared) == result([base, *own], name, None)


def test_shared_layer_counts_with_its_expanded_size():
    cache = LayerCache(1 << 20)
    layers = layers_of(("whole", {"n" * 10_000: dict.fromkeys(range(200), 1)}))
    shared = CachedStacks(cache, b"", lambda: None)
    assert assemble(layers, DocumentShape.of(), "json", lambda: None, shared=shared)
    assert cache.size_bytes == 0


@pytest.mark.parametrize("storage", ["json", "whole"])
def test_shared_override_follows_the_type_in_an_earlier_layer(storage):
    shared = CachedStacks(LayerCache(), b"", lambda: None)
    for earlier, expected in ((1, 5), (2, 5), ("x", "5"), ({"b": 1}, "5"), (3, 5)):
        layers = [*layers_of((storage, {"a": earlier})), Layer(b"own/", {b"a": b"5"}, {})]
        result = assemble(layers, DocumentShape.of(), "json", lambda: None, shared=shared)
        assert result == {"a": expected}


@given(FILES)
def test_objects_that_are_merged_whole_equal_their_merged_leaves(files):
    parsed = ParsedLayers(readable_layers(files), DocumentShape.of())
    assert repr(parsed.document()) == repr(merging.document_of(parsed.settings("json")))
