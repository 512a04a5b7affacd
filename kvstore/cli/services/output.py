"""Text and JSON output for ``kvstore service list`` and ``watch``."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from kvstore.cli.common.global_options import current_options
from kvstore.cli.common.output import cell, write_line, write_table
from kvstore.client import Instance, Item
from kvstore.client.recipes.registry import SERVICES
from kvstore.types.service_instance import AGENT_STATE

_NAMES: Final = ("service", "instance")


def write_list(items: Sequence[Item], revision: int) -> None:
    """Print the instances of one service."""
    rows = [described(item) for item in items]
    if current_options().write_out == "json":
        write_line(msgspec.json.encode({"revision": revision, "instances": rows}))
        return
    rows = [_without_agent_state(row) for row in rows]
    details = (name for name in Instance.__struct_fields__ if name not in ("name", "address"))
    columns = [
        "instance",
        "address",
        *(name for name in details if any(name in row for row in rows)),
    ]
    write_table(columns, [[row.get(column, "") for column in columns] for row in rows])


def write_services(items: Sequence[Item], revision: int) -> None:
    """Print the number of instances of each service."""
    counts = Counter(described(item)["service"] for item in items)
    if current_options().write_out == "json":
        rows = [{"service": name, "instances": count} for name, count in counts.items()]
        write_line(msgspec.json.encode({"revision": revision, "services": rows}))
        return
    write_table(("service", "instances"), counts.items())


class ChangePrinter:
    """Prints a line for each instance that is added, changed or removed."""

    def __init__(self) -> None:
        self._instances: dict[bytes, Item] = {}

    def replace(self, items: Iterable[Item], revision: int) -> None:
        """Replace the known instances and print the differences."""
        current = {item.key_bytes: item for item in items}
        for key in [key for key in self._instances if key not in current]:
            self.change(key, None, revision)
        for key, item in current.items():
            self.change(key, item, revision)

    def change(self, key: bytes, item: Item | None, revision: int) -> None:
        """Print a change to one instance; None means that it was removed."""
        before = self._instances.pop(key, None)
        if item is not None:
            self._instances[key] = item
        last = item or before
        # A restarted program may register the same value again, which is not a change.
        if last is None or (item and before and item.value == before.value):
            return
        event = "down" if item is None else "changed" if before else "up"
        fields = described(last)
        if current_options().write_out == "json":
            write_line(msgspec.json.encode({"event": event, "revision": revision, **fields}))
        else:
            fields = _without_agent_state(fields)
            name = "/".join(cell(fields.pop(part)) for part in _NAMES)
            columns = [event, name, cell(fields.pop("address"))]
            print(*columns, *(f"{detail}={cell(value)}" for detail, value in fields.items()))
        sys.stdout.flush()


def _without_agent_state(fields: dict[str, Any]) -> dict[str, Any]:
    """Omit the agent's JSON record, which is too long for a line of text."""
    metadata = dict(fields.get("metadata", {}))
    if metadata.pop(AGENT_STATE, None) is None:
        return fields
    others = {name: value for name, value in fields.items() if name != "metadata"}
    return others | {"metadata": metadata} if metadata else others


def described(item: Item) -> dict[str, Any]:
    """Describe an instance as ``/v1/services`` does. An unparsable value becomes the address."""
    key = item.key_bytes.decode(errors="replace")
    service, _, instance = key.removeprefix(SERVICES).partition("/")
    try:
        fields = msgspec.to_builtins(Instance.of(item))
    except (ValueError, RecursionError):
        fields = {"address": item.value.decode(errors="replace")}
    fields.pop("name", None)
    return {"service": service, "instance": instance, **fields}
