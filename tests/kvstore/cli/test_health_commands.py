"""The output of ``doctor`` and ``top`` for given health reports."""

import io
import json
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from kvstore import types as t
from kvstore.cli.admin import top, usage
from kvstore.cli.admin.usage import combine, tables
from kvstore.errors import ErrorKind
from kvstore.health.models import ClusterHealth, EndpointStatus, MemberHealth, Problem
from kvstore.tools.doctor import diagnose
from kvstore.tools.doctor.probe import EndpointHealth
from kvstore.types import SpaceUsage, TopResponse
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION

NASTY = "<img src=x>\x1b[2J\n[red]"


def member(number, **more):
    found: dict[str, Any] = {
        "name": f"n{number}",
        "role": "follower",
        "reachable": True,
        "version": KVSTORE_VERSION,
    }
    return MemberHealth(id=f"{number:x}", **(found | more))


def health(*members, **more):
    fields: dict[str, Any] = {"reporter_id": "1", "leader": "1", "members": members, **more}
    return ClusterHealth(**fields)


HEALTHY = health(member(1, role="leader"), member(2), member(3))
ONE_DOWN = health(
    member(1, role="leader", not_linked=("2",)),
    member(2, reachable=False, version="", role="", unreachable_seconds=300.0),
    member(3, not_linked=("2",)),
)


def usage_report(member_id, window_ms=10_000, user="batch"):
    return t.TopResponse(
        t.ResponseHeader(member_id=member_id),
        window_ms,
        [
            t.ClientUsage(user, "10.0.0.7", 100, 20, 5000, 2_000_000, 3),
            t.ClientUsage("", f"10.0.0.{member_id}", 10, 0, 0, 2_500_000),
        ],
        [t.PrefixUsage(b"orders/\xff/", 100, 20, 5000, 2_000_000)],
        [t.PrefixSize(b"%d/" % number, 7, 9000 - number) for number in range(20)],
    )


@pytest.fixture
def reports(fake, monkeypatch):
    """Return the report of each endpoint by URL. All other endpoints are unreachable."""
    responses: dict[str, ClusterHealth] = {}

    def ask(client, endpoint, seconds):
        if endpoint.url not in responses:
            return EndpointHealth(EndpointStatus(url=endpoint.url, error="Connection refused"))
        return EndpointHealth(
            EndpointStatus(url=endpoint.url, member="n1", version=KVSTORE_VERSION),
            responses[endpoint.url],
        )

    monkeypatch.setattr(diagnose, "ask", ask)
    monkeypatch.setattr(top, "ask", ask)
    fake.responses["top"] = usage_report(1, user=NASTY)
    return responses


def test_doctor_reports_a_healthy_cluster_and_what_it_checked(reports, run):
    reports["http://127.0.0.1:2379"] = HEALTHY
    code, out, err = run("doctor")
    assert (code, err) == (0, "")
    assert out.endswith(b"no problems found\n")
    assert f"n1: leader, kvstore {KVSTORE_VERSION}".encode() in out
    assert b"checked: leader and majority" in out


@pytest.mark.parametrize(("key", "old_files"), [("", 0), ("", 2), ("742ef3e68edf228c", 0)])
def test_doctor_reports_that_encrypted_files_prevent_a_rollback(reports, run, key, old_files):
    files = {"encryption_key": key, "old_key_files": old_files}
    upgraded = member(1, role="leader", state_format=8, newest_format=9, **files)
    reports["http://127.0.0.1:2379"] = health(upgraded)
    output = run("doctor")[1]
    assert b"rollback is still possible" in output
    assert (b"turn off encryption at rest first" in output) == bool(key or old_files)


@pytest.mark.parametrize(("version", "newest"), [("0.4.0", 6), (KVSTORE_VERSION, 8)])
def test_doctor_advises_no_finalizing_below_format_8(reports, run, version, newest):
    old = {"version": "0.4.0", "state_format": 6, "newest_format": 6}
    third = member(3, version=version, state_format=6, newest_format=newest)
    members = member(1, role="leader", **old), member(2, **old), third
    reports["http://127.0.0.1:2379"] = health(*members)
    output = run("doctor")[1].decode()
    assert f"state format 6: a member of {KVSTORE_VERSION} raises it to 8 once" in output
    for untrue in ("finalize", "roll back", "rollback", "up to date"):
        assert untrue not in output


