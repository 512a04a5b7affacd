"""The sizes that options and gateway documents accept."""

import pytest

from kvstore.util.sizes import format_size, size_bytes


@pytest.mark.parametrize(
    ("text", "expected"),
    [("7", 7), ("7b", 7), ("10 MB", 10**7), ("1.1kB", 1100), ("1.5GiB", 3 << 29), ("2Ki", 2048)],
)
def test_size_is_parsed(text, expected):
    assert size_bytes(text) == expected


@pytest.mark.parametrize("text", ["", "MB", "-1", "1XB", "1iB", "1e3"])
def test_invalid_size_is_rejected(text):
    assert size_bytes(text) is None


@pytest.mark.parametrize(
    ("size", "binary", "decimal"),
    [
        (0, "0 bytes", "0 B"),
        (1000, "1000 bytes", "1.0 kB"),
        (1024, "1.0 KiB", "1.0 kB"),
        (3 << 20, "3.0 MiB", "3.1 MB"),
        (5 << 40, "5120.0 GiB", "5497.6 GB"),
    ],
)
def test_size_is_formatted(size, binary, decimal):
    assert (format_size(size), format_size(size, decimal=True)) == (binary, decimal)
