"""The YAML reader agrees with PyYAML, and bounds what aliases can build."""

import json
from typing import Any
from unittest import mock

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from kvstore.util.yaml_reader import (
    DEPTH_MAX,
    REPARSED_CHARACTERS_MAX,
    Mapping,
    Node,
    Scalar,
    Sequence,
    YamlError,
    read_yaml,
)

TREES = st.recursive(
    st.text(), lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=10
)


def plain(node: Node) -> Any:
    if isinstance(node, Mapping):
        return {key.text: plain(value) for key, value in node.entries}
    if isinstance(node, Sequence):
        return list(map(plain, node.items))
    assert isinstance(node, Scalar)
    return node.text


@given(TREES)
def test_reads_what_yaml_and_json_libraries_write(tree: Any) -> None:
    for text in (yaml.safe_dump({"k": tree}), json.dumps({"k": tree}, indent="\t")):
        assert [plain(root) for root in read_yaml(text)] == [{"k": tree}]


def test_merges_follow_the_specification() -> None:
    text = "a: &a {x: a, y: a}\nb: &b {x: b, z: b}\nc: {y: c, <<: [*a, *b]}"
    assert plain(read_yaml(text)[0]) == yaml.safe_load(text)


def test_aliases_cannot_exceed_the_depth_limit() -> None:
    def chain(length: int) -> str:
        return "a0: &a0 x\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}]\n" for n in range(length))

    assert read_yaml(chain(DEPTH_MAX - 1))
    with pytest.raises(YamlError, match="nested more than"):
        read_yaml(chain(DEPTH_MAX))


@pytest.mark.parametrize("excess", [0, 1])
@pytest.mark.parametrize(
    ("mistake", "advice"), [("b: c: d", "needs quotes"), ("\tb: 1", "tabs"), ("- b", "indent it")]
)
def test_long_invalid_text_is_parsed_once(mistake: str, advice: str, excess: int) -> None:
    text = f"\na: [1]\n{mistake}".rjust(REPARSED_CHARACTERS_MAX + excess, "#")
    with (
        mock.patch.object(yaml, "parse", wraps=yaml.parse) as parse,
        pytest.raises(YamlError, match=advice) as raised,
    ):
        read_yaml(text)
    assert (raised.value.line, parse.call_count) == (3, 1 if excess else 2)


@pytest.mark.parametrize(
    "text", ['a: "\\ud83d\\ude00"', '\t{"a": 1}', "a: {b:}", "a: |\n  \tb", "%X\n---\na: 1"]
)
def test_long_text_that_only_libyaml_rejects_is_read(text: str) -> None:
    assert read_yaml(text + "\n" + "#" * REPARSED_CHARACTERS_MAX)
