"""Text and JSON output for ``kvstore service list`` and ``watch``."""

import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from kvstore.cli.common.global_options import current_options
from kvstore.cli.common.output import cell, write_line, write_table
from kvstore.cli.services.health import Verdict, report_health, write_service_table
from kvstore.client import Instance, Item, KvError
from kvstore.types.prefixes import SERVICES_TEXT
from kvstore.types.service_health import (
    DRAINING,
    KEPT,
    PASSING,
    READY,
    UNCHECKED,
    passing_statuses,
    registered_status,
)
from kvstore.types.service_instance import AGENT_STATE

_NAMES: Final = ("service", "instance")


def write_list(
    items: Sequence[Item],
    statuses: Mapping[bytes, str],
    revision: int,
    health: list[Verdict] | None,
) -> None:
    """Print the instances of one service."""
    rows = [described(item, statuses[item.key_bytes]) for item in items]
    if current_options().write_out == "json":
        write_line(msgspec.json.encode({"revision": revision, "instances": rows, "health": health}))
        return
    rows = [_without_agent_state(row) for row in rows]
    details = (name for name in Instance.__struct_fields__ if name not in ("name", "address"))
    columns = [
        "instance",
        "address",
        *(name for name in details if any(name in row for row in rows)),
    ]
    write_table(columns, [[row.get(column, "") for column in columns] for row in rows])
    report_health(health)


def write_services(items: Sequence[Item], revision: int, health: list[Verdict] | None) -> None:
    """Print the number of instances of each service, and its health."""
    counts = Counter(described(item, PASSING)["service"] for item in items)
    rows = [{"service": name, "instances": count} for name, count in counts.items()]
    if current_options().write_out == "json":
        write_line(msgspec.json.encode({"revision": revision, "services": rows, "health": health}))
        return
    write_service_table(("service", "instances"), rows, health)


class ChangePrinter:
    """Prints a line for each instance that is added, changed or removed. It is thread-safe.

    Args:
        look_up: Returns the statuses by key.
        passing: Whether an instance is up only while it may receive traffic.
        kept: The kept instances by key, which ``look_up`` updates.
    """

    def __init__(
        self,
        look_up: Callable[[], Mapping[bytes, str]],
        *,
        passing: bool,
        kept: Mapping[bytes, Item] = frozendict(),
    ) -> None:
        self._kept = kept
        self._look_up = look_up
        self._passing = passing
        self._lock = threading.Lock()
        self._instances: dict[bytes, Item] = {}
        self._statuses: Mapping[bytes, str] = {}
        self._printed: dict[bytes, tuple[Item, str]] = {}
        self._revision = 0

    def replace(self, items: Iterable[Item], revision: int) -> None:
        """Replace the known instances and print the differences."""
        current = {item.key_bytes: item for item in items}
        gone = [key for key in self._instances if key not in current]
        self.change({**dict.fromkeys(gone), **current}, revision)

    def change(self, changes: Mapping[bytes, Item | None], revision: int = 0) -> None:
        """Print changes, in which None is a removal. Without any, print new statuses."""
        with self._lock:
            self._revision = revision or self._revision
            for key, item in changes.items():
                if item is None:
                    self._instances.pop(key, None)
                else:
                    self._instances[key] = item
            is_checked = any(
                item and registered_status(key, item.value) == UNCHECKED
                for key, item in (changes or self._instances).items()
            )
            # Instances may be kept once a service has no usable one.
            is_usable = self._passing and not READY.isdisjoint(map(self._status, self._instances))
            if is_checked or self._kept or (self._passing and not is_usable):
                # The watch reports an outage, and the next poll catches up.
                with suppress(KvError):
                    self._statuses = self._look_up()
            keys = list(changes)
            if is_checked or self._passing:
                keys += [*self._instances, *self._kept, *self._printed]
            statuses = {key: self._status(key) for key in keys}
            wanted = passing_statuses(statuses.values())
            for key, status in statuses.items():
                self._print(key, status if status in wanted or not self._passing else "")

    def _status(self, key: bytes) -> str:
        item = self._instances.get(key)
        if item is None:
            return KEPT if key in self._kept else ""
        status = registered_status(key, item.value)
        return self._statuses.get(key, status) if status == UNCHECKED else status

    def _print(self, key: bytes, status: str) -> None:
        before = self._printed.pop(key, None)
        if status:
            self._printed[key] = self._instances.get(key) or self._kept[key], status
        last = self._printed.get(key, before)
        # A restarted program may register the same value again, which is not a change.
        if last is None or (before and (before[0].value, before[1]) == (last[0].value, status)):
            return
        event = "down" if not status else "changed" if before else "up"
        fields = described(last[0], self._status(key) or last[1])
        if current_options().write_out == "json":
            write_line(msgspec.json.encode({"event": event, "revision": self._revision, **fields}))
        else:
            fields = _without_agent_state(fields)
            if fields["status"] in (PASSING, DRAINING):
                del fields["status"]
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


def described(item: Item, status: str) -> dict[str, Any]:
    """Describe an instance as ``/v1/services`` does. An unparsable value becomes the address."""
    key = item.key_bytes.decode(errors="replace")
    service, _, instance = key.removeprefix(SERVICES_TEXT).partition("/")
    fields = msgspec.to_builtins(Instance.of(item, PASSING))
    fields.pop("name", None)
    return {"service": service, "instance": instance, **fields, "status": status}
