"""The problems that doctor finds in health reports, and how it describes them."""

import re
import shlex
from pathlib import Path
from typing import Any

import click
import msgspec
import pytest
import yaml

from kvstore.cli.main import cli
from kvstore.health.cluster_checks import SEVERITIES, problems
from kvstore.health.models import (
    Certificate,
    ClientCertificate,
    ClientView,
    ClusterHealth,
    EndpointStatus,
    IssuerFailure,
    MemberHealth,
    Problem,
    SettingValue,
)
from kvstore.health.setup_warnings import setup_warnings
from kvstore.tools.doctor.merge import group_by_cluster, merge_reports
from tests.kvstore.health.support import (
    BAD_CERTIFICATE,
    DAY,
    GIB,
    a_cluster,
    a_member,
    down,
    failing,
    reported,
)

ROOT = Path(__file__).resolve().parents[3]


def test_healthy_cluster_has_no_problems() -> None:
    assert problems(a_cluster()) == ()
    assert problems(a_cluster(count=1)) == ()
    assert problems(a_cluster(count=5)) == ()


OTHER_CLUSTER = "member 3 is of cluster b, this member 1 is of a"

CASES: dict[str, tuple[ClusterHealth, list[tuple[str, str, str]]]] = {
    "a member is down": (
        a_cluster(down(2), count=5),
        [("member-down", "warning", "n2")],
    ),
    "one more may not fail": (
        a_cluster(down(2)),
        [("quorum-at-risk", "warning", ""), ("member-down", "warning", "n2")],
    ),
    "the majority is gone": (
        a_cluster(a_member(1, leader=""), down(2), down(3), leader=""),
        [
            ("quorum-lost", "critical", ""),
            ("member-down", "warning", "n2"),
            ("member-down", "warning", "n3"),
        ],
    ),
    "there is no leader": (a_cluster(leader=""), [("no-leader", "critical", "")]),
    "one member knows no leader": (
        a_cluster(a_member(2, leader="", has_leader=False)),
        [("member-without-leader", "warning", "n2")],
    ),
    "two members are not connected": (
        a_cluster(a_member(2, not_linked=("3",)), a_member(3, not_linked=("2",))),
        [("members-disconnected", "warning", "n2")],
    ),
    "a member was added and never started": (
        a_cluster(MemberHealth(id="4", role="learner")),
        [("member-not-started", "warning", "4")],
    ),
    "a learner catches up": (a_cluster(a_member(4, role="learner", learner_seconds=600.0)), []),
    "a learner was forgotten": (
        a_cluster(a_member(4, role="learner", learner_seconds=2000.0)),
        [("learner-waits", "warning", "n4")],
    ),
    "four vote": (a_cluster(count=4), [("even-voters", "info", "")]),
    "a member lags": (a_cluster(a_member(3, lag=5001)), [("member-lags", "warning", "n3")]),
    "a member lags a little": (a_cluster(a_member(3, lag=5000)), []),
    "a member has no space": (
        a_cluster(a_member(3, alarms=("NOSPACE",), db_size_bytes=2 * GIB)),
        [("no-space", "critical", "n3")],
    ),
    "the members differ": (
        a_cluster(alarms=("CORRUPT",)),
        [("members-differ", "critical", "")],
    ),
    "80 % of the quota": (a_cluster(a_member(2, db_size_bytes=int(1.6 * GIB))), []),
    "81 % of the quota": (
        a_cluster(a_member(2, db_size_bytes=int(1.62 * GIB))),
        [("quota-fills-up", "warning", "n2")],
    ),
    "96 % of the quota": (
        a_cluster(a_member(2, db_size_bytes=int(1.92 * GIB))),
        [("quota-fills-up", "critical", "n2")],
    ),
    "no quota": (a_cluster(a_member(2, db_quota_bytes=None, db_size_bytes=9 * GIB)), []),
    "a slow disk": (
        a_cluster(a_member(2, sync_p99_seconds=0.3)),
        [("disk-slow", "warning", "n2")],
    ),
    "a disk too slow to lead": (
        a_cluster(a_member(2, sync_p99_seconds=1.2)),
        [("disk-slow", "critical", "n2")],
    ),
    "one short delay": (a_cluster(a_member(2, sync_max_seconds=1.0)), []),
    "a stall that has ended": (
        a_cluster(a_member(2, sync_max_seconds=85.0)),
        [("disk-stalled", "info", "n2")],
    ),
    "different builds": (a_cluster(a_member(1, build="a"), a_member(2, build="b")), []),
    "one slow sync of few": (a_cluster(a_member(2, sync_p99_seconds=1.2, syncs=5)), []),
    "a disk that hangs": (
        a_cluster(a_member(2, disk_waits_seconds=4.0, sync_p99_seconds=1.2)),
        [("disk-hangs", "warning", "n2")],
    ),
    "a disk that is nearly full": (
        a_cluster(a_member(2, disk_free_bytes=120 << 20)),
        [("disk-nearly-full", "warning", "n2")],
    ),
    "damage": (
        a_cluster(a_member(2, rebuilding=True, has_leader=False), a_member(3, damaged_files=2)),
        [("member-rebuilding", "warning", "n2"), ("files-damaged", "warning", "n3")],
    ),
    "a clock that is late": (
        a_cluster(a_member(2, clock_seconds=-1.5)),
        [("clocks-differ", "warning", "n2")],
    ),
    "a certificate that ends within two weeks": (
        a_cluster(
            a_member(2, certificates=(Certificate(port="peer", flag="-", seconds_left=9 * DAY),))
        ),
        [("certificate-ends", "warning", "n2")],
    ),
    "a certificate that has ended": (
        a_cluster(a_member(2, certificates=(Certificate(port="peer", flag="-", seconds_left=-5),))),
        [("certificate-ends", "critical", "n2")],
    ),
    "a file that the next start would reject": (
        a_cluster(a_member(2, startup_errors=("--encryption-key-file k: No such file",))),
        [("restart-would-fail", "warning", "n2")],
    ),
    "an unreachable issuer": (
        a_cluster(a_member(2, issuer_failures=(IssuerFailure(issuer="ci", error="timeout"),))),
        [("issuer-keys", "warning", "n2")],
    ),
    "client certificates": (
        a_cluster(
            a_member(1, client_certificates=(ClientCertificate(name="a", seconds_left=DAY),)),
            a_member(2, client_certificates=(ClientCertificate(name="a", seconds_left=DAY),)),
            a_member(3, client_certificates=(ClientCertificate(name="b", seconds_left=15 * DAY),)),
        ),
        [("client-certificate-expires", "warning", "")],
    ),
    "an upgrade": (
        a_cluster(a_member(2, version="0.2.0", up_seconds=60.0)),
        [("versions-differ", "info", "")],
    ),
    "an upgrade that can be rolled back": (
        a_cluster(a_member(2, state_format=8, newest_format=9)),
        [("upgrade-not-finalized", "info", "")],
    ),
    "a format that the cluster raises itself": (
        a_cluster(a_member(2, state_format=6, newest_format=8)),
        [],
    ),
    "revision times in the future": (
        msgspec.structs.replace(a_cluster(), unix_seconds=DAY, revision_unix_seconds=2 * DAY),
        [("times-in-future", "warning", "")],
    ),
    "revision times that agree with one clock": (
        msgspec.structs.replace(
            a_cluster(a_member(2, clock_seconds=DAY)),
            unix_seconds=DAY,
            revision_unix_seconds=2 * DAY,
        ),
        [("clocks-differ", "warning", "n2")],
    ),
    "an upgrade that was left half done": (
        a_cluster(a_member(2, version="0.2.0")),
        [("versions-differ", "warning", "")],
    ),
    "a member of a version that reports nothing": (
        a_cluster(MemberHealth(id="2", name="n2", reachable=True)),
        [("versions-differ", "warning", "")],
    ),
    "a member's certificate is rejected": (
        a_cluster(failing(BAD_CERTIFICATE), down(3), count=5),
        [("member-rejected", "warning", "n3")],
    ),
    "an exiting member resets one connection": (
        a_cluster(failing("link broke while connecting to http://h3: reset"), down(3), count=5),
        [("member-down", "warning", "n3")],
    ),
    "the dialer has no descriptors": (
        a_cluster(failing("cannot connect to http://h3: Too many open files"), down(3), count=5),
        [("member-down", "warning", "n3")],
    ),
    "nothing listens at a peer URL": (
        a_cluster(failing("cannot link with http://h3:2380: Connection refused"), down(3), count=5),
        [("member-down", "warning", "n3")],
    ),
    "a member is down and its alarm blocks writes": (
        a_cluster(down(2, alarms=("NOSPACE",)), count=5),
        [("no-space", "critical", "n2"), ("member-down", "warning", "n2")],
    ),
    "a member with a full disk stopped replicating": (
        a_cluster(
            a_member(2, disk_full_error="full", lag=9000, has_leader=False, disk_free_bytes=0)
        ),
        [("disk-full", "warning", "n2")],
    ),
    "a replica nears its memory limit": (
        a_cluster(a_member(4, role="replica", db_size_bytes=85, memory_capacity_bytes=100)),
        [("replica-memory-low", "warning", "n4")],
    ),
    "a member listens at the wrong peer URL": (
        a_cluster(a_member(2, peer_url_error="Connection refused")),
        [("peer-url-unreachable", "warning", "n2")],
    ),
    "a member of another cluster dials": (
        a_cluster(a_member(1, rejected_connection=OTHER_CLUSTER)),
        [("peer-of-other-cluster", "critical", "n1")],
    ),
    "a port scan fails the TLS handshake": (
        a_cluster(a_member(1, rejected_connection="from h9: http request")),
        [],
    ),
    "an election each few minutes": (
        a_cluster(a_member(2, leader_changes=4)),
        [("leader-changes", "warning", "")],
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_problem_is_reported(name: str) -> None:
    cluster, expected = CASES[name]
    assert reported(cluster) == expected


@pytest.mark.parametrize(
    ("ages", "severity"),
    [
        ([None, 3.0 * 3600, None], None),
        ([9 * DAY, 3.1 * 3600, None], "warning"),
        ([26.0 * 3600, None, None], "critical"),
        ([None, None, None], "warning"),
    ],
)
def test_newest_backup_of_any_member_counts(ages: list[Any], severity: str | None) -> None:
    members = [a_member(number, backup_age_seconds=age) for number, age in enumerate(ages, 1)]
    result = reported(a_cluster(*members))
    assert result == ([] if severity is None else [("backup-old", severity, "")])


def test_recently_started_members_report_no_old_backup() -> None:
    members = [a_member(each, backup_age_seconds=None, up_seconds=3600.0) for each in (1, 2, 3)]
    assert reported(a_cluster(*members)) == []


def test_member_that_others_reach_is_not_reported_as_down() -> None:
    cluster = a_cluster(a_member(1, not_linked=("2",)), down(2), count=5, all_miss=False)
    (result,) = problems(cluster)
    assert (result.id, result.member) == ("members-disconnected", "n2")
    assert "n2 is running, but has been disconnected from n1 for 30 seconds" in result.title


@pytest.mark.parametrize("third", [down(3), a_member(3, not_linked=("1",), up_seconds=1.0)])
@pytest.mark.parametrize(
    ("error", "fix"),
    [
        (BAD_CERTIFICATE, "--peer-trusted-ca-file"),
        ("wrong version number", "http or https"),
        (OTHER_CLUSTER, "save a snapshot of each"),
        ("this is member 9, not 3: the peer URLs name the wrong process", "kvstore member update"),
        ("not linked: it has lost its data", "both members' logs"),
    ],
)
def test_rejected_connection_is_explained_by_its_error(
    third: MemberHealth, error: str, fix: str
) -> None:
    (result,) = problems(a_cluster(failing(error), third, count=5))
    assert f"n1 reports: {error}. " in result.advice
    assert fix in result.advice
    assert not re.search("network|firewall|start it", result.advice)


def test_running_members_are_not_to_be_started() -> None:
    result = problems(a_cluster(failing(BAD_CERTIFICATE), down(2), down(3), leader=""))[0]
    assert "Fix the rejected connections with n3. If stopped, start n2 " in result.advice


def configured(
    number: int, retention: str = "0", near_quota: str = "false", **fields: Any
) -> MemberHealth:
    settings = (
        SettingValue(flag="--auto-compaction-retention", value=retention),
        SettingValue(flag="--auto-compaction-near-quota", value=near_quota),
    )
    return a_member(number, settings=settings, **fields)


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ([configured(1, "60s"), configured(2, "60s")], []),
        ([configured(1), configured(2)], ["no-compaction"]),
        ([configured(1, near_quota="true"), configured(2, near_quota="true")], []),
        ([configured(1), configured(2, compaction_age_seconds=300.0)], []),
        ([configured(1, compaction_age_seconds=2.0 * DAY)], ["no-compaction"]),
        ([configured(1), configured(2, "60s")], ["settings-differ"]),
        ([a_member(1, backup_age_seconds=None, up_seconds=5.0)], ["no-backup"]),
        # Older versions report no settings, only their quota.
        ([configured(1, "60s"), a_member(2), down(3)], []),
        ([configured(1, "60s"), a_member(2, db_quota_bytes=GIB)], ["settings-differ"]),
    ],
)
def test_setup_warnings(members: list[MemberHealth], expected: list[str]) -> None:
    result = setup_warnings(ClusterHealth(members=tuple(members)))
    assert [each.id for each in result] == expected


