"""Creating and editing consumer documents."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ConfigError
from kvstore.routes.callers.api_keys import RANDOM_BYTES, hash_of_key, new_key
from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.callers.passwords import hash_of_password
from kvstore.routes.parsing.consumer_editor import new_consumer, with_key

HASH = hash_of_key(new_key(b"a" * RANDOM_BYTES))
OTHER = hash_of_key(new_key(b"b" * RANDOM_BYTES))


def test_new_consumer_is_readable_yaml() -> None:
    document = with_key(new_consumer(["builders", "no"]), HASH, "Ada's laptop", "2027-12-31")
    assert document == (
        'groups:\n  - builders\n  - "no"\n'
        "keys:\n"
        f"  - sha256: {HASH}\n"
        "    note: Ada's laptop\n"
        '    expires: "2027-12-31"\n'
    )
    assert len(read_consumer("ci", document.encode()).keys) == 1


def test_password_is_stored_as_a_hash() -> None:
    document = new_consumer(password_hash=hash_of_password("right", 4))
    assert read_consumer("ci", document.encode()).password.startswith("$2b$04$")
    for invalid in ("", "x" * 73):
        with pytest.raises(ValueError, match="1 to 72 bytes"):
            hash_of_password(invalid, 4)


@pytest.mark.parametrize(
    "document",
    [
        f"# ours\nkeys: # two\n- sha256: {OTHER} # old\n  note: x\ngroups: [a] # b\n",
        f"keys:\n    -   sha256: {OTHER}\n        note: x\n",
        "groups: [a] # no newline",
        json.dumps({"groups": "a", "keys": {"sha256": OTHER}}),
        "{}",
    ],
    ids=range(5),
)
def test_adding_a_key_preserves_the_rest_of_the_document(document: str) -> None:
    changed = with_key(document, HASH, "new")
    before, after = (read_consumer("ci", text.encode()) for text in (document, changed))
    assert after.consumer == before.consumer
    assert [key.digest.hex() for key in after.keys] == [
        HASH,
        *(k.digest.hex() for k in before.keys),
    ]
    if not document.startswith("{"):
        assert set(document.splitlines()) <= set(changed.splitlines())


@pytest.mark.parametrize(
    "document",
    [
        f"keys: {{sha256: {OTHER}}}",
        f"keys: [{{sha256: {OTHER}}}]",
        f"keys:\n  -\n    sha256: {OTHER}",
        "keys:",
        "{groups: [a]}",
        "groups",
    ],
    ids=range(6),
)
def test_uneditable_document_is_rejected(document: str) -> None:
    with pytest.raises(ConfigError):
        with_key(document, HASH)


@given(st.lists(st.text(min_size=1)), st.text())
def test_arbitrary_strings_round_trip(groups: list[str], note: str) -> None:
    document = with_key(new_consumer(groups), HASH, note)
    parsed = read_consumer("ci", document.encode())
    assert parsed.consumer.groups == tuple(dict.fromkeys(groups))
