"""Creating and editing consumer documents."""

import json
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ConfigError
from kvstore.routes.callers.api_keys import RANDOM_BYTES, hash_of_key, new_key
from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.callers.passwords import hash_of_password
from kvstore.routes.parsing.consumer_editor import (
    ListedKey,
    list_keys,
    new_consumer,
    with_key,
    without_key,
)

HASH = hash_of_key(new_key(b"a" * RANDOM_BYTES))
OTHER = hash_of_key(new_key(b"b" * RANDOM_BYTES))
NOW = datetime(2027, 1, 9, 12, tzinfo=UTC)


def test_new_consumer_is_readable_yaml() -> None:
    document = with_key(new_consumer(["builders", "no"]), HASH, NOW, "Ada's laptop", "2027-12-31")
    assert document == (
        'groups:\n  - builders\n  - "no"\n'
        "keys:\n"
        f"  - sha256: {HASH}  # added 2027-01-09\n"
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
    changed = with_key(document, HASH, NOW, "new")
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
        "{groups: [a]}",
        "groups",
    ],
    ids=range(5),
)
def test_uneditable_document_is_rejected(document: str) -> None:
    with pytest.raises(ConfigError):
        with_key(document, HASH, NOW)


@given(st.lists(st.text(min_size=1)), st.text())
def test_arbitrary_strings_round_trip(groups: list[str], note: str) -> None:
    document = with_key(new_consumer(groups), HASH, NOW, note)
    parsed = read_consumer("ci", document.encode())
    assert parsed.consumer.groups == tuple(dict.fromkeys(groups))
    assert [key.note for key in list_keys(document, NOW)] == [note]
    assert without_key(document, HASH[:8]) == new_consumer(groups) + "keys:\n"


@pytest.mark.parametrize("keys", ["keys:", "keys: []", "keys: null", "keys: ~", "keys:\n  []"])
def test_key_is_added_after_the_last_one_was_deleted(keys: str) -> None:
    changed = with_key(f"{keys} # none\ngroups: [a]\n", HASH, NOW)
    assert list_keys(changed, NOW) == [ListedKey(HASH[:8], "", "2027-01-09", "", expired=False)]
    assert "# none" in changed


@pytest.mark.parametrize("expires", ["2026-12-31", "2027-01-09", "2027-01-09T12:30+01:00"])
def test_only_a_new_key_must_not_have_expired(expires: str) -> None:
    with pytest.raises(ConfigError, match="is in the past"):
        with_key(new_consumer(), HASH, NOW, expires=expires)
    changed = with_key(f"keys:\n- sha256: {OTHER}\n  expires: {expires}\n", HASH, NOW)
    assert list_keys(changed, NOW)[1] == ListedKey(OTHER[:8], "", "", expires, expired=True)


@pytest.mark.parametrize(
    "entry",
    [
        f"- sha256: {HASH}\n",
        f"- note: |\n    a\n\n    b\n# why\n  sha256: '{HASH.upper()}'\n",
        f"- {{sha256: {HASH}}}\n- sha256: {HASH}\n",
    ],
    ids=range(3),
)
def test_removing_a_key_preserves_the_rest_of_the_document(entry: str) -> None:
    other, end = f"# old\n- sha256: {OTHER}\n", "\ngroups: [a] # b\n"
    for keys in (entry + other, other + entry):
        assert without_key(f"keys:\n{keys}{end}", HASH[:8]) == f"keys:\n{other}{end}"


def test_key_is_removed_from_json() -> None:
    document = json.dumps({"keys": [{"sha256": HASH}, {"sha256": OTHER}]})
    assert json.loads(without_key(document, HASH[:8])) == {"keys": [{"sha256": OTHER}]}


def test_id_must_select_one_key() -> None:
    twin = HASH[:8] + OTHER[8:]
    document = f"keys:\n- sha256: {HASH}\n- sha256: {twin}\n"
    for key_id in ("", HASH[:7], OTHER[:8]):
        with pytest.raises(ConfigError, match="no key has this ID"):
            without_key(document, key_id)
    with pytest.raises(ConfigError, match="several keys"):
        without_key(document, HASH[:8])
    assert without_key(document, twin) == f"keys:\n- sha256: {HASH}\n"
    with pytest.raises(ConfigError, match="one per line"):
        without_key(f"keys: [{{sha256: {HASH}}}]\n", HASH)