@pytest.mark.parametrize(
    ("other", "is_separate"),
    [
        (a_cluster(cluster_id="a", reporter_id="2"), False),
        (a_cluster(cluster_id="a", reporter_id="2", leader="2"), False),
        (a_cluster(cluster_id="a", reporter_id="4", count=4), False),
        (a_cluster(cluster_id="b"), True),
        (a_cluster(a_member(1, started_unix_seconds=6.0), cluster_id="a"), True),
        (a_cluster(a_member(3), count=0, cluster_id="a", reporter_id="3", leader="3"), True),
    ],
)
def test_endpoints_are_grouped_by_cluster(other: ClusterHealth, is_separate: bool) -> None:
    one = a_cluster(a_member(1, started_unix_seconds=5.0), cluster_id="a")
    assert len(group_by_cluster({"one": one, "other": other})) == 1 + is_separate


@pytest.mark.parametrize("alarm", ["NOSPACE", "CORRUPT"])
def test_every_alarm_is_reported_by_name(alarm: str) -> None:
    for cluster in (
        a_cluster(a_member(3, alarms=(alarm,))),
        a_cluster(down(3, alarms=(alarm,))),
        a_cluster(alarms=(alarm,)),
    ):
        assert [each.severity for each in problems(cluster) if alarm in each.title] == ["critical"]


