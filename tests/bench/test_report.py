"""Rendering of RESULTS.md from the saved results."""

import msgspec
import pytest

import bench.__main__ as harness
from bench import report
from bench.figures import Goal, Section, Table, load, save
from bench.parts import peers

FIGURES = {"put": 100.0, "get": 100.0, "get_strong": 100.0, "p50": 1.0, "p99": 2.0}
MEGABYTES = {peers.GRPC: 120.0, peers.REST: 120.0, "etcd": 150.0, "ZooKeeper": 400.0, "NATS": 40.0}
PEERS = {name: [FIGURES, {**FIGURES, "memory": size}] for name, size in MEGABYTES.items()}
SECTION = Section(
    part="watch",
    title="Watch",
    text="How it was done.",
    release="1.2.3",
    date="2026-12-01",
    machine="a processor",
    peers=["etcd 3.7.5"],
    tables=[Table(header=["a | b", "c"], rows=[["x", "1"]])],
    goals=[Goal(what="get", wanted="at least 6 times", result="5.99 times", met=False)],
)


def test_page_states_its_conditions_once_and_has_no_targets(monkeypatch) -> None:
    monkeypatch.setattr(report, "HEADLINES", {"get": report.HIGHER})
    page = report.page([SECTION, msgspec.structs.replace(SECTION, title="Other")])
    assert "for kvstore 1.2.3, measured on 2026-12-01 on a processor.\n" in page
    assert page.index("| [Watch](#watch) | get | 5.99 times |") < page.index("## Watch")
    assert "## Watch\n\nCompared with etcd 3.7.5.\n" in page
    assert "at least 6 times" not in page
    assert r"| a \| b | c |" in page


@pytest.mark.parametrize(
    ("field", "is_kept"), [("release", False), ("machine", False), ("date", True)]
)
def test_saving_deletes_the_results_of_other_releases_and_machines(
    field: str, is_kept: bool, tmp_path
) -> None:
    save(SECTION, tmp_path)
    later = msgspec.structs.replace(SECTION, part="rest", **{field: "another"})
    save(later, tmp_path)
    assert load("rest", tmp_path) == later
    assert load("watch", tmp_path) == (SECTION if is_kept else None)


def test_committed_page_matches_the_saved_results() -> None:
    saved = {name: load(name) for name in harness.PARTS}
    missing = [name for name, section in saved.items() if section is None]
    page = report.page([section for section in saved.values() if section], missing)
    assert harness.PAGE.read_text() == page


@pytest.mark.parametrize(
    ("result", "direction", "verdict"),
    [
        ("2.00 times etcd's rate", report.HIGHER, "better"),
        ("0.69 times nginx's rate", report.HIGHER, "**worse**"),
        ("2.00 times NATS'", report.LOWER, "**worse**"),
        ("0.50 times etcd's", report.LOWER, "better"),
        ("0.97 times etcd's", report.LOWER, "about equal"),
        ("0.74 s", report.LOWER, ""),
    ],
)
def test_summary_names_wins_and_losses(result: str, direction: int, verdict: str, monkeypatch):
    goals = [Goal(what="get", wanted="", result=result, met=True)]
    section = msgspec.structs.replace(SECTION, title="A", goals=goals)
    monkeypatch.setattr(report, "HEADLINES", {"get": direction})
    lines = report.summary([section])
    assert f"| [A](#a) | get | {result} | {verdict} |" in lines


def test_each_headline_names_one_goal() -> None:
    saved = [load(name) for name in harness.PARTS if name != "peers"]
    goals = [goal for section in saved if section for goal in section.goals] + peers.goals(PEERS)
    measurements = [goal.what for goal in goals if goal.what in report.HEADLINES]
    assert sorted(measurements) == sorted(report.HEADLINES)


def test_peers_report_memory_after_the_last_round() -> None:
    assert peers.tables(PEERS)[0].rows[-1] == ["MB per node", "120", "120", "150", "400", "40"]
    assert [(goal.result, goal.met) for goal in peers.goals(PEERS)[-2:]] == [
        ("0.80 times etcd's", True),
        ("3.00 times NATS'", False),
    ]
