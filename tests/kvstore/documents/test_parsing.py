"""Configuration files of other tools become keys, or are rejected with the cause."""

import configparser
import io
import json

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.documents.parsing.flat import CONTINUED_LINES_MAX, SPACES_MAX
from kvstore.documents.parsing.nested import DEPTH_MAX
from kvstore.documents.parsing.reader import SMALL_FILE_BYTES_MAX, read_file
from kvstore.documents.parsing.syntax import syntax_warnings
from kvstore.documents.parsing.toml_tree import PARTS_MAX, read_toml
from kvstore.errors import ConfigError
from tests.kvstore.documents.support import keys_in

TIME = "2026-01-02T07:32:00.500000Z"
SAMPLES = {
    "a.yaml": "db:\n  host: café\n  port: 5432\nmotd: |-\n  x\n  y\n",
    "a.json": '{\n\t"db": {"host": "café", "port": 5432},\n\t"motd": "x\\ny"\n}\n',
    "a.jsonc": '// a\n{"db": {"host": "café", /* b\n*/ "port": 5432,}, "motd": "x\\ny", // c\n}',
    "a.ini": "; note\nmotd = x\n  y\n\n[db] # note\n\thost: café\n[db]\nport=5432\n",
    "a.toml": 'motd = """\nx\ny"""\n[db]\nhost = "café"\nport = 5432\n',
    ".env.local": '# note\nexport db/host=café\ndb/port = 5432 # note\nmotd="x\ny"\n',
    "A.PROPERTIES": "! note\ndb/host : caf\\u00e9\ndb/port=5432\nmotd=x\\n\\\n  y\n",
}
CONSUL = '[{"key": "shop/db/port", "flags": 0, "value": "ODA="}, {"key": "shop/é", "value": ""}]'
ETCD = (
    '{"header": {"revision": 3}, "count": 2, "kvs": '
    '[{"key": "c2hvcC9kYi9wb3J0", "value": "ODA="}, {"key": "c2hvcC/DqQ=="}]}'
)
BOMB = "a0: &a0 [x]\n" + "".join(
    f"a{n + 1}: &a{n + 1} [{', '.join([f'*a{n}'] * 9)}]\n" for n in range(12)
)


@pytest.mark.parametrize("name", SAMPLES)
def test_every_format_is_read_in_every_encoding_and_newline_convention(name):
    expected = {"app/db/host": "café", "app/db/port": "5432", "app/motd": "x\ny"}
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        for newline in ("\n", "\r\n", "\r"):
            data = SAMPLES[name].replace("\n", newline).encode(encoding)
            assert keys_in(name, data, b"app/") == expected


@pytest.mark.parametrize(
    ("name", "template", "written"),
    [
        ("a.yaml", "k: {}", ["010", "1.10", "no", "null", "", "1e3", "12:30", "2026-01-02"]),
        ("a.json", '{{"k": {}}}', ["1.10", "1E3", "-0", "null", "true", "9" * 5000]),
        ("a.toml", "k = {} # 1", ["1.10", "-1e03", "inf", "1979-05-27T07:32:00Z", "false"]),
        ("a.env", "k={}", ["010", "no", "a#b", "a=b", "$HOME", r"C:\new", ""]),
        ("a.properties", "k={}", ["010", "no", "a # b", '"quoted"', ""]),
    ],
)
def test_scalars_keep_their_text(name, template, written):
    assert [keys_in(name, template.format(text))["k"] for text in written] == written


