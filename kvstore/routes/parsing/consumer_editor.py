"""Helpers that create consumer documents, and list, add and remove their API keys.

To create a consumer with a key::

    key = new_key(secrets.token_bytes(RANDOM_BYTES))
    document = with_key(new_consumer(["builders"]), hash_of_key(key), now, note="the build server")

A key's ID is the start of its hash, and the day on which it was added is a comment. Neither is a
field, because gateways reject the fields that they do not know.
"""

import json
import re
from collections.abc import Iterable
from datetime import datetime
from typing import Any, Final

import msgspec

from kvstore.documents.yaml_output import yaml_text
from kvstore.errors import ConfigError
from kvstore.routes.callers.consumer import ConsumerDocument, read_consumer
from kvstore.routes.sections import reading
from kvstore.util.yaml_reader import Mapping, Node, Scalar, Sequence, read_yaml

ID_DIGITS: Final = 8

_ADDED: Final = re.compile(r"""([0-9a-fA-F]{64})["']? +# added (\d{4}-\d\d-\d\d)\b""")
_ONE_PER_LINE: Final = "list the existing keys one per line, each after '- '"


class ListedKey(msgspec.Struct, frozen=True):
    """An API key, without its hash. ``added`` and ``expires`` are dates, or empty."""

    id: str
    note: str
    added: str
    expires: str
    expired: bool


def new_consumer(groups: Iterable[str] = (), password_hash: str = "") -> str:
    """Return a new consumer document."""
    fields = {"groups": list(groups)} | ({"password": password_hash} if password_hash else {})
    return yaml_text(fields)


def added_days(document: str) -> dict[bytes, str]:
    """Return the day on which ``with_key`` added each key, by its digest."""
    return {bytes.fromhex(key_hash): day for key_hash, day in _ADDED.findall(document)}


def list_keys(document: str, now: datetime) -> list[ListedKey]:
    """Return a document's keys in its order.

    Raises:
        ConfigError: The document is invalid.
    """
    keys = _parsed(document).keys
    added = added_days(document)
    with reading("x", document.encode(), "the document") as fields:
        return [
            ListedKey(
                id=key.digest.hex()[:ID_DIGITS],
                note=entry.text("note"),
                added=added.get(key.digest, ""),
                expires=entry.text("expires"),
                expired=key.expires_at <= now.timestamp(),
            )
            for key, entry in zip(keys, fields.sections("keys"), strict=True)
        ]


def with_key(document: str, key_hash: str, now: datetime, note: str = "", expires: str = "") -> str:
    """Return the document with one more key, preserving everything else, including comments.

    Raises:
        ConfigError: The document or the new key is invalid, the key has already expired, or
            ``keys`` is not a block list.
    """
    before = _parsed(document).keys
    entry = {"sha256": key_hash, "note": note, "expires": expires}
    entry = {name: value for name, value in entry.items() if value}
    [key] = _parsed(yaml_text({"keys": [entry]}), "the new key").keys
    if key.expires_at <= now.timestamp():
        raise ConfigError(
            f"the expiry {expires} is in the past; choose a later one (a key expires at the start "
            "of its day in UTC)"
        )
    if _is_json(document):
        changed = _with_json_keys(document, [entry, *_json_keys(document)])
    else:
        changed = _add_to_yaml(document, entry, now.date().isoformat())
    if _parsed(changed, "the document with the new key").keys != (key, *before):
        raise ConfigError(f"cannot add a key; {_ONE_PER_LINE}")
    return changed