@pytest.mark.parametrize(
    ("versions", "code"),
    [
        (("0.4.0", "0.4.0", KVSTORE_VERSION), 1),
        (("0.4.0", "0.4.0", "0.4.0"), 1),
        (("0.4.0", PREVIOUS_VERSION, PREVIOUS_VERSION), 1),
        ((PREVIOUS_VERSION, PREVIOUS_VERSION, PREVIOUS_VERSION), 0),
        ((PREVIOUS_VERSION, PREVIOUS_VERSION, KVSTORE_VERSION), 0),
        ((KVSTORE_VERSION, KVSTORE_VERSION, KVSTORE_VERSION), 0),
    ],
)
def test_no_member_may_stop_while_one_runs_an_unsupported_release(reports, run, versions, code):
    reports["http://127.0.0.1:2379"] = health(
        *(member(number, version=each, leader="1") for number, each in enumerate(versions, 1))
    )
    actual, output, _ = run("upgrade", "status", "n2")
    assert actual == code
    assert (b"cannot run beside 0.4.0; stop all members" in output) == bool(code)
    report = json.loads(run("upgrade", "status", "n2", "-w", "json")[1])
    assert [each["can_stop"] for each in report["members"]] == [not code] * 3


def test_doctor_prints_the_fix_and_fails(reports, run):
    reports["http://127.0.0.1:2379"] = ONE_DOWN
    code, out, _ = run("doctor")
    text = out.decode()
    assert code == 1
    assert text.startswith("n1: leader")
    assert [line for line in text.splitlines() if line.startswith("warning: ")] == [
        "warning: n2 has not responded for 5 minutes; one more failure stops the cluster"
    ]
    assert text.endswith("1 problem found\n")
    docs = Path(__file__).parents[3] / "docs"
    runbook = f"{docs}/runbooks/members.md (section etcdmembersdown)"
    assert f"  $ journalctl -u kvstore -e\n  {runbook}\n" in text
    assert max(map(len, text.replace(str(docs), "docs").splitlines())) <= 100


def test_dead_member_behind_a_port_mapping_is_one_finding(reports, run):
    reports["http://a:1"] = ONE_DOWN
    assert run("doctor", "--endpoints=a:1,b:2")[1].endswith(b"1 problem found\n")
    assert run("doctor", "--endpoints=a:1,b:2,c:3")[1].endswith(b"3 problems found\n")
    problems = json.loads(run("doctor", "--endpoints=a:1,b:2", "-w", "json")[1])["problems"]
    symptoms = {each["id"]: each["is_symptom"] for each in problems}
    assert symptoms == {"quorum-at-risk": True, "member-down": False, "endpoint-silent": True}


def test_doctor_does_not_split_a_word_of_its_advice(reports, run, monkeypatch):
    name = "kvstore-member-two.eu-west.example.com"
    down = member(2, name=name, reachable=False, unreachable_seconds=5)
    reports["http://127.0.0.1:2379"] = health(member(1, role="leader"), down, member(3))
    monkeypatch.setenv("COLUMNS", "30")
    assert f"'kvstore member replace {name}'" in " ".join(run("doctor")[1].decode().split())


def test_doctor_fails_on_endpoints_of_two_clusters(reports, run):
    reports["http://a:1"] = health(member(1, role="leader"), cluster_id="aa")
    reports["http://b:2"] = health(member(2, role="leader"), cluster_id="bb", reporter_id="2")
    code, out, _ = run("doctor", "--endpoints=a:1,b:2", "-w", "json")
    found = json.loads(out)
    assert (code, [each["id"] for each in found["problems"]]) == (1, ["separate-clusters"])
    assert len(found["members"]) == 1


def test_setup_warnings_are_printed_and_do_not_fail(reports, run):
    reports["http://127.0.0.1:2379"] = health(member(1, role="leader", up_seconds=5.0))
    code, out, _ = run("doctor")
    assert (code, b"\n\nwarning: No backup has been taken" in out) == (0, True)
    assert out.endswith(b"no problems found, apart from 1 setup warning\n")
    found = json.loads(run("doctor", "-w", "json")[1])
    assert (found["problems"], found["warnings"][0]["id"]) == ([], "no-backup")


def test_advice_does_not_fail(reports, run):
    reports["http://127.0.0.1:2379"] = health(member(1, role="leader"), member(2))
    code, out, _ = run("doctor")
    assert (code, b"\n\ninfo: 2 voting members" in out) == (0, True)


def test_doctor_explains_when_no_endpoint_is_reachable(reports, run):
    code, out, _ = run("doctor", "--endpoints=a:1,b:2")
    assert code == 1
    assert b"\n\ncritical: No endpoint is reachable\n" in out
    assert b"Start at least a majority" in b" ".join(out.split())
    assert b"http://a:1: Connection refused" in out
    assert b"checked: endpoints\n" in out


