"""Helpers that create consumer documents and add API keys to them.

To create a consumer with a key::

    key = new_key(secrets.token_bytes(RANDOM_BYTES))
    document = with_key(new_consumer(["builders"]), hash_of_key(key), note="the build server")
"""

import json
from collections.abc import Iterable

from kvstore.documents.yaml_output import yaml_text
from kvstore.errors import ConfigError
from kvstore.routes.callers.consumer import read_consumer
from kvstore.util.yaml_reader import Mapping, Sequence, read_yaml


def new_consumer(groups: Iterable[str] = (), password_hash: str = "") -> str:
    """Return a new consumer document."""
    fields = {"groups": list(groups)} | ({"password": password_hash} if password_hash else {})
    return yaml_text(fields)


def with_key(document: str, key_hash: str, note: str = "", expires: str = "") -> str:
    """Return the document with one more key, preserving everything else, including comments.

    Raises:
        ConfigError: The document or the new key is invalid, or ``keys`` is not a block list.
    """
    before = read_consumer("x", document.encode(), "the document").keys
    entry = {"sha256": key_hash, "note": note, "expires": expires}
    entry = {name: value for name, value in entry.items() if value}
    if document.lstrip().startswith("{"):
        changed = _add_to_json(document, entry)
    else:
        changed = _add_to_yaml(document, entry)
    after = read_consumer("x", changed.encode(), "the document with the new key").keys
    if {key.digest for key in after} != {key.digest for key in before} | {bytes.fromhex(key_hash)}:
        raise ConfigError("cannot add a key; list the existing keys one per line, each after '- '")
    return changed


def _add_to_json(document: str, entry: dict[str, str]) -> str:
    try:
        fields = json.loads(document)
    except ValueError as error:
        raise ConfigError("cannot add a key; the document must be JSON or block YAML") from error
    keys = fields.get("keys") or []
    fields["keys"] = [entry, *(keys if isinstance(keys, list) else [keys])]
    return json.dumps(fields, indent=2, ensure_ascii=False) + "\n"


def _add_to_yaml(document: str, entry: dict[str, str]) -> str:
    [root] = read_yaml(document, alias_bytes_max=0)
    assert isinstance(root, Mapping), "a valid document is a mapping"
    keys = next((value for name, value in root.entries if name.text == "keys"), None)
    lines = document.splitlines()
    if keys is None:
        lines.append("keys:")
        at, first = len(lines), "  - "
    elif isinstance(keys, Sequence) and keys.items:
        at = keys.items[0].line - 1
        first = lines[at][: keys.items[0].column - 1]
    else:
        raise ConfigError("cannot add a key; list the existing keys one per line, each after '- '")
    new = yaml_text(entry).splitlines()
    lines[at:at] = [first + new[0], *[" " * len(first) + line for line in new[1:]]]
    return "\n".join(lines) + "\n"