@pytest.mark.parametrize(("current", "stale"), [(("NOSPACE",), ()), ((), ("NOSPACE",))])
def test_alarms_come_from_the_most_recent_state(current: Any, stale: Any) -> None:
    majority = a_cluster(a_member(1, applied_index=9), down(3, alarms=current), reporter_id="1")
    isolated = a_cluster(
        down(1), down(2), a_member(3, applied_index=5, alarms=stale), reporter_id="3", leader=""
    )
    for reports in ([majority, isolated], [isolated, majority]):
        third = merge_reports(reports).members[2]
        assert (third.reachable, third.alarms) == (True, current)


def test_backup_warnings_name_the_members_that_could_not_be_asked() -> None:
    caveat = "Backups taken from n3 (unreachable) may be missing."
    old = [a_member(each, backup_age_seconds=2.0 * DAY) for each in (1, 2)]
    assert problems(a_cluster(*old, down(3)))[0].advice.endswith(caveat)
    none = [a_member(each, backup_age_seconds=None, up_seconds=5.0) for each in (1, 2)]
    assert setup_warnings(a_cluster(*none, down(3)))[0].advice.endswith(caveat)


@pytest.mark.parametrize("others", [[], [EndpointStatus(url="http://h1:2379", version="0.1.0")]])
def test_client_tls_error_is_not_blamed_on_the_network(others: list[EndpointStatus]) -> None:
    failed = seen(2, error="certificate required", is_protocol_error=True)
    (result,) = problems(a_cluster(), ClientView(endpoints=(*others, failed)))
    assert "--cacert, --cert and --key" in result.advice
    assert not re.search("firewall|are down", result.advice)


