"""Secret values must not survive in messages, however they are quoted."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.types.redaction import REASON_LENGTH_MAX, SECRET_BYTES_MAX, redact


@pytest.mark.parametrize(
    ("text", "secret", "expected"),
    [
        ("port 5432 is closed", b"hunter2", "port 5432 is closed"),
        ("got 'hunter2'", b"hunter2\n", "got '********'"),
        (
            "input_value='sk-live-01...6789xyz'",
            b"sk-live-0123456789xyz",
            "input_value='********...********'",
        ),
        ("pin 12 is not 123", b'{"p": 12}', "pin ******** is not 123"),
        ("got !? here", b"!?", "got ******** here"),
        ("got pässwört", json.dumps({"p": "pässwört"}).encode(), "got ********"),
        ("anything", b"x" * (SECRET_BYTES_MAX + 1), "********"),
    ],
    ids=range(7),
)
def test_masks_fragments_and_short_values(text, secret, expected):
    assert redact(text, [secret]) == expected


@given(
    st.text(st.characters(codec="utf-8", exclude_characters="*"), min_size=6), st.integers(0, 1100)
)
def test_no_spelling_of_a_secret_survives(secret, offset):
    secret = f"<{secret}>"
    for spelling in (secret, repr(secret)[1:-1], json.dumps(secret)[1:-1]):
        result = redact(" " * offset + spelling, [secret.encode()])
        assert set(result) <= {" ", "*"}
        assert len(result) <= REASON_LENGTH_MAX
