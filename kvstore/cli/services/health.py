"""The members' verdicts on services, as ``service list`` and ``gateway status`` show them."""

import sys
from collections.abc import Sequence
from typing import Any

import msgspec

from kvstore.cli.common.escaping import escape_text, write_lines
from kvstore.cli.common.output import write_table
from kvstore.client import Client, KvError
from kvstore.client.lowlevel import is_unknown_call
from kvstore.types import ServiceHealthRequest, calls
from kvstore.types.service_health import HEALTHY


class Verdict(msgspec.Struct, frozen=True):
    """A service's health in JSON output, where the RPC's own record would be an array."""

    service: str
    health: str
    reason: str


def read_health(client: Client, prefix: bytes) -> list[Verdict] | None:
    """Return the verdicts under a prefix, or None if unknown, as with etcd."""
    try:
        response = client.call(calls.SERVICE_HEALTH, ServiceHealthRequest(prefix))
    except KvError as error:
        if not is_unknown_call(error):
            _report(f"warning: cannot check the health of services: {error.message}")
        return None
    if response.more:
        _report("warning: there are too many instances or routes to check them all")
    return [Verdict(each.service, each.health, each.reason) for each in response.services]


def write_service_table(
    columns: Sequence[str], rows: Sequence[dict[str, Any]], verdicts: Sequence[Verdict] | None
) -> None:
    """Print one row per service. Scripts parse the columns, so only a terminal gets more."""
    by_name = {row["service"]: row for row in rows}
    has_columns = bool(verdicts) and sys.stdout.isatty()
    if has_columns:
        columns = [*columns, "health", "reason"]
        for each in verdicts or ():
            row = by_name.get(each.service, {"service": each.service})
            by_name[each.service] = row | {"health": each.health, "reason": each.reason}
    write_table(columns, [[row.get(name, "") for name in columns] for row in by_name.values()])
    if not has_columns:
        report_health(verdicts)


def report_health(verdicts: Sequence[Verdict] | None) -> None:
    """Name the services that are not healthy on standard error."""
    for each in verdicts or ():
        if each.health != HEALTHY:
            _report(f"service {each.service} is {each.health}: {each.reason}")


def _report(line: str) -> None:
    sys.stdout.flush()
    write_lines(escape_text(line), stream=sys.stderr)