def without_key(document: str, key_id: str) -> str:
    """Return the document without a key, preserving everything else.

    Args:
        document: A consumer document.
        key_id: The key's ID, or more digits of its hash.

    Raises:
        ConfigError: The document is invalid, the ID does not select one key, or ``keys`` is not a
            block list.
    """
    before = _parsed(document)
    matches = {key.digest for key in before.keys if key.digest.hex().startswith(key_id.lower())}
    if len(key_id) < ID_DIGITS or not matches:
        # Do not quote the ID: it may be the key itself.
        ids = ", ".join(key.digest.hex()[:ID_DIGITS] for key in before.keys) or "none"
        raise ConfigError(f"no key has this ID; the consumer has {ids}")
    if len(matches) > 1:
        raise ConfigError("several keys have this ID; give more digits of the key's sha256 field")
    positions = [at for at, key in enumerate(before.keys) if key.digest in matches]
    if _is_json(document):
        kept_entries = [it for at, it in enumerate(_json_keys(document)) if at not in positions]
        changed = _with_json_keys(document, kept_entries)
    else:
        changed = _remove_from_yaml(document, positions)
    kept = tuple(key for key in before.keys if key.digest not in matches)
    if _parsed(changed, "the document without the key") != msgspec.structs.replace(
        before, keys=kept
    ):
        raise ConfigError(f"cannot remove the key; {_ONE_PER_LINE}")
    return changed


def _parsed(document: str, source: str = "the document") -> ConsumerDocument:
    return read_consumer("x", document.encode(), source)


def _is_json(document: str) -> bool:
    return document.lstrip().startswith("{")


def _json_keys(document: str) -> list[Any]:
    try:
        keys = json.loads(document).get("keys") or []
    except ValueError as error:
        raise ConfigError(
            "cannot edit the keys; the document must be JSON or block YAML"
        ) from error
    return keys if isinstance(keys, list) else [keys]


def _with_json_keys(document: str, keys: list[Any]) -> str:
    return json.dumps(json.loads(document) | {"keys": keys}, indent=2, ensure_ascii=False) + "\n"


def _keys_field(document: str) -> tuple[Scalar, Node] | None:
    [root] = read_yaml(document, alias_bytes_max=0)
    assert isinstance(root, Mapping), "a valid document is a mapping"
    return next((entry for entry in root.entries if entry[0].text == "keys"), None)


def _dash_before(lines: list[str], item: Node) -> str:
    """Return the text in front of an item of a block list, such as ``  - ``."""
    start = lines[item.line - 1][: item.column - 1]
    if start.strip() != "-":
        raise ConfigError(f"cannot edit the keys; {_ONE_PER_LINE}")
    return start


def _add_to_yaml(document: str, entry: dict[str, str], day: str) -> str:
    lines = document.splitlines()
    name, keys = _keys_field(document) or (None, None)
    if name is None or keys is None:
        lines.append("keys:")
        at, first = len(lines), "  - "
    elif isinstance(keys, Sequence) and keys.items:
        at, first = keys.items[0].line - 1, _dash_before(lines, keys.items[0])
    elif isinstance(keys, Sequence) or keys.is_null:
        # Remove the ``[]`` or ``null`` of an emptied list, but not a comment after it.
        if isinstance(keys, Sequence) or (isinstance(keys, Scalar) and keys.text):
            line, column = lines[keys.line - 1], keys.column - 1
            _, mark, comment = line[column:].partition(" #")
            lines[keys.line - 1] = line[:column].rstrip() + mark + comment
        at, first = name.line, " " * (name.column + 1) + "- "
    else:
        raise ConfigError(f"cannot add a key; {_ONE_PER_LINE}")
    head, *rest = yaml_text(entry).splitlines()
    lines[at:at] = [f"{first}{head}  # added {day}", *[" " * len(first) + line for line in rest]]
    return "\n".join(lines) + "\n"


def _remove_from_yaml(document: str, positions: list[int]) -> str:
    lines = document.splitlines()
    _, keys = _keys_field(document) or (None, None)
    if not isinstance(keys, Sequence):
        raise ConfigError(f"cannot remove the key; {_ONE_PER_LINE}")
    for item in (keys.items[at] for at in reversed(positions)):
        indentation = " " * (_dash_before(lines, item).index("-") + 1)
        end = item.line
        # An item ends with its last line that is indented further than its dash.
        for number, line in enumerate(lines[item.line :], start=item.line + 1):
            if line.startswith(indentation) and line.strip():
                end = number
            elif line.strip() and not line.lstrip().startswith("#"):
                break
        del lines[item.line - 1 : end]
    return "\n".join(lines) + "\n"
