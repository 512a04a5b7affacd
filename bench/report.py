"""Rendering of RESULTS.md: a summary, the common method, and a section per part."""

import re
from collections.abc import Iterable, Sequence
from typing import Final

from bench.figures import Goal, Section, Table

HIGHER: Final = 1
LOWER: Final = -1
HEADLINES: Final = {
    "REST with TLS and a token: `GET /v1/kv/KEY`": HIGHER,
    "REST with TLS and a token: `PUT /v1/kv/KEY`": HIGHER,
    "REST with TLS and a token: `GET /v1/config`, 50 keys": HIGHER,
    "REST with TLS and a token: `GET /v1/services/web`, 20 instances": HIGHER,
    "gRPC puts, beside NATS": HIGHER,
    "REST puts, beside NATS": HIGHER,
    "gRPC gets, beside NATS' possibly stale ones": HIGHER,
    "one writer's latency, beside ZooKeeper": LOWER,
    "memory per node after the load, beside NATS": LOWER,
    "CPU time of a small gRPC call, worst case": LOWER,
    "Kubernetes' load, worst case": HIGHER,
    "CPU time of a command, worst case": LOWER,
    "memory per node with no data": LOWER,
    "memory per node with 100,000 versions": LOWER,
    "leader SIGKILL to next write": LOWER,
    "requests through the gateway, 1 service": HIGHER,
    "requests through the gateway, with TLS": HIGHER,
    "gateway CPU per request, users over HTTP/1.1": LOWER,
    "gateway CPU per request, users over HTTP/2": LOWER,
}
"""The measurements in the summary, by ``Goal.what``, and which direction is better."""
EQUAL_MARGIN: Final = 0.05
INTRODUCTION: Final = """\
# Benchmark results

`make bench` compares kvstore with etcd and other systems, and generates this page from the files
in `bench/results/`. It takes about 40 minutes. To rerun one part, use `make bench PARTS=rest`;
`ARGS=--list` lists them. A run replaces all results of other releases and machines.
"""
METHOD: Final = """\
## Method

All nodes and load generators share one machine, so the numbers compare systems; they do not predict
performance on larger machines. A kvstore node uses one core, while the other stores use all.

Unless stated otherwise, each system has three nodes and syncs every write on a majority, and
the reads of kvstore and etcd are linearizable. The systems stay running and are loaded in
alternating order, once per round. A value is the median over the rounds. Each ratio compares
measurements from the same run, and a ratio of request rates is the median of the per-round ratios.
Memory is the resident set size.
"""


def page(sections: Sequence[Section], missing: Sequence[str] = ()) -> str:
    """Render RESULTS.md.

    Args:
        sections: The results, in page order.
        missing: Names of parts that have no results.
    """
    lines = [INTRODUCTION, conditions(sections), ""]
    if missing:
        lines += [f"Not measured: {', '.join(missing)}.", ""]
    lines += [*summary(sections), METHOD]
    for section in sections:
        lines += chapter(section)
    return "\n".join(lines).rstrip() + "\n"


def conditions(sections: Sequence[Section]) -> str:
    """Say which release was measured, when, and on which machine."""
    release = _distinct(each.release for each in sections)
    date = _distinct(each.date for each in sections)
    machine = _distinct(each.machine for each in sections)
    return f"These results are for kvstore {release}, measured on {date} on {machine}."


def _distinct(values: Iterable[str]) -> str:
    return " and ".join(sorted(set(values)))


def summary(sections: Sequence[Section]) -> list[str]:
    """Render the headline results, each linked to its section."""
    headlines = [(each, goal) for each in sections for goal in each.goals if goal.what in HEADLINES]
    if not headlines:
        return []
    header = ["benchmark", "measurement", "result", "kvstore is"]
    rows = [[_link(each), goal.what, goal.result, _verdict(goal)] for each, goal in headlines]
    return ["## Summary", "", *_text_table(header, rows), ""]


def _verdict(goal: Goal) -> str:
    """Say whether a ratio is a win or a loss. Other results get no verdict."""
    ratio = re.match(r"([\d.]+) times", goal.result)
    if ratio is None:
        return ""
    lead = (float(ratio[1]) - 1) * HEADLINES[goal.what]
    if abs(lead) < EQUAL_MARGIN:
        return "about equal"
    return "better" if lead > 0 else "**worse**"


def targets(sections: Sequence[Section]) -> list[str]:
    """Render the performance targets and whether each is met, for the output of a run."""
    rows = [
        [goal.what, goal.wanted, goal.result, "yes" if goal.met else "**no**"]
        for section in sections
        for goal in section.goals
    ]
    if not rows:
        return []
    table = Table(header=["measurement", "target", "result", "met"], rows=rows)
    return ["## Performance targets", "", *markdown(table), ""]


def chapter(section: Section) -> list[str]:
    """Render one part's text and tables."""
    lines = [f"## {section.title}", ""]
    if section.peers:
        lines += [f"Compared with {', '.join(section.peers)}.", ""]
    lines += [section.text.strip(), ""]
    for table in section.tables:
        if table.caption:
            lines += [table.caption, ""]
        lines += [*markdown(table), ""]
    return lines


def markdown(table: Table) -> list[str]:
    """Render a table with the first column left-aligned and the others right-aligned."""
    columns = len(table.header)
    return [
        _row(table.header),
        "|---|" + "---:|" * (columns - 1),
        *(_row(row) for row in table.rows),
    ]


def _text_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    return [_row(header), "|---" * len(header) + "|", *map(_row, rows)]


def _link(section: Section) -> str:
    return f"[{section.title}](#{section.title.lower().replace(' ', '-')})"


def _row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"