def test_endpoint_of_a_removed_member_is_not_blamed_on_the_network() -> None:
    cluster = a_cluster(a_member(1, client_urls=("http://h1:2379",)))
    (result,) = problems(cluster, ClientView(endpoints=(seen(1), seen(4, error="refused"))))
    assert "If its member was removed" in result.advice
    view = ClientView(endpoints=(seen(1), seen(2, error="refused")))
    assert "a member that is down (n2)" in problems(a_cluster(down(2)), view)[-1].advice


# --- what only a client sees ----------------------------------------------------------------------


def seen(number: int, **more: Any) -> EndpointStatus:
    result: dict[str, Any] = {"member": f"n{number}", "version": "0.1.0", "clock_seconds": 0.0}
    return EndpointStatus(url=f"http://h{number}:2379", **(result | more))


def test_versions_are_listed_in_numeric_order() -> None:
    cluster = a_cluster(a_member(2, version="0.10.0"), a_member(3, version="0.9.0"))
    results = problems(cluster, ClientView(version="1.0.0", endpoints=(seen(1),)))
    titles = [each.title for each in results if "version" in each.id]
    assert [title.endswith("0.9.0 and 0.10.0") for title in titles] == [True, True]


def test_client_that_reaches_all_endpoints_adds_no_problem() -> None:
    assert reported(a_cluster(), ClientView(version="0.1.0", endpoints=(seen(1), seen(2)))) == []