@pytest.mark.parametrize(
    ("name", "written", "stored", "in_list"),
    [
        ("a.yaml", "~", "null", "null"),
        ("a.yaml", "NULL", "null", "null"),
        ("a.yaml", "'~'", "~", '"~"'),
        ("a.yaml", "!!str 0x1F", "0x1F", '"0x1F"'),
        ("a.yaml", "0x1F", "31", "31"),
        ("a.yaml", "0o755", "493", "493"),
        ("a.yaml", "-.INF", "-inf", '"-inf"\t'),
        ("a.yaml", "+1", "+1", "1"),
        ("a.yaml", "-.5", "-.5", "-0.5"),
        ("a.yaml", "1.e3", "1.e3", "1.0e3"),
        ("a.yaml", "1_000", "1_000", '"1_000"\t'),
        ("a.toml", "1_000", "1000", "1000"),
        ("a.toml", "0xdead_beef", "3735928559", "3735928559"),
        ("a.toml", "0o755", "493", "493"),
        ("a.toml", "0b11", "3", "3"),
        ("a.toml", "+1", "1", "1"),
        ("a.toml", "+1_000.10", "1000.10", "1000.10"),
        ("a.toml", "+inf", "inf", '"inf"\t'),
        ("a.toml", "2026-01-02 07:32:00.5Z", TIME, f'"{TIME}"'),
        ("a.toml", "07:32", "07:32:00", '"07:32:00"'),
        ("a.toml", "'1_000'", "1_000", '"1_000"'),
    ],
)
def test_spellings_of_one_format_are_stored_in_the_common_one(name, written, stored, in_list):
    equals = ":" if name == "a.yaml" else " ="
    text = f"a{equals} {written}\nb{equals} [{written}]\n"
    assert keys_in(name, text) == {"a": stored, "b": f"[{in_list}]"}


def test_toml_1_1_is_read():
    text = 'db = {\n  host = "\\x41\\e", # why\n  port = 5432,\n}\n'
    assert keys_in("a.toml", text) == {"db/host": "A\x1b", "db/port": "5432"}


def test_toml_values_are_bounded_but_not_its_strings():
    assert keys_in("a.toml", f"a = '{',' * PARTS_MAX}'") == {"a": "," * PARTS_MAX}
    assert read_toml(f"a = [{'1,' * (PARTS_MAX - 2)}]")
    with pytest.raises(ConfigError, match="about 200,000 names and values: split it"):
        keys_in("a.toml", f"a = [{'1,' * (PARTS_MAX - 1)}]")


def test_names_are_never_respelled():
    assert list(keys_in("a.yaml", "~: a\n0x10: b\n.inf: c")) == ["~", "0x10", ".inf"]


def test_lists_and_empty_mappings_are_stored_as_json():
    assert keys_in("a.yml", "a: [1.10, 010, no, '1', True, ~, {é: []}]\nb: {}") == {
        "a": '[1.10, "010"\t, "no"\t, "1", true, null, {"é": []}]',
        "b": "{}",
    }
    text = "1.5 = [\n0x10, # ]\n[1.10], {2 = 07:32:00, 3 = '='}, 4]\n[[5]]\n6 = true\n[7.8]\n"
    assert keys_in("a.toml", text) == {
        "1/5": '[16, [1.10], {"2": "07:32:00", "3": "="}, 4]',
        "5": '[{"6": true}]',
        "7/8": "{}",
    }


NAMES = st.text("ab é:#'\"", min_size=1, max_size=3)
LEAVES = st.text(max_size=4) | st.lists(st.integers() | st.text(max_size=3), max_size=2)
TREES = st.recursive(LEAVES, lambda tree: st.dictionaries(NAMES, tree, min_size=1), max_leaves=5)


@settings(max_examples=20)
@given(TREES)
def test_json_and_yaml_of_one_tree_have_the_same_keys(tree):
    def leaves(path, node):
        if isinstance(node, dict):
            return {k: v for name in node for k, v in leaves(f"{path}/{name}", node[name]).items()}
        return {path: node if isinstance(node, str) else json.dumps(node, ensure_ascii=False)}

    assert keys_in("a.json", json.dumps({"k": tree})) == leaves("k", tree)
    assert keys_in("a.yaml", yaml.safe_dump({"k": tree}, default_style='"')) == leaves("k", tree)


@given(st.lists(st.text('/*,]}"\\ a\n')), st.sampled_from(['// "a,]\n', '/* // "\n*/', "/**/"]))
def test_json_comments_and_trailing_commas_do_not_change_strings(items, comment):
    members = "".join(f"{json.dumps(item)}{comment},{comment}" for item in items)
    assert json.loads(keys_in("settings", f'{comment}{{"k":{comment}[{members}],}}')["k"]) == items


