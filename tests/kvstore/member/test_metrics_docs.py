"""The tables in the metrics reference match the definitions in the code.

To regenerate them after a change, run::

    python -m tests.kvstore.member.test_metrics_docs
"""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from kvstore.member.metrics import (
    alarms,
    audit,
    certificates,
    consensus,
    cycles,
    disk,
    health,
    issuers,
    logins,
    overload,
    peers,
    process,
    readers,
    rollouts,
    services,
    snapshots,
    storage,
    traces,
    watches,
)
from kvstore.member.metrics.definition import Metric
from kvstore.member.server import client_metrics

PAGE = Path(__file__).parents[3] / "docs" / "reference" / "metrics.md"
SECTIONS: dict[str, Iterable[Metric[Any]]] = {
    "Leader, members and consensus": consensus.METRICS,
    "Storage": storage.METRICS,
    "Disk": disk.METRICS,
    "Alarms and checks": (*alarms.METRICS, *client_metrics.HEALTH),
    "Health report": health.METRICS,
    "REST requests": client_metrics.REST,
    "Calls": (*client_metrics.CALLS, *audit.METRICS, *traces.METRICS),
    "Watches, leases and users": (*watches.METRICS, *logins.METRICS),
    "Client connections": client_metrics.CONNECTIONS,
    "Overload": overload.METRICS,
    "Fair scheduling": client_metrics.QUEUES,
    "Certificates": certificates.METRICS,
    "Trusted issuers": issuers.METRICS,
    "Rollouts": (*rollouts.METRICS, *readers.METRICS),
    "Services": services.METRICS,
    "Peer connections": peers.METRICS,
    "Snapshots and backups": snapshots.METRICS,
    "Process": (*process.METRICS, *cycles.METRICS),
}


def regenerate(page: str) -> str:
    """Return the page with each section's table regenerated."""
    for heading, metrics in SECTIONS.items():
        before, title, section = page.partition(f"\n## {heading}\n")
        table = re.search(r"\| Metric .*\n\|---.*\n((?:\|.*\n)*)", section)
        assert title, f"docs/reference/metrics.md has no section {heading!r}"
        assert table, f"docs/reference/metrics.md has no table in section {heading!r}"
        rows = [f"| `{it.name}` | {it.text} | {it.alert} |\n" for it in metrics]
        start, end = table.span(1)
        section = section[:start] + "".join(rows).replace("|  |", "| |") + section[end:]
        page = before + title + section
    return page


def test_page_matches_the_definitions() -> None:
    page = PAGE.read_text()
    assert regenerate(page) == page, "run `python -m tests.kvstore.member.test_metrics_docs`"


if __name__ == "__main__":
    PAGE.write_text(regenerate(PAGE.read_text()))
