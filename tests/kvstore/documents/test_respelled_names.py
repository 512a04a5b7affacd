"""``respelled`` names the parts of a whole file that change for a YAML 1.1 reader."""

import pytest
import yaml

from kvstore.documents.building import DocumentShape, assemble
from kvstore.documents.hints import Hint
from kvstore.documents.layers import Layer
from kvstore.documents.output import encode_document
from kvstore.documents.respelling import respelled


@pytest.mark.parametrize(
    "value",
    [
        *("no", "on", "0755", "0o17", "1e3", "1_000", "12:30", "2027-01-01", ".inf", "[{a: off}]"),
        *("'no'", "false", "755", "0x1f", "1.5", "~", "text", "[1, a]", "{'404': a}"),
    ],
)
def test_value_is_named_only_if_its_meaning_changes(value: str) -> None:
    text = f"db:\n  host: a\n  option: {value}\n"
    layer = Layer(b"shop/", {b"": text.encode()}, {})
    written = encode_document(assemble([layer], DocumentShape.of(), "yaml", lambda: None), "yaml")
    is_changed = yaml.safe_load(written) != yaml.safe_load(text)
    assert respelled(layer) == (["db/option"] if is_changed else [])


def test_only_keys_that_are_parsed_count() -> None:
    values = dict.fromkeys([b"a.YML", b"plain", b"text.yaml"], b'404: a\n"b\\n": 1e3\n')
    layer = Layer(b"shop/", values, {b"text.yaml": Hint("string")})
    assert respelled(layer) == ["a.YML/404", "a.YML/b\\n"]


@pytest.mark.parametrize(
    "data", [b"", b"no", b"\xff\0", b"a: [", b"a: !b c", b'a: "\\ud800"', b'{"a": 1e3}', b"[" * 99]
)
def test_json_and_invalid_files_have_no_names(data: bytes) -> None:
    assert respelled(Layer(b"shop/", {b"": data}, {})) == []