@given(st.dictionaries(st.text("ab.", min_size=1), st.text("a =:#%[]'\n"), min_size=1))
def test_ini_values_match_configparser(values):
    writer, reader = configparser.RawConfigParser(), configparser.RawConfigParser()
    writer["s"] = values
    writer.write(file := io.StringIO())
    reader.read_string(file.getvalue())
    assert keys_in("a.ini", file.getvalue()) == {f"s/{k}": v for k, v in reader["s"].items()}


def test_ordinary_env_file_has_no_warnings():
    file = read_file(b"A= # note\nB='C:\\tools' # \\\\\nC=5$\n", ".env", prefix=b"")
    assert file.document.values == {b"A": b"", b"B": b"C:\\tools", b"C": b"5$"}
    assert not file.warnings


def test_aliases_and_merges_are_expanded():
    text = "---\na: &a {x: 1, y: 2}\nb: &b {x: 3, z: 4}\nc:\n  y: 5\n  <<: [*a, *b]\nd: *b\n---\n"
    keys = keys_in("a.yaml", text)
    assert [keys[key] for key in ("c/x", "c/y", "c/z", "d/x")] == ["1", "5", "4", "3"]


@pytest.mark.parametrize("text", [CONSUL, ETCD])
def test_exports_keep_their_keys_unless_a_prefix_is_given(text):
    assert keys_in("dump", text, None) == {"shop/db/port": "80", "shop/é": ""}
    assert keys_in("a.json", text, b"old") == {"old/shop/db/port": "80", "old/shop/é": ""}
    converted = read_file(text.encode(), "a.json")
    assert (converted.document.prefix, converted.is_prefix_inferred) == (b"shop/", True)


def test_key_files_keep_their_meaning():
    text = "keys:\n  a: 1\nprefix: old/\n"
    assert keys_in("a.env", text, None) == {"old/a": "1"}
    assert keys_in("a.yaml", text, b"new/") == {"new/a": "1"}
    assert keys_in("a.yaml", text, file_format="yaml") == {"keys/a": "1", "prefix": "old/"}
    assert keys_in("a.yaml", "prefix: /api\nport: 1") == {"prefix": "/api", "port": "1"}
    with pytest.raises(ConfigError, match="line 2: expected prefix, keys or exact"):
        keys_in("a.yaml", "prefix: a/\nkyes:\n  a: 1", None)
    with pytest.raises(ConfigError, match=r"a\.yaml does not name a prefix.*--prefix"):
        keys_in("a.yaml", "port: 1", None)


@pytest.mark.parametrize(
    ("name", "data", "warning"),
    [
        ("a.properties", b'a="b"', "quotes are part of the value, as in Java, in a"),
        ("a.toml", b"", "no keys"),
        ("a.env", b"A=${B}", "not expanded, in A"),
        ("a.env", b"A=$B\nC='$D'\nE=$F", "not expanded, in A, E"),
        ("a.env", rb"A='\\host'", "read as escapes in A"),
        ("a.env", rb'A="C:\tools"', "read as escapes in A"),
        ("a.env", b"ENV=production", "protected variables: rename ENV"),
        ("a.env", b"2FA=on", "cannot start with a digit: rename 2FA"),
        ("a.env", b"Db__Host=a", "upper case"),
        ("a.env", b"TF_VAR_db=a", "run --keep-case"),
        ("a.env", b"A=${B}", "run --expand"),
        ("a.env", b"A=a'b\"c#d", "cannot quote the value of A"),
        ("a.ini", b'[a]\nb = "c"', "quotes are part of the value in a/b"),
        ("a.ini", b"a = 1 ;note", "not a comment, in a"),
        ("a.ini", b"a = %(here)s", "not expanded, in a"),
        ("a.ini", b"a = 1\n b = 2", "continues the previous value in a"),
        ("a.ini", b"skip-networking", "empty string in skip-networking"),
        ("a.ini", b"[DEFAULT]\na=1\n[b]", "do not inherit"),
        ("a", b'[{"Key": "a/", "Value": null}]', "folder placeholders: a/"),
        ("a", b'[{"key": "a", "flags": 7, "value": ""}]', "flags are not stored: a"),
        ("a", ETCD.replace('"value"', '"lease": 5, "value"').encode(), "not expire: shop/db/port"),
        ("a", CONSUL.encode(), "named like shop/shop/db/port"),
    ],
)
def test_lost_information_is_reported(name, data, warning):
    assert warning in read_file(data, name, prefix=b"shop/").warnings[0]


