"""Consistency of the alerts, dashboards and runbooks with each other and with the CLI."""

import contextlib
import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import Any, Final

import click
import pytest
import yaml

from kvstore.cli.main import cli

ROOT: Final = Path(__file__).resolve().parent.parent
DEPLOY: Final = ROOT / "deploy"
RUNBOOKS: Final = ROOT / "docs" / "runbooks"
ALERTS: Final = sorted(DEPLOY.glob("*-alerts.yaml"))
DASHBOARDS: Final = sorted(DEPLOY.glob("*-dashboard.json"))

BLOCK: Final = re.compile(r"^ *```(?:sh|console)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
COMMAND: Final = re.compile(r"(?:^ *|\$ |\$\()(kvstore [^|\n)]+)", re.MULTILINE)
"""Matches a command in a code block."""


def _alerts(path: Path) -> list[dict[str, Any]]:
    return [rule for group in yaml.safe_load(path.read_text())["groups"] for rule in group["rules"]]


def _queries(path: Path) -> list[str]:
    """Return a dashboard's queries with the rate interval filled in."""
    panels = json.loads(path.read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", ())]
    return [query.replace("$__rate_interval", "1m") for query in queries]


def test_every_alert_has_a_summary_description_and_runbook() -> None:
    index = (RUNBOOKS / "README.md").read_text()
    for rule in (rule for path in ALERTS for rule in _alerts(path)):
        name, notes = rule["alert"], rule["annotations"]
        assert rule["labels"]["severity"] in {"critical", "warning"}, name
        assert "{{ $labels." in notes["summary"] or "$labels" not in rule["expr"], name
        assert notes["description"].endswith("."), name
        page, _, heading = notes["runbook_url"].partition("#")
        assert heading == name.lower(), name
        assert f"\n## {name}\n" in (ROOT / page).read_text(), name
        assert f"`{name}`" in index or name.startswith("KvstoreGateway"), name


def _lost_labels(expression: str) -> list[str]:
    """Return the clauses of an expression that can mix the series of different clusters."""
    code = re.sub(r'"[^"]*"', "", expression)
    aggregations = "sum|min|max|avg|count|count_values|group|stddev|stdvar|quantile|topk|bottomk"
    dropped = re.findall(r"\b(?:without|ignoring)\s*\(([^)]*)\)", code)
    return [
        *re.findall(rf"\b(?:{aggregations})\b(?!\s*without\b)", code),
        *re.findall(r"\b(?:on|scalar)(?=\s*\()", code),
        *re.findall(r"\b(?:job|namespace|cluster|kvstore_release)\b", ",".join(dropped)),
    ]


def test_no_alert_drops_the_labels_that_tell_clusters_apart() -> None:
    """Users choose those labels, so a rule lists the ones to drop: `without` and `ignoring`."""
    rules = [(rule["alert"], rule["expr"]) for path in ALERTS for rule in _alerts(path)]
    chart = (DEPLOY / "helm/templates/monitoring.yaml").read_text()
    chart_rules = re.findall(r"- alert: (\w+)\n +expr:(.*?)\n +(?:for|labels):", chart, re.DOTALL)
    assert len(chart_rules) == chart.count("- alert:")
    for name, expression in rules + chart_rules:
        assert _lost_labels(expression) == [], name


@pytest.mark.parametrize(
    "expression",
    ["sum by (service) (x)", "max(x) > 0", "x unless on (job) y", "sum without (namespace) (x)"],
)
def test_label_check_notices_a_lost_label(expression: str) -> None:
    assert _lost_labels(expression)


def test_warnings_page_names_existing_alerts() -> None:
    page = (ROOT / "docs" / "reference" / "warnings.md").read_text()
    named = set(re.findall(r"`((?:etcd|Kvstore)[A-Z]\w+)`", page))
    assert named
    assert named <= {rule["alert"] for path in ALERTS for rule in _alerts(path)}


def test_runbook_headings_match_the_alerts() -> None:
    pages = "\n".join(path.read_text() for path in RUNBOOKS.glob("*.md"))
    headings = re.findall(r"^## ((?:etcd|Kvstore)\w+)$", pages, re.MULTILINE)
    assert sorted(headings) == sorted({rule["alert"] for path in ALERTS for rule in _alerts(path)})


@pytest.mark.parametrize("path", sorted(RUNBOOKS.glob("*.md")), ids=lambda path: path.stem)
def test_runbook_commands_are_valid(path: Path) -> None:
    page = path.read_text().replace("\\\n", "")
    lines = COMMAND.findall("".join(BLOCK.findall(page)))
    for line in lines + re.findall(r"`(kvstore [^`]+)`", page):
        command: click.Command = cli
        context = click.Context(command)
        arguments = shlex.split(re.sub(r'"\$revision"|\bID\b', "7", line), comments=True)[1:]
        while isinstance(command, click.Group) and arguments:
            _, subcommand, arguments = command.resolve_command(context, arguments)
            assert subcommand is not None
            command = subcommand
        # Prose may mention a command without its arguments.
        with contextlib.suppress(click.MissingParameter):
            command.make_context(line, arguments)


@pytest.mark.parametrize("path", sorted(RUNBOOKS.glob("*.md")), ids=lambda path: path.stem)
def test_runbook_links_resolve(path: Path) -> None:
    for link, heading in re.findall(r"\]\(([^)#:]+)(?:#([^)]*))?\)", path.read_text()):
        target = path.parent / link
        assert target.exists(), link
        if heading:
            titles = re.findall(r"^#+ (.*)$", target.read_text().lower(), re.MULTILINE)
            anchors = {re.sub(r"[^\w -]", "", title).replace(" ", "-") for title in titles}
            assert heading in anchors, heading


def _check(*command: str | Path) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    # promtool reports duplicate rules without failing.
    assert "FAILED" not in result.stdout + result.stderr


@pytest.mark.long
def test_promtool_accepts_rules_and_every_alert_fires(tmp_path: Path) -> None:
    if shutil.which("promtool") is None:
        pytest.skip("promtool is not installed: it comes with Debian's package prometheus")
    tests = sorted(DEPLOY.glob("*-test.yaml"))
    # Rules are the only expressions that promtool checks without a server.
    panels = tmp_path / "panels.yaml"
    expressions = [
        {"record": f"panel:{number}", "expr": query}
        for number, query in enumerate(query for path in DASHBOARDS for query in _queries(path))
    ]
    panels.write_text(json.dumps({"groups": [{"name": "panels", "rules": expressions}]}))
    _check("promtool", "check", "config", DEPLOY / "prometheus.yaml")
    _check("promtool", "check", "rules", panels, *ALERTS)
    _check("promtool", "test", "rules", *tests)
    expected = "".join(path.read_text() for path in tests)
    names = {rule["alert"] for path in ALERTS for rule in _alerts(path)}
    assert names == set(re.findall(r'alertname="(\w+)"', expected))


FAILURE_COUNTERS: Final = (
    'kvstore_rest_requests_total{job="etcd", result="unavailable"}',
    'grpc_server_handled_total{job="etcd", grpc_code="Unavailable"}',
    'etcd_server_proposals_failed_total{job="etcd"}',
    'kvstore_overload_seconds_total{job="etcd"}',
    'kvstore_proposals_rejected_total{job="etcd"}',
    'kvstore_reads_rejected_total{job="etcd"}',
    'kvstore_passwords_rejected_total{job="etcd"}',
    'kvstore_queue_rejected_total{job="etcd", lane="a"}',
    'kvstore_gateway_requests_total{service="web", code="503"}',
    "kvstore_gateway_retry_budget_exhausted_total",
    "kvstore_gateway_connections_rejected_total",
    "kvstore_gateway_spans_dropped_total",
    "kvstore_gateway_log_lines_dropped_total",
)
SUSTAINED_ALERTS: Final = {
    "KvstoreRESTRequestsFail": 2,
    "etcdHighNumberOfFailedGRPCRequests": 2,
    "etcdHighNumberOfFailedProposals": 1,
    "KvstoreOverloaded": 1,
    "KvstoreRequestsRefused": 1,
    "KvstoreGatewayServiceFails": 1,
    "KvstoreGatewayRetriesExhausted": 1,
    "KvstoreGatewayFull": 1,
    "KvstoreGatewaySpansDropped": 1,
    "KvstoreGatewayLogLinesDropped": 1,
}
"""The alerts that those counters cause, each with its number of severities."""


@pytest.mark.long
@pytest.mark.parametrize(
    ("scrape_seconds", "outage_seconds"),
    [(15, 150), (60, 180), (150, 1500)],
)
def test_failure_alerts_ignore_a_brief_outage_but_not_a_long_one(
    scrape_seconds: int, outage_seconds: int, tmp_path: Path
) -> None:
    if shutil.which("promtool") is None:
        pytest.skip("promtool is not installed: it comes with Debian's package prometheus")
    start, end = 300, 1800
    times = range(0, end + 1, scrape_seconds)
    values = " ".join(str(1000 * min(max(time - start, 0), outage_seconds)) for time in times)
    fired = SUSTAINED_ALERTS if start + outage_seconds == end else {}
    firing = 'max_over_time(ALERTS{alertstate="firing", alertname!~".*NotScraped"}[1h])'
    check = {
        "expr": f"count by (alertname) ({firing})",
        "eval_time": f"{end}s",
        "exp_samples": [
            {"labels": f'{{alertname="{name}"}}', "value": count} for name, count in fired.items()
        ],
    }
    test = {
        "interval": f"{scrape_seconds}s",
        "input_series": [{"series": name, "values": values} for name in FAILURE_COUNTERS],
        "promql_expr_test": [check],
    }
    suite = {"rule_files": list(map(str, ALERTS)), "evaluation_interval": "15s", "tests": [test]}
    file = tmp_path / "test.yaml"
    file.write_text(json.dumps(suite))
    _check("promtool", "test", "rules", file)


TWO_CLUSTERS: Final = {
    'ALERTS{alertname="etcdNoLeader", alertstate="firing", job="etcd-staging"}': 1,
    'ALERTS{alertname="KvstoreBackupOld", alertstate="firing", job="kvstore-backup"}': 1,
    'kvstore_backup_last_success_timestamp_seconds{job="kvstore-backup", instance="a"}': -60,
    'kvstore_backup_last_success_timestamp_seconds{job="kvstore-backup", instance="b"}': -90_000,
    'etcd_server_proposals_committed_total{job="etcd", env="eu", instance="a"}': 9000,
    'etcd_server_proposals_applied_total{job="etcd", env="eu", instance="a"}': 8998,
    'etcd_server_proposals_committed_total{job="etcd", env="us", instance="b"}': 10,
    'etcd_server_proposals_applied_total{job="etcd", env="us", instance="b"}': 10,
    'kvstore_gateway_service_instances{job="gateway", env="eu", instance="a", service="web"}': 0,
    'kvstore_gateway_service_instances{job="gateway", env="us", instance="b", service="web"}': 2,
}


def test_panels_keep_two_clusters_apart(tmp_path: Path) -> None:
    if shutil.which("promtool") is None:
        pytest.skip("promtool is not installed: it comes with Debian's package prometheus")
    panels = {
        panel["title"]: panel["targets"][0]["expr"]
        for path in DASHBOARDS
        for panel in json.loads(path.read_text())["panels"]
        if panel.get("targets")
    }
    backups = '{job="kvstore-backup"}'
    expected = [
        ("Alerts", "etcd", {backups: 1}),
        ("Alerts", "etcd-staging", {backups: 1, '{job="etcd-staging"}': 1}),
        (
            "Last backup age",
            "etcd",
            {
                '{job="kvstore-backup", instance="a"}': 60,
                '{job="kvstore-backup", instance="b"}': 90_000,
            },
        ),
        (
            "Entries behind the leader",
            "etcd",
            {'{job="etcd", env="eu", instance="a"}': 2, '{job="etcd", env="us", instance="b"}': 0},
        ),
        ("Available instances", "gateway", {'{service="web"}': 0}),
    ]
    checks = [
        {
            "expr": re.sub(r"\$(instance|service)", ".*", panels[title]).replace("$job", job),
            "exp_samples": [{"labels": name, "value": value} for name, value in samples.items()],
        }
        for title, job, samples in expected
    ]
    series = [{"series": name, "values": str(value)} for name, value in TWO_CLUSTERS.items()]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    file = tmp_path / "test.yaml"
    file.write_text(json.dumps({"tests": [test]}))
    _check("promtool", "test", "rules", file)


def test_one_cluster_does_not_suppress_the_alerts_of_another() -> None:
    config = yaml.safe_load((DEPLOY / "alertmanager.yaml").read_text())
    lists = [config["route"]["group_by"], *(rule["equal"] for rule in config["inhibit_rules"])]
    for labels in lists:
        assert {"job", "namespace", "cluster", "env"} <= set(labels)


def test_alertmanager_example_is_valid() -> None:
    if shutil.which("amtool") is None:
        pytest.skip("amtool is not installed: it comes with Debian's prometheus-alertmanager")
    _check("amtool", "check-config", DEPLOY / "alertmanager.yaml")


def test_every_alert_has_an_end_to_end_test() -> None:
    sources = "".join(
        (ROOT / "tests" / "e2e" / "monitoring" / name).read_text()
        for name in ("test_prometheus.py", "test_incidents.py", "incidents/members.py")
    )
    provoked = set(re.findall(r"\w+", sources))
    names = {rule["alert"] for path in ALERTS for rule in _alerts(path)}
    members = {name for name in names if not name.startswith("KvstoreGateway")}
    assert {name for name in members if name not in provoked} == {"KvstoreProcessorBusy"}


def test_single_value_panels_query_only_the_present() -> None:
    """A range query also returns series that have ended, such as a former leader's."""
    for path in DASHBOARDS:
        for panel in json.loads(path.read_text())["panels"]:
            if panel["type"] in ("stat", "gauge", "bargauge"):
                assert all(each.get("instant") for each in panel["targets"]), panel["title"]
