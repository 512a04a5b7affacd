"""A definition is valid only within its limits, and a host cannot leave its folder."""

import pytest

from kvstore.documents.output import FORMATS as DOCUMENT_FORMATS
from kvstore.documents.output import VARIABLE_FORMATS
from kvstore.documents.variable_names import SEPARATORS
from kvstore.errors import ConfigError, KvError
from kvstore.types import FILES_FORMAT, INSTANCE_PREFIX_BYTES_MAX, INSTANCE_PREFIXES_MAX
from kvstore.types.definitions import (
    DEFINITION_BYTES_MAX,
    FORMATS,
    NAME_LENGTH_MAX,
    Definition,
    checked_host,
    checked_key,
    encode_definition,
    read_definition,
)

LONGEST = "a" * (INSTANCE_PREFIX_BYTES_MAX - 1) + "/"
MOST = tuple(f"{number}/" for number in range(INSTANCE_PREFIXES_MAX))


def test_stored_bytes():
    definition = Definition(("a/", "h/{host}/"), ("a/",), "a/", ("env",), "__")
    stored = (
        b'{"layers":["a/","h/{host}/"],"optional":["a/"],"promoted":"a/","formats":["env"],'
        b'"env_separator":"__"}'
    )
    assert encode_definition(definition) == stored
    assert read_definition(stored) == definition
    assert read_definition(b'{"layers": ["a/"]}').formats == ("json",)


def test_formats_and_separators_are_those_of_documents():
    assert (*DOCUMENT_FORMATS, FILES_FORMAT) == FORMATS
    for separator in SEPARATORS:
        definition = Definition(("a/",), env_separator=separator)
        assert not definition.problem()
        assert set(filter(definition.separator_of, FORMATS)) == set(VARIABLE_FORMATS)


def test_host_layer_is_optional_and_needs_a_host():
    definition = Definition(("a/", "h/{host}/x/"))
    assert definition.layers_on("web1") == [b"a/", b"h/web1/x/"]
    assert definition.optional_on("web1") == [b"h/web1/x/"]
    assert definition.layers_on("") == [b"a/"]
    assert definition.folders() == [b"a/", b"h/"]


@pytest.mark.parametrize("layers", [MOST, (LONGEST,), ("app.", "h/{host}-eu/")])
def test_limits_are_valid(layers):
    assert not Definition(layers).problem()


@pytest.mark.parametrize(
    ("definition", "problem"),
    [
        (Definition(()), "expected 1 to 64 layers"),
        (Definition((*MOST, "more/")), "expected 1 to 64 layers"),
        (Definition(("",)), "1 to 256 bytes"),
        (Definition(("a" + LONGEST,)), "1 to 256 bytes"),
        (Definition(("a\n/",)), "printable"),
        (Definition(("config/shop",)), "end with a slash"),
        (Definition(("a/", "h/{host}")), "end with a slash"),
        (Definition(("a/", "{host}/")), "inside a folder"),
        (Definition(("a/", "h/{hostname}/")), "only one placeholder"),
        (Definition(("a/", "h/{host}/{host}/")), "only one placeholder"),
        (Definition(("h/{host}/",)), "add one that all instances read"),
        (Definition(("__kvstore/reports/",)), "reserved"),
        (Definition(("a/", "a/")), "listed twice"),
        (Definition(("a/",), optional=("b/",)), "optional layer 'b/'"),
        (Definition(("a/",), promoted="b/"), "promoted layer 'b/'"),
        (Definition(("a/", "h/{host}/"), promoted="h/{host}/"), "without {host}"),
        (Definition(("a/",), formats=()), "formats must be"),
        (Definition(("a/",), formats=("toml",)), "formats must be"),
        (Definition(("a/",), env_separator="."), "env_separator"),
    ],
)
def test_problem_is_named(definition, problem):
    assert problem in definition.problem()


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"\xff",
        b'{"layers": ["\xff/"]}',
        b'{"layers": ["a"]}',
        b'{"layers": ["a/"], "layer": 1}',
        b'{"layers": ["a/"]}'.ljust(DEFINITION_BYTES_MAX + 1),
    ],
    ids=range(6),
)
def test_invalid_value_is_a_config_error(value):
    with pytest.raises(ConfigError, match="invalid service definition"):
        read_definition(value)


@pytest.mark.parametrize("check", [checked_host, checked_key])
def test_name_stays_in_its_folder(check):
    for name in ("shop.cart", "web-1.example.com", "a" * NAME_LENGTH_MAX):
        check(name)
    for name in ("a/b", "..", "-a", "a\n", "{host}", "\udcff", "a" * (NAME_LENGTH_MAX + 1)):
        with pytest.raises(KvError, match=r"invalid \w+ name"):
            check(name)