REJECTED = [
    ("a.yaml", "a:\n  b: 1\n  b: 2", "line 3: duplicate key a/b, first defined on line 2"),
    ("a.yaml", "a:\n  b: 1\na/b: 2", "line 3: duplicate key a/b, first defined on line 2"),
    ("a.yaml", "a: {b: 1}\na: {c: 1}", "line 2: duplicate key a,"),
    ("a.yaml", "a: 1\n---\nb: 2", "line 3: multiple documents"),
    ("a.yaml", BOMB, "aliases expand to more than 16 MiB"),
    ("a.yaml", "a: &a [*a]", "undefined alias"),
    ("a.yaml", "a: !vault x", "line 1: unsupported tag"),
    ("a.yaml", "a: {{ x }}", "a key must be a string"),
    ("a.yaml", "a: [!!binary /w==]", "cannot contain binary data"),
    ("a.yaml", "<<: 1", "must refer to a mapping"),
    ("a.yaml", "a:\n\tb: 1", "line 2: .*spaces instead of tabs"),
    ("a.yaml", "\n", "the file is empty"),
    ("a.yaml", "a: " + "[" * 100_000, "more than 64 levels"),
    ("a.properties", b"a=caf\xe9", "save the file as UTF-8"),
    ("a.yaml", "a: 1".encode("utf-32"), "save the file as UTF-8"),
    ("a.yaml", b"a: caf\xe9", "line 1 is not UTF-8"),
    ("a.json", '{"a": [{"b": 1, "b": 2}]}', "duplicate key a/b"),
    ("a.json", '{/*\n*/# note\n"a": 1}', "line 2: .*column 3: start a comment with //"),
    ("a.json", '{"a": 1' + "/* " * 100_000, "close the comment"),
    ("a.json", '{"a": [,]}', "expecting value"),
    ("a.json", '{"a": 1,,}', "expecting property name"),
    ("a.json", '{"a": {"b": ":"},\n"c": [{"d": 1}],\n"c": 1}', "line 3: duplicate key c, .* 2"),
    ("a.ini", "a=1\n[a]\nb=2", "line 2: duplicate key a, first defined on line 1"),
    ("a.ini", "[a]\n[b:c\n", r"line 2: expected \[section\]"),
    ("a.ini", "!include other.ini", r"line 1: expected \[section\]"),
    ("a.json", '{"a": 1}\n{"a": 2}', "line 2: .*more text follows"),
    ("a.json", '{"a": "\\ud83d"}', "unpaired surrogate"),
    ("a.json", "[" * 100_000, "more than 64 levels"),
    ("a.json", json.dumps({"a" * 70_000: dict.fromkeys(range(1000), 1)}), "exceed 64 MiB"),
    ("a.json", "[1]", "expected a mapping, or the list that 'consul kv export' prints"),
    ("a.json", '[{"key": "a", "value": "no!"}]', "the value of a is not base64"),
    ("a.json", ETCD.replace('"count"', '"more": true, "count"'), "without --limit"),
    ("a.json", ETCD.replace(', "value": "ODA="', ""), "without --keys-only"),
    ("a.toml", "a = 1\na = 2\n", "duplicate key .*line 2"),
    ("a.toml", "a." * 100_000 + "a = 1", "more than 64 levels"),
    ("a.toml", "#" * (SMALL_FILE_BYTES_MAX + 1), "at most 4 MiB"),
    ("a.env", "A=1\n\nB", "line 3: expected NAME=value"),
    ("a.env", 'A="1\nB=2', "line 1: .*quotes closed"),
    ("a.env", f"A=a{' ' * (SPACES_MAX + 1)}b", "consecutive spaces"),
    ("a.properties", "\na=C:\\users", r"line 2: invalid \\u escape"),
    ("a.properties", "a=" + "x\\\n" * (CONTINUED_LINES_MAX + 1), "continues for over 1,000"),
    ("a.properties", "a=1\n<<<<<<< HEAD\nb=1\n=======", "line 2: unresolved merge conflict"),
    ("a.properties", "version https://git-lfs.github.com/spec/v1\n", "Git LFS pointer"),
    ("a.properties", b"a=\x80", "not UTF-8"),
    ("a.yaml", "a:\n\u00a0\u00a0b: 1", "line 2: .*no-break space"),
    ("a.yaml", "a:\n  b:\u00a01\n  c: 2", "no-break space"),
    ("a.toml", "a =\u00a01", "no-break space"),
    ("a.json", "```json\n{}\n```", "Markdown code fence"),
    ("a.json", '{"a": [NaN]}', "NaN is not allowed"),
    ("a.txt", "A=1", "set the format option"),
]


