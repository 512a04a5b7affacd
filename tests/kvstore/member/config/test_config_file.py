"""Parsing of --config-file, whether written by hand or by a template."""

import codecs
import contextlib
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.sources import load


def load_file(content: str | bytes):
    data = content.encode() if isinstance(content, str) else content
    return load({"config-file": "c.yaml"}, {}, lambda _: data)


def load_error(content: str | bytes) -> str:
    with pytest.raises(ConfigError) as caught:
        load_file(content)
    return str(caught.value)


STRINGS = [
    *("012345", "010", "0x10", "1e3", "1_000", "12:30", "190:20:30", "+5", ".5", "1.10", "0o17"),
    *("2024-01-02", "2024-01-02T03:04:05Z", "true", "False", "yes", "no", "on", "off", "y", "n"),
    *(".inf", ".nan", "=", "NULL-1", "a#b", "a:b", "café"),
]


@pytest.mark.parametrize("text", STRINGS)
def test_string_setting_is_kept_verbatim(text):
    for written in (text, f"'{text}'", f'"{text}"'):
        config = load_file(f"name: {written}\ninitial-cluster-token: {written}").config
        assert (config.name, config.initial_cluster_token) == (text, text)


@pytest.mark.long
@given(st.text(st.characters(codec="utf-8", exclude_categories=["C", "Z"]), min_size=1))
def test_json_string_escapes_are_decoded(text):
    if set(text) & set("\u201c\u201d\u201e\u2018\u2019\u201a\u00ab\u00bb"):
        return
    for ascii_alone in (True, False):
        content = json.dumps({"name": text}, ensure_ascii=ascii_alone, indent="\t")
        assert load_file(content).config.name == text


@pytest.mark.parametrize("nothing", ["", "~", "null", "''", '""', "  # nothing"])
def test_empty_value_means_unset(nothing):
    content = f"name: {nothing}\nsnapshot-count: {nothing}\ncert-file: {nothing}\ndebug: {nothing}"
    assert load_file(content).config == ServerConfig()


@pytest.mark.parametrize(
    ("written", "number"),
    [
        *(("8589934592", 2**33), ('"8589934592"', 2**33), ("8.589934592e+09", 2**33)),
        *(("1e+06", 1_000_000), ("1.5E3", 1500), ("0x10", 16), ("1_000", 1000), ("-1", -1)),
    ],
)
def test_numbers_from_templates_are_accepted(written, number):
    assert load_file(f"quota-backend-bytes: {written}").config.quota_backend_bytes == number


@pytest.mark.parametrize("written", ["010", "1.5", "8Gi", "1e999", "9223372036854775808", "1,000"])
def test_ambiguous_number_is_rejected(written):
    message = load_error(f"name: a\nquota-backend-bytes: {written}")
    assert message.startswith("quota-backend-bytes in c.yaml, line 2: must be an integer")
    assert written in message


@pytest.mark.parametrize(
    ("written", "ms"),
    [
        *(("600000000000", 600_000), ('"5000000000"', 5000), ("6e+11", 600_000), ("1m30s", 90_000)),
        *(("1.5h", 5_400_000), ("0", 0), ("0s", 0), ("10us", 1)),
    ],
)
def test_durations_are_nanoseconds_or_have_units(written, ms):
    assert load_file(f"corrupt-check-time: {written}").config.corrupt_check_time_ms == ms


@pytest.mark.parametrize("written", ["10", "-5", "10 minutes", "5w", "300y", "99999999h"])
def test_ambiguous_duration_is_rejected(written):
    message = load_error(f"corrupt-check-time: {written}")
    assert message.startswith("corrupt-check-time in c.yaml, line 1: ")
    assert "10m, 30s or 500ms" in message


SAMPLE = "name: bücher\ndata-dir: /d\ninitial-cluster: bücher=http://a:1\n"


@pytest.mark.parametrize(
    "saved",
    [
        codecs.BOM_UTF8 + SAMPLE.encode(),
        codecs.BOM_UTF16_LE + SAMPLE.encode("utf-16-le"),
        codecs.BOM_UTF16_BE + SAMPLE.encode("utf-16-be"),
        SAMPLE.replace("\n", "\r\n").encode(),
        SAMPLE.replace("\n", "\r").encode(),
        SAMPLE.rstrip("\n").encode(),
        SAMPLE.replace("\n", "  \n").encode(),
        b"---\n" + SAMPLE.encode() + b"...\n",
        SAMPLE.replace("data-dir", "Data-Dir").encode(),
    ],
)
def test_encoding_and_newlines_do_not_matter(saved):
    assert load_file(saved).config == load_file(SAMPLE).config