@pytest.mark.parametrize(
    ("endpoints", "expected"),
    [
        ([seen(1), seen(2, error="timed out")], ("endpoint-silent", "warning", "")),
        (
            [seen(1), seen(2, error="user name is empty", is_rejection=True)],
            ("endpoint-refuses", "warning", ""),
        ),
        ([seen(1, clock_seconds=9.0), seen(2, clock_seconds=9.1)], ("own-clock-differs",) * 1),
        ([seen(1, certificate_seconds_left=5.0 * DAY)], ("certificate-ends", "warning", "n1")),
        ([seen(1, version="")], ("endpoint-old", "info", "n1")),
    ],
)
def test_client_side_problem_is_reported(endpoints: list[EndpointStatus], expected: Any) -> None:
    (result,) = reported(a_cluster(), ClientView(version="0.1.0", endpoints=tuple(endpoints)))
    assert result[: len(expected)] == expected


def test_clock_of_a_disconnected_member_is_measured_by_the_client() -> None:
    by_3 = a_cluster(down(1), down(2), a_member(3, leader=""), reporter_id="3", leader="")
    cluster = merge_reports([by_3, a_cluster(down(3))])
    view = ClientView(endpoints=(seen(3, clock_seconds=-400.5 * DAY), seen(1)))
    assert [each.title for each in problems(cluster, view) if "clock" in each.id] == [
        "The clock of n3 is 400 days behind that of n1"
    ]


@pytest.mark.parametrize("count", [2, 3])
def test_reporter_with_a_wrong_clock_does_not_blame_the_others(count: int) -> None:
    others = [a_member(number, clock_seconds=600.0) for number in range(2, count + 1)]
    view = ClientView(endpoints=(seen(1, clock_seconds=-600.0),))
    findings = reported(a_cluster(*others, count=count), view)
    assert [each for each in findings if "clock" in each[0]] == [("clocks-differ", "warning", "n1")]