@pytest.mark.parametrize(("name", "text", "message"), REJECTED, ids=range(len(REJECTED)))
def test_errors_name_the_cause(name, text, message):
    with pytest.raises(ConfigError, match=message):
        keys_in(name, text)


def test_nesting_is_accepted_up_to_the_limit():
    text = '{"a":' * DEPTH_MAX + "1" + "}" * DEPTH_MAX
    for name in ("a.json", "a.yaml"):
        assert keys_in(name, text) == {"/".join("a" * DEPTH_MAX): "1"}
        with pytest.raises(ConfigError, match="levels deep"):
            keys_in(name, f'{{"a": {text}}}')


def test_values_named_json_or_yaml_are_checked_without_quoting_them():
    valid = {b"a.json": b"[1]", b"b.yaml": b"a: !x 1\n---\n" + BOMB.encode(), b"c": b"{"}
    assert not list(syntax_warnings(valid))
    invalid = {b"a.JSON": b"{hunter2", b"b.json": b"NaN", b"c.yml": b"a: *hunter2", b"d.yaml": b"["}
    warnings = list(syntax_warnings(invalid))
    assert [warning.split()[0].encode() for warning in warnings] == list(invalid)
    assert "hunter2" not in "".join(warnings)


@pytest.mark.parametrize("prefix", [None, b"x/"])
def test_key_file_with_escaped_surrogates_is_recognized(prefix: bytes | None) -> None:
    data = rb'{"prefix": "x/", "keys": {"a": "\ud83d\ude00"}}'
    document = read_file(data, "keys.json", prefix=prefix).document
    assert (document.prefix, document.values) == (b"x/", {b"a": "😀".encode()})


@pytest.mark.parametrize("name", ["a.env", "a.properties"])
def test_last_of_equal_names_wins(name):
    assert keys_in(name, "A=1\nB=2\n# Production\nA=3\n") == {"A": "3", "B": "2"}


@pytest.mark.parametrize("rule", ["#---\n# Mail\n#---", "# Mail\n#---", "#---\n\n# Mail", "====="])
def test_decoration_in_properties_is_ignored(rule):
    assert keys_in("a.properties", f"a=1\n{rule}\nb=2\n") == {"a": "1", "b": "2"}


def test_only_the_shell_format_reads_an_escaped_dollar():
    data = b'A="k9\'x\\$a\\`\\\\\\$"\n'
    file = read_file(data, "a", prefix=b"", file_format="env")
    assert (file.document.values, file.warnings) == ({b"A": b"k9'x$a`\\$"}, [])
    assert keys_in(".env", data) == {"A": "k9'x\\$a\\`\\\\$"}


@pytest.mark.parametrize(
    ("written", "value"),
    [
        *(("1 ; it's one", "1"), ("; none", ""), ("it's\t;\tit's", "it's")),
        *(("Server=a ; User Id=b", "Server=a ; User Id=b"), ("1 ; max=2", "1"), ("a=1 ; b", "a=1")),
        *(('"a ; b" ; c', '"a ; b"'), ("a; b", "a; b"), ("a ;b", "a ;b"), ("a # b", "a # b")),
    ],
)
def test_ini_comment_needs_whitespace_on_both_sides(written, value):
    assert keys_in("a.ini", f"a = {written}\n") == {"a": value}
