"""A file yields the same value, however an editor, Git or Windows saved it."""

import pytest
from hypothesis import given

from kvstore.changes.folders.normalize import needs_exactness, value_of
from kvstore.errors import ConfigError
from tests.kvstore.changes.folders.keys import VALUES

LINES = "größe: 1\nport: 8080\n"


@pytest.mark.parametrize("mark", ["utf-8-sig", "utf-16"])
def test_boms_and_unicode_encodings_are_normalized(mark):
    assert value_of(LINES.encode(mark)) == LINES.encode()
    assert value_of(LINES.replace("\n", "\r\n").encode(mark)) == LINES.encode()


@pytest.mark.parametrize(
    ("content", "value"),
    [
        (b"8080", b"8080"),
        (b"8080\n", b"8080"),
        (b"8080\r\n", b"8080"),
        (b"\n", b""),
        (b"", b""),
        (b"8080\n\n", b"8080\n\n"),
        (b"a\nb", b"a\nb"),
        (b"a\nb\n", b"a\nb\n"),
        (b"a\r\nb\r\n", b"a\nb\n"),
        (b"a\r\nb\n", b"a\r\nb\n"),
        (b"a\rb", b"a\rb"),
        (b"\x08\x96\x01\n", b"\x08\x96\x01\n"),
        (b"\x89PNG\r\n\x1a\n", b"\x89PNG\r\n\x1a\n"),
        (b"a\0\n", b"a\0\n"),
        (b"\xff\xfe\0\0\x89PNG", b"\xff\xfe\0\0\x89PNG"),
    ],
)
def test_only_invisible_differences_are_normalized(content, value):
    assert value_of(content) == value


@pytest.mark.parametrize("encoding", ["latin-1", "cp1252", "utf-16-le", "utf-16-be", "utf-32"])
def test_legacy_encoding_is_rejected_with_its_line(encoding):
    with pytest.raises(ConfigError, match=r"^it is text in another encoding: line [12] "):
        value_of("port: 1\ngröße: 2\n".encode(encoding))
    assert needs_exactness("port: 1\ngröße: 2\n".encode(encoding))


def test_value_that_normalization_would_change_is_detected():
    for value in (b"8080\n", b"a\r\nb\r\n", "x".encode("utf-8-sig"), "x".encode("utf-16")):
        assert needs_exactness(value), value
    for value in (b"8080", b"a\nb\n", b"\x01\xff\r\n", b""):
        assert not needs_exactness(value), value


@given(VALUES)
def test_each_value_round_trips_or_needs_an_exact_file(value):
    assert needs_exactness(value) or value_of(value) == value