@pytest.mark.parametrize(
    ("ahead_days", "left_days", "expected"),
    [
        (400, 90, ["clocks-differ"]),
        (-400, 5, ["clocks-differ", "certificate-ends", "client-certificate-expires"]),
    ],
)
def test_certificates_expire_by_the_majoritys_clock(
    ahead_days: int, left_days: int, expected: list[str]
) -> None:
    seconds = (left_days - ahead_days) * DAY
    member = a_member(
        2,
        clock_seconds=ahead_days * DAY,
        certificates=(Certificate(port="client", flag="--cert-file", seconds_left=seconds),),
        client_certificates=(ClientCertificate(name="api", seconds_left=seconds),),
    )
    view = ClientView(endpoints=(seen(1),))
    assert [each.id for each in problems(a_cluster(member), view)] == expected


def test_certificate_that_is_not_valid_yet_points_to_the_clock() -> None:
    failed = EndpointStatus(url="https://h1", error="not yet valid", has_future_certificate=True)
    first, *_ = problems(ClusterHealth(), ClientView(endpoints=(failed,)))
    assert "This machine's clock is behind" in first.advice


def test_certificate_seen_by_member_and_client_is_reported_once() -> None:
    ending = Certificate(port="client", flag="--cert-file", seconds_left=5 * DAY)
    view = ClientView(endpoints=(seen(1, certificate_seconds_left=5.0 * DAY - 7),))
    assert len(reported(a_cluster(a_member(1, certificates=(ending,))), view)) == 1


def test_down_member_is_reported_once() -> None:
    cluster = a_cluster(down(2, client_urls=("http://h2:2379",)), count=5)
    view = ClientView(endpoints=(seen(1), seen(2, error="refused")))
    assert reported(cluster, view) == [("member-down", "warning", "n2")]


def test_no_reachable_endpoint_comes_with_advice() -> None:
    view = ClientView(endpoints=(seen(1, error="refused"), seen(2, error="refused")))
    (result,) = problems(ClusterHealth(), view)
    assert (result.id, result.severity) == ("no-endpoint", "critical")
    assert "Start at least a majority" in result.advice
    assert "down or overloaded" in result.advice
    assert result.command == "systemctl start kvstore"


def test_advice_for_one_unreachable_endpoint_begins_with_the_other_members() -> None:
    (result,) = problems(ClusterHealth(), ClientView(endpoints=(seen(1, error="refused"),)))
    assert "refused. First try the addresses of all members" in result.advice
    assert result.command == "kvstore doctor --endpoints=URL,URL,URL"


# --- merged reports -------------------------------------------------------------------------------


def test_member_that_responds_to_the_client_counts_as_reachable() -> None:
    by_1 = a_cluster(down(3))
    by_3 = a_cluster(down(1), down(2), a_member(3, leader=""), reporter_id="3", leader="")
    result = merge_reports([by_3, by_1])
    assert [member.reachable for member in result.members] == [True, True, True]
    assert (result.leader, result.reporter_id) == ("1", "1")
    assert merge_reports([]) == ClusterHealth()


# --- wording --------------------------------------------------------------------------------------


def every_problem() -> list[Problem]:
    clusters = [cluster for cluster, _ in CASES.values()]
    clusters.append(a_cluster(*[a_member(number, backup_age_seconds=None) for number in (1, 2, 3)]))
    views = [
        ClientView(endpoints=(seen(1), seen(2)), clusters=((seen(1).url,), (seen(2).url,))),
        ClientView(version="9", endpoints=(seen(1, error="no"), seen(2, error="no"))),
        ClientView(
            endpoints=(
                seen(1, error="no"),
                seen(2, error="no", is_rejection=True),
                seen(3, clock_seconds=9.0, certificate_seconds_left=5.0, version=""),
            )
        ),
    ]
    result = [each for cluster in clusters for each in problems(cluster)]
    fresh = [
        configured(n, backup_age_seconds=None, up_seconds=5.0, db_quota_bytes=n) for n in (1, 2)
    ]
    result += setup_warnings(ClusterHealth(members=tuple(fresh)))
    return result + [each for view in views for each in problems(a_cluster(), view)]