def test_doctor_probes_member_endpoints_with_cluster(reports, run):
    urls = ("http://b:2",)
    reports["http://a:1"] = health(member(1, role="leader"), member(2, client_urls=urls), member(3))
    code, out, _ = run("doctor", "--endpoints=a:1", "--cluster", "-w", "json")
    found = json.loads(out)
    assert (code, found["well"]) == (1, False)
    assert [each["url"] for each in found["endpoints"]] == ["http://a:1", "http://b:2"]
    assert [each["id"] for each in found["problems"]] == ["endpoint-silent"]
    assert len(found["members"]) == 3
    assert found["checked"]


def test_control_characters_in_names_are_escaped(reports, run):
    reports["http://127.0.0.1:2379"] = health(
        member(1, role="leader"), member(2, name=NASTY, lag=10**6), member(3)
    )
    for command in ("doctor", "top"):
        _, out, _ = run(command)
        assert b"\x1b" not in out
        assert rb"<img src=x>\x1b[2J\n[red]" in out


def test_top_prints_one_table_without_a_terminal(reports, run):
    reports["http://127.0.0.1:2379"] = ONE_DOWN
    code, out, _ = run("top")
    lines = out.decode().splitlines()
    assert code == 0
    assert lines[1].split()[1:4] == ["MEMBER", "|", "ROLE"]
    assert "down for 5 minutes" in out.decode()
    code, out, _ = run("top", "--once", "-w", "json")
    assert len(json.loads(out)["members"]) == 3


def test_top_without_a_terminal_prints_problems_to_stderr(reports, run):
    problem = Problem(id="disk-hangs", severity="warning", title="The disk of n1 is unresponsive")
    reports["http://127.0.0.1:2379"] = health(member(1, role="leader"), problems=(problem,))
    code, out, err = run("top")
    assert (code, err) == (0, "warning: The disk of n1 is unresponsive\n")
    assert b"unresponsive" not in out


def test_top_fails_over_and_reports_when_no_endpoint_is_left(reports, run):
    reports["http://b:2"] = HEALTHY
    assert run("top", "--endpoints=a:1,b:2")[0] == 0
    code, _, err = run("top", "--endpoints=a:1")
    assert (code, "a:1: Connection refused" in err) == (4, True)


def test_top_prefers_a_member_with_a_leader_and_reports_another_cluster(reports, fake):
    partitioned = health(member(1), leader="", cluster_id="c1")
    reports["http://a:1"] = partitioned
    source = top.FiguresReader(fake(["http://a:1", "http://b:2"], 1))
    assert (source.health(), source.error) == (partitioned, "")
    reports["http://b:2"] = healthy = health(member(1), cluster_id="c1")
    assert (source.health(), source.notice) == (healthy, "")
    reports["http://b:2"] = health(member(1), cluster_id="c2")
    source.health()
    out = io.StringIO()
    console = Console(file=out, width=120, height=20)
    console.print(top.picture(console, healthy, "timed out", source.notice))
    assert "the cluster ID changed from c1 to c2" in out.getvalue()
    assert "out of date" in out.getvalue()


@pytest.mark.parametrize(("width", "height"), [(200, 50), (100, 24), (70, 10), (20, 5), (5, 2)])
def test_top_fits_every_terminal_size(width, height):
    problems = tuple(Problem(id="x", severity="warning", title=NASTY * 5) for _ in range(40))
    shown = health(member(1, name=NASTY), member(2, reachable=False), problems=problems)
    out = io.StringIO()
    console = Console(file=out, width=width, height=height, color_system=None)
    console.print(top.picture(console, shown, ""))
    lines = out.getvalue().splitlines()
    assert max(map(len, lines)) <= width
    assert "\x1b" not in out.getvalue()
    if height >= 10:
        assert len(lines) <= height
    console.print(top.picture(console, None, "no answer"))


def test_usage_adds_up_rates_and_counts_each_member_once():
    results = {"a": usage_report(1), "again": usage_report(1), "b": usage_report(2, 20_000)}
    total = usage.combine({**results, "c": "down", "d": "down"}, results["a"], limit=2)
    assert (total.members, total.errors) == (2, ["c, d: down"])
    assert [table.rows for table in usage.tables(total)] == [
        [
            ["batch", "30.0%", "15.0", "3.0", "750 B", "6", "10.0.0.7"],
            ["10.0.0.1", "25.0%", "1.0", "0.0", "0 B", "0", "10.0.0.1"],
        ],
        [[r"orders/\xff/", "30.0%", "15.0", "3.0", "750 B"]],
        [["0/", "9.0 kB", "7"], ["1/", "9.0 kB", "7"]],
    ]


