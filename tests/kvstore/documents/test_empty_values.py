"""Empty names, empty headings and files with only comments leave a document readable."""

import json

import pytest

from kvstore.documents.parsing.nested import FormatError
from kvstore.errors import ConfigError
from tests.support.write_plans import PREFIX, Prefix

COMMENTS = {
    "yaml": "---\n# port: 80\n\n  # b\n",
    "json": '// a\n/* {"port": 80}\n*/\n',
    "toml": "# a",
    "env": "# PORT=80\n",
    "ini": "; a\n# b\n",
    "properties": "! a\n#---\n",
}


@pytest.mark.parametrize("name", COMMENTS)
def test_file_with_only_comments_is_an_empty_layer(name):
    new, old = Prefix(), Prefix({"a": "1"})
    new.write(COMMENTS[name], name)
    assert (new.values, new.merged("json")) == ({PREFIX: b""}, "{}\n")
    assert new.write(COMMENTS[name], name) == old.write(COMMENTS[name], name, keep=True) == []
    old.write(COMMENTS[name], name)
    assert old.values == new.values


def test_file_with_only_comments_replaces_a_file_that_is_stored_whole():
    prefix = Prefix({"": "port: 80\n"})
    prefix.write("# port: 80\n", "yaml")
    assert prefix.values == {PREFIX: b""}


def test_editor_rejects_a_file_with_only_comments():
    with pytest.raises(FormatError, match="would have no values"):
        Prefix({"a": "1"}).write("# a: 1\n", "yaml", stored=True)


@pytest.mark.parametrize("value", ["x", 1, [1], "a: 1"])
def test_empty_name_is_rejected_unless_the_file_is_stored_whole(value):
    prefix, document = Prefix(), {"host": "a", "": value}
    for patch in (False, True):
        with pytest.raises(ConfigError, match="empty name"):
            prefix.write(document, patch=patch)
    prefix.write(document, whole=True)
    assert json.loads(prefix.merged("json")) == document


@pytest.mark.parametrize("whole", [False, True])
def test_empty_heading_yields_to_stored_keys(whole):
    prefix = Prefix({"db/password": "x"})
    prefix.write("db:\nproxy:\n", "yaml", keep=True, whole=whole)
    assert json.loads(prefix.merged("json")) == {"db": {"password": "x"}, "proxy": None}
    assert PREFIX + b"db" not in prefix.values


def test_key_can_be_added_below_an_empty_heading():
    prefix = Prefix()
    prefix.write("db:\n", "yaml")
    prefix.values[PREFIX + b"db/password"] = b"x"
    assert json.loads(prefix.merged("json")) == {"db": {"password": "x"}}
