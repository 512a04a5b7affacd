"""Rendering of RESULTS.md: a summary, the common method, and a section or a row per part."""

import re
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from bench.briefs import BRIEFS
from bench.figures import Goal, Section, Table

PEER: Final = "etcd 3.7"
"""The version in ``bench/kubernetes/go.mod``."""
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
    "gRPC, TLS and authentication: put 256 B, 1 caller": HIGHER,
    "gRPC, TLS and authentication: put 256 B, 64 callers": HIGHER,
    "gRPC, TLS and authentication: get 256 B, 64 callers": HIGHER,
    "put, p99 at 2,000/s (open loop)": LOWER,
    "watch, 1,000 watchers, 100 puts/s: events/s": HIGHER,
    "CPU while 5,000 clients renew": LOWER,
    "a change reaches 1,000 instances and is confirmed": LOWER,
    "memory per node with no data": LOWER,
    "memory per node with 100,000 versions": LOWER,
    "1,000,000 keys: memory": LOWER,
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
in `bench/results/`. To rerun one part, use `make bench PARTS=rest`; `ARGS=--list` lists them.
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
        missing: Names of parts that have never been measured.
    """
    detailed = [section for section in sections if section.part not in BRIEFS]
    lines = [INTRODUCTION]
    if missing:
        lines += [f"Not measured yet: {', '.join(missing)}.", ""]
    lines += outdated(detailed)
    lines += summary(detailed)
    lines += [METHOD, *machines(sections)]
    for section in detailed:
        lines += chapter(section)
    lines += briefs([section for section in sections if section.part in BRIEFS])
    return "\n".join(lines).rstrip() + "\n"


def outdated(sections: Sequence[Section]) -> list[str]:
    """Name the sections that were measured against another etcd version than the current peer."""
    titles = [_link(section) for section in sections if _peer(section) not in {"", PEER}]
    if not titles:
        return []
    note = f"The benchmark now uses {PEER}, but these sections were measured against an older etcd"
    return [f"{note}: {', '.join(titles)}.", ""]


def _peer(section: Section) -> str:
    """Return the etcd that a section compares with, such as ``etcd 3.7``, or "" if none."""
    version = re.search(r"\betcd \d+\.\d+", section.measured_on)
    return version.group() if version else ""


def _result(section: Section, goal: Goal) -> str:
    """Return a goal's result with the etcd version, since summaries mix several runs."""
    return re.sub(r"\betcd\b", _peer(section) or "etcd", goal.result)


def summary(sections: Sequence[Section]) -> list[str]:
    """Render the headline results, each linked to its section."""
    headlines = [(each, goal) for each in sections for goal in each.goals if goal.what in HEADLINES]
    if not headlines:
        return []
    header = ["benchmark", "measurement", "result", "kvstore is"]
    rows = [
        [_link(each), goal.what, _result(each, goal), _verdict(goal)] for each, goal in headlines
    ]
    releases = [_release(section) for section, _ in headlines]
    if len(set(releases)) == 1:
        note = f"Measured with kvstore {releases[0]}."
    else:
        note = "Each row names the release that was measured, and [Method](#method) its machine."
        header.append("release")
        rows = [[*row, release] for row, release in zip(rows, releases, strict=True)]
    return ["## Summary", "", note, "", *_text_table(header, rows), ""]


def _release(section: Section) -> str:
    """Return the version of kvstore that a section measured."""
    version = re.search(r"kvstore (\S*\d)", section.measured_on)
    return version[1] if version else "unknown"


def _verdict(goal: Goal) -> str:
    """Say whether a ratio is a win or a loss. Other results get no verdict."""
    ratio = re.match(r"([\d.]+) times", goal.result)
    if ratio is None:
        return ""
    lead = (float(ratio[1]) - 1) * HEADLINES[goal.what]
    if abs(lead) < EQUAL_MARGIN:
        return "about equal"
    return "better" if lead > 0 else "**worse**"


def machines(sections: Sequence[Section]) -> list[str]:
    """Describe each machine once, with the parts that were measured on it."""
    parts = defaultdict(list)
    for section in sections:
        machine = "; ".join(line.removeprefix("- ") for line in section.machine)
        parts[machine].append(f"`{section.part}`")
    rows = [[machine, ", ".join(names)] for machine, names in parts.items()]
    return [*_text_table(["machine", "parts"], rows), ""]


def briefs(sections: Sequence[Section]) -> list[str]:
    """Render one dated row per part, with its method and its main results."""
    rows = []
    for section in sections:
        brief = BRIEFS[section.part]
        results = [
            f"{label}: {goal.result}"
            for start, label in brief.results.items()
            for goal in section.goals
            if goal.what.startswith(start)
        ]
        measured_on = section.measured_on.partition(" and ")[0]
        if peer := _peer(section):
            measured_on += f", {peer}"
        rows.append([f"`{section.part}`", measured_on, brief.method, "; ".join(results)])
    if not rows:
        return []
    note = (
        "These parts are not rerun for each release. Their files in `bench/results/` have the full "
        "method and all tables."
    )
    table = _text_table(["part", "measured", "method", "main results"], rows)
    return ["## Other benchmarks", "", note, "", *table, ""]


def targets(sections: Sequence[Section]) -> list[str]:
    """Render the performance targets and whether each is met, for the output of a run."""
    rows = [
        [goal.what, goal.wanted, _result(section, goal), "yes" if goal.met else "**no**"]
        for section in sections
        for goal in section.goals
    ]
    if not rows:
        return []
    table = Table(header=["measurement", "target", "result", "met"], rows=rows)
    return ["## Performance targets", "", *markdown(table), ""]


def chapter(section: Section) -> list[str]:
    """Render one part's text, tables and plots."""
    lines = [f"## {section.title}", "", f"{section.measured_on}.", ""]
    lines += [section.text.strip(), ""]
    for table in section.tables:
        if table.caption:
            lines += [table.caption, ""]
        lines += [*markdown(table), ""]
    for figure in section.figures:
        lines += [f"![{figure.title}](plots/{figure.name}.svg)", ""]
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