def test_top_prints_usage_and_the_members_it_covers(reports, fake, run):
    reports["http://127.0.0.1:2379"] = HEALTHY
    code, out, err = run("top", "--depth=1", "--limit=3")
    assert (code, err) == (0, "usage covers 1 of 3 members; use --cluster for all\n")
    assert all(head in out for head in (b"| CLIENT", b"| BUSIEST PREFIX", b"| 2/"))
    assert b"| 3/" not in out
    assert ("top", ({"limit": 100, "depth": 1, "sizes": True, "space": True},), {}) in fake.calls
    assert json.loads(run("top", "-w", "json")[1])["usage"]["clients"][0]["cpu"] == 0.25


def test_top_without_the_root_role_still_shows_the_members(reports, fake, run):
    reports["http://127.0.0.1:2379"] = HEALTHY
    fake.responses["top"] = ErrorKind.PERMISSION_DENIED.error()
    code, out, err = run("top")
    assert (code, b"leader" in out, b"CLIENT" in out) == (0, True, False)
    assert err == "no usage from http://127.0.0.1:2379: this requires the root role\n"


def test_top_waits_for_the_space_of_a_large_store(reports, fake, run):
    reports["http://127.0.0.1:2379"] = HEALTHY
    measured = TopResponse(space=[SpaceUsage(b"", keys=7, bytes=9000, history_bytes=8000)])
    fake.responses["top"] = [TopResponse(measuring=True), TopResponse(measuring=True), measured]
    assert b"| (all keys) | 9.0 kB | 8.0 kB | 7 |" in b" ".join(run("top")[1].split())


def test_sizes_are_not_requested_on_every_refresh(reports, fake):
    reader = usage.UsageReader(fake(["http://a:1"], 1), depth=2, limit=1)
    assert [len(reader.refresh(60).largest) for _ in range(4)] == [1] * 4
    sizes = ["sizes" in call[1][0] for call in fake.calls if call[0] == "top"]
    assert sizes == [True, False, False, False]


@pytest.mark.parametrize(("width", "height", "count"), [(120, 50, 3), (80, 24, 3), (30, 14, 1)])
def test_usage_tables_fit_the_terminal(width, height, count):
    report = usage_report(1, user=NASTY * 9)
    out = io.StringIO()
    console = Console(file=out, width=width, height=height, color_system=None)
    console.print(top.picture(console, HEALTHY, "", "", usage.combine({"a": report}, report, 20)))
    lines = out.getvalue().splitlines()
    assert (max(map(len, lines)) <= width, len(lines) <= height) == (True, True)
    assert (lines.count(""), "\x1b" in out.getvalue()) == (count, False)


def test_top_distinguishes_a_key_from_the_prefix_of_the_same_name():
    sizes = TopResponse(space=[SpaceUsage(b"t/"), SpaceUsage(b"t/", is_key=True)])
    (table,) = tables(combine({}, sizes, limit=10))
    assert [row[0] for row in table.rows] == ["t/", "t/ (key)"]


def test_downloaded_backup_is_not_claimed_to_be_saved(reports, run):
    leader = member(1, role="leader", up_seconds=900.0, backup_age_seconds=600.0)
    reports["http://127.0.0.1:2379"] = health(leader)
    note = "last backup: downloaded 10 minutes ago; the members cannot tell whether it was saved"
    code, out, _ = run("doctor")
    assert code == 0
    assert note in out.decode().splitlines()
    assert out.endswith(b"no problems found\n")
    assert json.loads(run("doctor", "-w", "json")[1])["notes"] == [note]


@pytest.mark.parametrize(
    ("missing", "area"),
    [
        ({}, ""),
        ({"reachable": False, "version": ""}, "disks, clocks, versions, certificates and settings"),
        ({"clock_seconds": None}, "clocks"),
        ({"disk_free_bytes": None}, "free disk space"),
    ],
)
def test_check_without_evidence_is_listed_as_skipped(reports, run, missing, area):
    known = {"clock_seconds": 0.0, "disk_free_bytes": 1 << 40, "prefix_quotas": ()}
    members = member(1, role="leader", **known), member(2, **known | missing), member(3, **known)
    reports["http://127.0.0.1:2379"] = health(*members)
    skipped = json.loads(run("doctor", "-w", "json")[1])["skipped"]
    gaps = [each.partition(" (")[0] for each in skipped if " on n" in each]
    assert gaps == ([f"{area} on n2"] if area else [])
