"""An uploaded file and the document that comes back mean the same to an independent parser."""

import configparser
import io
import json
import shlex
import tomllib
from decimal import Decimal

import dotenv
import javaproperties
import pytest
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.support.documents import sourced, strings
from tests.support.write_plans import Prefix

NAMES = st.sampled_from(["a", "b", "max-size", "x_y"])
VARIABLES = st.sampled_from(["A", "B", "DB_PASSWORD"])
NUMBERS = st.from_regex(r"-?[1-9][0-9]{0,17}(\.[0-9]{1,20})?", fullmatch=True)
QUOTED = strings.map(json.dumps).filter(lambda text: "\\ud" not in text and "\x7f" not in text)
SCALARS = NUMBERS | QUOTED | st.sampled_from(["true", "false"])
AMBIGUOUS = st.sampled_from(["no", "On", "0755", "1_000", "12:30", "2027-01-01", "+1", "~"])


def objects(scalars, separator):
    """Return inline objects, which JSON, YAML and TOML spell almost alike."""

    def mappings(values):
        members = st.dictionaries(NAMES, values, min_size=1, max_size=3)
        return members.map(lambda each: [f'"{k}"{separator}{v}' for k, v in each.items()])

    lists = st.lists(scalars, max_size=3).map(lambda each: f"[{', '.join(each)}]")
    return mappings(
        st.recursive(scalars | lists, lambda inner: mappings(inner).map(braced), max_leaves=4)
    )


def braced(members):
    return f"{{{', '.join(members)}}}"


def lines(*strategies):
    """Return files whose first line is an assignment. Names may repeat."""
    rest = st.lists(st.one_of(strategies), max_size=4)
    return st.tuples(strategies[0], rest).map(lambda each: "\n".join([each[0], *each[1], ""]))


def double_quoted(text, special):
    return '"' + "".join(f"\\{each}" if each in special else each for each in text) + '"'


def read_json(text):
    """Parse JSON so that 1.20 differs from 1.2."""
    return json.loads(text, parse_float=digits)


def digits(text):
    return Decimal(text).as_tuple()


def read_ini(text):
    parser = configparser.RawConfigParser(inline_comment_prefixes=[";"])
    parser.read_string(text)
    return {name: dict(parser[name]) for name in parser.sections()}


def read_dotenv(text):
    return dotenv.dotenv_values(stream=io.StringIO(text), interpolate=False)


def read_shell(text):
    return sourced(text.encode())


SHELL_WORDS = strings.map(lambda text: double_quoted(text, '\\"$`')) | st.sampled_from(
    ["80", shlex.quote("a $b"), shlex.quote("C:\\tools")]
)
DOTENV_WORDS = strings.filter(lambda text: not {"'", "\r"} & set(text) and "\\" not in text).map(
    lambda text: double_quoted(text, '"')
) | st.sampled_from(["80 # port", "'\\$a'", "a\\b"])
INI_VALUES = st.sampled_from(["1.10", "a b", "a;b", "1 ; one", '"q"', "a # b", "", "x\n  y"])
FILES = {
    "json": objects(SCALARS | st.just("null"), ": ").map(braced),
    "yaml": objects(SCALARS | AMBIGUOUS, ": ").map("\n".join),
    "toml": objects(SCALARS, " = ").map("\n".join),
    "ini": st.dictionaries(NAMES, INI_VALUES, min_size=1).map(
        lambda each: "[s]\n" + "".join(f"{name} = {value}\n" for name, value in each.items())
    ),
    "properties": lines(
        st.builds(javaproperties.join_key_value, NAMES | st.just("db.url"), strings),
        st.just("#---\n# Mail\n#---"),
    ),
    "env": lines(st.builds("{}={}".format, VARIABLES, SHELL_WORDS), st.just("# note")),
    "dotenv": lines(st.builds("export {}={}".format, VARIABLES, DOTENV_WORDS), st.just("# note")),
}
PARSERS = {
    "json": read_json,
    "yaml": yaml.safe_load,
    "toml": lambda text: tomllib.loads(text, parse_float=digits),
    "ini": read_ini,
    "properties": javaproperties.loads,
    "env": read_shell,
    "dotenv": read_dotenv,
}


@pytest.mark.parametrize("name", FILES)
@settings(max_examples=30)
@given(data=st.data())
def test_document_means_what_its_file_meant(name, data):
    text, prefix = data.draw(FILES[name]), Prefix()
    output = "json" if name in ("toml", "ini") else name
    prefix.write(text, name)
    assert PARSERS[output](prefix.merged(output)) == PARSERS[name](text)


@settings(max_examples=50)
@given(strings)
@example("k9'x$7`")
@example("a\r\nb\r")
def test_shell_format_reads_its_own_output(value):
    first, second = Prefix(), Prefix()
    first.write({"A": value})
    second.write(first.merged("env"), "env")
    assert second.values == first.values
