"""Readers for the JSON that ``consul kv export`` and ``etcdctl get -w json`` print."""

import base64
from collections.abc import Callable
from contextlib import suppress

from kvstore.documents.parsing.nested import Entry, FormatError, Node, Scalar, Table
from kvstore.documents.type_markers import is_marker
from kvstore.types.prefixes import SERVICES
from kvstore.util.quoting import escape_bytes, some_of


def read_export(root: Node, warn: Callable[[str], None]) -> Table | None:
    """Return the full keys and values of an export, or None if the document is not one.

    Raises:
        FormatError: The export is invalid or incomplete.
    """
    if isinstance(root, list):
        return _consul(root, warn)
    if isinstance(root, Table):
        header = root.get(b"header")
        names = {entry.name for entry in root.entries}
        is_response = isinstance(header, Table) and header.get(b"revision") is not None
        if is_response and names <= {b"header", b"kvs", b"more", b"count"}:
            return _etcd(root, warn)
    return None


def _consul(records: list[Node], warn: Callable[[str], None]) -> Table:
    entries = []
    folders = []
    flagged = []
    instances = []
    for number, record in enumerate(records, start=1):
        fields = _fields(record)
        if b"key" not in fields or b"value" not in fields:
            raise FormatError(
                "expected a mapping, or the list that 'consul kv export' prints, but item "
                f"{number} has no key or no value"
            )
        key = fields[b"key"]
        value = _base64(fields[b"value"], f"the value of {escape_bytes(key)}")
        if key.endswith(b"/") and not value and not is_marker(key):
            folders.append(escape_bytes(key))
            continue
        if key.startswith(SERVICES):
            instances.append(escape_bytes(key))
            continue
        entries.append(Entry(key, Scalar(value)))
        if fields.get(b"flags", b"0") != b"0":
            flagged.append(escape_bytes(key))
    if folders:
        warn(f"skipped Consul's folder placeholders: {some_of(folders)}")
    if instances:
        warn(f"skipped {some_of(instances)}: services/ holds service instances; rename these keys")
    if flagged:
        warn(f"Consul's flags are not stored: {some_of(flagged)}")
    return Table(entries)


def _etcd(root: Table, warn: Callable[[str], None]) -> Table:
    records = root.get(b"kvs") or []
    if not isinstance(records, list):
        raise FormatError("kvs must be a list, as 'etcdctl get -w json' prints it")
    pairs = [_fields(record) for record in records]
    summary = _fields(root)
    if summary.get(b"more") == b"true" or (not pairs and summary.get(b"count", b"0") != b"0"):
        raise FormatError("the export is incomplete: repeat it without --limit or --count-only")
    if pairs and not any(b"value" in fields for fields in pairs):
        raise FormatError("the export has no values: repeat it without --keys-only")
    entries = []
    leased = []
    for number, fields in enumerate(pairs, start=1):
        key = _base64(fields.get(b"key", b""), f"the key of item {number}")
        if not key:
            raise FormatError(f"item {number} of kvs has no key")
        value = _base64(fields.get(b"value", b""), f"the value of {escape_bytes(key)}")
        entries.append(Entry(key, Scalar(value)))
        if fields.get(b"lease", b"0") != b"0":
            leased.append(escape_bytes(key))
    if leased:
        warn(f"leases are not copied, so these keys will not expire: {some_of(leased)}")
    return Table(entries)


def _fields(record: Node) -> dict[bytes, bytes]:
    """Return a record's scalars. Consul's HTTP API capitalizes names, and has null for empty."""
    if not isinstance(record, Table):
        return {}
    return {
        name.lower(): b"" if value.literal == "null" else value.text
        for name, value, *_ in record.entries
        if isinstance(value, Scalar)
    }


def _base64(text: bytes, subject: str) -> bytes:
    with suppress(ValueError):
        return base64.b64decode(text, validate=True)
    raise FormatError(f"{subject} is not base64, which exports of Consul and etcdctl use")
