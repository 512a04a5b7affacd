"""Rendering of RESULTS.md from the saved results."""

import pytest

import bench.__main__ as harness
from bench import go, plots, report
from bench.briefs import BRIEFS
from bench.figures import Goal, Section, Table, load, save
from bench.parts import peers

FIGURES = {"put": 100.0, "get": 100.0, "get_strong": 100.0, "p50": 1.0, "p99": 2.0}
MEGABYTES = {peers.GRPC: 120.0, peers.REST: 120.0, "etcd": 150.0, "ZooKeeper": 400.0, "NATS": 40.0}
PEERS = {name: [FIGURES, {**FIGURES, "memory": size}] for name, size in MEGABYTES.items()}


def test_committed_page_matches_the_saved_results() -> None:
    saved = {name: load(name) for name in harness.PARTS}
    missing = [name for name, section in saved.items() if section is None]
    page = report.page([section for section in saved.values() if section], missing)
    assert harness.PAGE.read_text() == page


def test_saved_section_renders_after_the_summary_and_without_targets(monkeypatch, tmp_path) -> None:
    section = Section(
        part="watch",
        title="Watch",
        text="How it was done.",
        measured_on="2026-12-01",
        machine=["- a processor"],
        tables=[Table(header=["a | b", "c"], rows=[["x", "1"]])],
        goals=[Goal(what="get", wanted="at least 6 times", result="5.99 times", met=False)],
    )
    save(section, tmp_path)
    assert load("watch", tmp_path) == section
    monkeypatch.setattr(report, "HEADLINES", {"get": report.HIGHER})
    page = report.page([section])
    assert page.index("| [Watch](#watch) | get | 5.99 times |") < page.index("## Watch")
    assert "at least 6 times" not in page
    assert page.count("a processor") == 1
    assert r"| a \| b | c |" in page


def test_results_name_their_etcd_and_older_versions_are_flagged(monkeypatch) -> None:
    def section(title: str, versions: str) -> Section:
        goal = Goal(what="get", wanted="2", result="3 times etcd's", met=True)
        return Section(
            part="", title=title, text="", measured_on=versions, machine=[], tables=[], goals=[goal]
        )

    monkeypatch.setattr(report, "HEADLINES", {"get": report.HIGHER})
    page = report.page([section("Old", "etcd 3.4.23"), section("New", f"{report.PEER}.1")])
    assert "measured against an older etcd: [Old](#old).\n" in page
    assert "| [Old](#old) | get | 3 times etcd 3.4's |" in page
    assert report.outdated([section("Clients", "kvstore 0.1.0 and etcd3gw 2.7.0")]) == []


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
    section = Section(
        part="", title="A", text="", measured_on="kvstore 1.2.3", machine=[], tables=[], goals=goals
    )
    monkeypatch.setattr(report, "HEADLINES", {"get": direction})
    lines = report.summary([section])
    assert "Measured with kvstore 1.2.3." in lines
    assert f"| [A](#a) | get | {result} | {verdict} |" in lines


def test_summary_of_several_releases_names_each_rows_release(monkeypatch) -> None:
    goals = [Goal(what="get", wanted="", result="1 s", met=True)]
    sections = [
        Section(part="", title=title, text="", measured_on=on, machine=[], tables=[], goals=goals)
        for title, on in [("A", "kvstore 0.9.0 and etcd 3.7.4"), ("B", "kvstore 0.12.0")]
    ]
    monkeypatch.setattr(report, "HEADLINES", {"get": report.LOWER})
    lines = report.summary(sections)
    assert "| [A](#a) | get | 1 s |  | 0.9.0 |" in lines
    assert "| [B](#b) | get | 1 s |  | 0.12.0 |" in lines


@pytest.mark.parametrize("part", BRIEFS)
def test_each_result_of_a_row_names_one_saved_goal(part: str) -> None:
    section = load(part)
    assert section is not None
    for start in BRIEFS[part].results:
        assert sum(goal.what.startswith(start) for goal in section.goals) == 1, start


def test_page_shows_every_plot() -> None:
    page = harness.PAGE.read_text()
    assert [path for path in plots.PLOTS_DIR.iterdir() if f"plots/{path.name}" not in page] == []


def test_peer_is_the_pinned_etcd() -> None:
    pinned = f"go.etcd.io/etcd/server/v3 v{report.PEER.removeprefix('etcd ')}."
    assert pinned in (go.ETCD_MODULE / "go.mod").read_text()


def test_each_headline_names_one_goal_of_a_part_with_a_section() -> None:
    saved = [load(name) for name in harness.PARTS if name not in BRIEFS and name != "peers"]
    goals = [goal for section in saved if section for goal in section.goals] + peers.goals(PEERS)
    measurements = [goal.what for goal in goals if goal.what in report.HEADLINES]
    assert sorted(measurements) == sorted(report.HEADLINES)


def test_peers_report_memory_after_the_last_round() -> None:
    assert peers.tables(PEERS)[0].rows[-1] == ["MB per node", "120", "120", "150", "400", "40"]
    assert [(goal.result, goal.met) for goal in peers.goals(PEERS)[-2:]] == [
        ("0.80 times etcd's", True),
        ("3.00 times NATS'", False),
    ]