@pytest.mark.parametrize(
    ("content", "line", "words"),
    [
        (SAMPLE.encode("cp1252"), 1, "UTF-8"),
        (SAMPLE.encode("utf-16-le"), 1, "UTF-8"),
        ("name: a\n\tdata-dir: b", 2, "spaces instead of tabs"),
        ("name: \u201cn1\u201d", 1, "typographic quotes"),
        ("name: a\ndata-dir:\u00a0/d\n", 2, "no-break space"),
        ("name: a\ndata-dir:/d\n", 2, "'setting: value'"),
        ("name: a\n  data-dir: b", 2, "indentation"),
        ("  name: a\ndata-dir: b", 2, "indent"),
        ("name: 'a\ndata-dir: b", 1, "not closed"),
        ("name: @a", 1, "needs quotes"),
        ("name: a\ndata-dir: b\nname: c", 3, "already set on line 1"),
        ("name: a\ndata-dri: b", 2, "data-dir"),
        ("name:\n  data-dir: b", 1, "indentation"),
        ("name: [a, b]", 1, "not a list"),
        ("name: a\n---\nname: b", 3, "---"),
        ("name: !include b", 1, "!include"),
        ("name: a\x07", 1, "is not allowed"),
        ('{\n\t"name": "a"\n\t"data-dir": "b"\n}', 3, "invalid JSON"),
        ('{\n\t"name": "a",,}', 2, "invalid JSON"),
        ('{"a":' * 5000 + "1" + "}" * 5000, 1, "nested more than 64 levels"),
        ("name: a\n<<: 5", 2, "anchored earlier with &"),
        (
            "peer-transport-security: &a\n  allowed-cn: a\nclient-transport-security:\n  <<: *a",
            2,
            "unknown settings allowed-cn",
        ),
        ("- name: a", 1, "'setting: value'"),
        ("peer-transport-security:\ncert-file: a\nkey-file: b", 2, "must be indented"),
        ("peer-transport-security:\n  name: a", 2, "unknown settings name"),
        (
            "peer-transport-security:\n  auto-tls: true\n  auto-tls: false",
            3,
            "already set on line 2",
        ),
        (
            "watch-progress-notify-interval: 5s\nexperimental-watch-progress-notify-interval: 6s",
            2,
            "line 1",
        ),
    ],
)
def test_invalid_file_is_rejected_with_its_line_and_a_hint(content, line, words):
    message = load_error(content)
    assert f"line {line}" in message
    assert words in message


def test_section_may_be_merged_from_another():
    config = load_file(
        "client-transport-security: &tls {cert-file: c, key-file: k}\n"
        "peer-transport-security:\n  <<: *tls\n  key-file: other\n"
    ).config
    assert (config.peer_cert_file, config.peer_key_file) == ("c", "other")


FRAGMENTS = [
    *("name", "peer-transport-security", "auto-tls", "snapshot-count", ": ", ":", "\n", "\n  "),
    *("\t", "- ", "{", "}", "[", "]", ",", "'", '"', "&a ", "*a", "<<", "!!int ", "!x ", "? ", "|"),
    *("#", "@", "~", "\\", "\u00a0", "\u201c", "1e9", "0", "---", "=", "%"),
]


@given(st.lists(st.sampled_from(FRAGMENTS), max_size=20).map("".join))
def test_any_input_loads_or_raises_config_error(text):
    with contextlib.suppress(ConfigError):
        load_file(text)


def test_json_may_be_indented_with_tabs():
    text = '{\n\t"name": "a",\n\t"peer-transport-security": {\n\t\t"auto-tls": true\n\t}\n}'
    config = load_file(text).config
    assert (config.name, config.peer_auto_tls) == ("a", True)


def test_empty_file_and_empty_file_name_warn():
    for content in ("", "\n# name: a\n", "{}", "name:"):
        assert load_file(content).warnings == ["--config-file c.yaml: contains no settings"]
    assert load_file("name: a").warnings == []
    empty = {"config-file": ""}
    assert load(empty, {}, lambda _: b"").warnings == ["--config-file is empty; no file is used"]
    environ = {"KVSTORE_CONFIG_FILE": "d.yaml"}
    assert load(empty, environ, lambda _: b"name: a").warnings == [
        "--config-file is empty; using d.yaml"
    ]


def test_audit_log_reads_without_an_audit_log_warns() -> None:
    reads = "audit-log-reads: true"
    assert load_file(reads).warnings == ["--audit-log-reads: has no effect without --audit-log"]
    assert load_file(f"{reads}\naudit-log: audit.log").warnings == []