def test_each_problem_has_a_fix_a_command_and_an_existing_runbook() -> None:
    result = every_problem()
    assert len({each.id for each in result}) >= 28
    for each in result:
        assert each.severity in SEVERITIES, each
        assert each.title, each
        assert not each.title.endswith("."), each
        assert each.advice.endswith("."), each
        assert each.command, each
        page, _, heading = each.runbook.partition("#")
        text = (ROOT / page).read_text().lower()
        titles = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
        anchors = {re.sub(r"[^\w -]", "", title).replace(" ", "-") for title in titles}
        assert not heading or heading in anchors, each.runbook


def test_suggested_kvstore_commands_are_valid() -> None:
    lines = {each.command for each in every_problem() if each.command.startswith("kvstore ")}
    assert len(lines) >= 10
    for line in lines:
        command: click.Command = cli
        context = click.Context(command)
        arguments = shlex.split(line)[1:]
        while isinstance(command, click.Group):
            _, result, arguments = command.resolve_command(context, arguments)
            assert result is not None
            command = result
        command.make_context(line, arguments)


def test_thresholds_match_the_alerts() -> None:
    text = (ROOT / "deploy" / "kvstore-alerts.yaml").read_text()
    text += (ROOT / "deploy" / "etcd-alerts.yaml").read_text().partition("groups:")[2]
    for limit in (
        "> 0.8\n",
        "> 0.95\n",
        "< 14 * 86400",
        "< 3 * 86400",
        "> 3 * 3600",
        "> 25 * 3600",
    ):
        assert limit in text, limit
    rules = yaml.safe_load((ROOT / "deploy" / "etcd-alerts.yaml").read_text())
    expressions = {
        rule["alert"]: rule["expr"] for group in rules["groups"] for rule in group["rules"]
    }
    assert "> 0.25" in expressions["etcdHighCommitDurations"]
    assert "> 1" in expressions["etcdHighFsyncDurations"]


def test_name_with_shell_metacharacters_is_not_used_in_a_command() -> None:
    name = "$(reboot)\x1b[2J"
    result = problems(a_cluster(a_member(2, name=name, damaged_files=1)))
    assert [each.command for each in result] == ["kvstore member replace 2"]
    assert result[0].member == name


def test_report_from_another_version_may_have_other_fields() -> None:
    payload = {"id": "5", "mood": "good", "series": {"interval_seconds": 5}}
    result = msgspec.json.decode(msgspec.json.encode(payload), type=MemberHealth)
    assert (result.id, result.lag, result.series.interval_seconds) == ("5", None, 5)


@pytest.mark.parametrize(
    ("history_bytes", "compacted", "command"),
    [
        (0, 41, "kvstore compaction 42 --physical"),
        (1, 41, "kvstore compaction 42 --physical"),
        (None, 0, "kvstore compaction 42 --physical"),
        (0, 42, "kvstore top"),
        (GIB, 41, "kvstore policy list"),
    ],
)
def test_quota_advice_fits_what_uses_the_space(
    history_bytes: int | None, compacted: int, command: str
) -> None:
    member = a_member(
        2,
        db_size_bytes=int(1.7 * GIB),
        history_policy_bytes=history_bytes,
        compacted_revision=compacted,
    )
    [problem] = problems(a_cluster(member))
    assert problem.command == command
    assert ("--keep-history" in problem.advice) == (history_bytes != 0)


def test_expiring_client_certificate_is_reported() -> None:
    (problem,) = problems(a_cluster(), ClientView(certificate_seconds_left=9 * DAY))
    assert problem.title.startswith("The certificate of this client expires in")
