"""The store's dashboards and alerts use only labels that members or Prometheus provide."""

import json
import re
import ssl
from collections import defaultdict
from typing import Any, Final, NamedTuple
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
import yaml

from kvstore.client import Client
from kvstore.member.backup.metrics import BackupMetrics
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.processes import wait_for
from tests.e2e.prometheus import RULES
from tests.support import chart
from tests.support.certificates import Authority

type Labels = dict[str, set[str]]
"""The values of each label."""

DASHBOARDS: Final = [chart.DEPLOY / f"{name}-dashboard.json" for name in ("cluster", "member")]
SELECTOR: Final = re.compile(
    r"\b(up\b|ALERTS|(?:kvstore|etcd|grpc_server|process)_\w+)(?:\{([^}]*)\})?"
)
MATCHER: Final = re.compile(r'(\w+)(=~|!~|!=|=)"([^"]*)"')
GROUPING: Final = re.compile(r"\b(by|without|on) \(([^)]*)\)")
TARGET_LABELS: Final = {"job", "instance"}
OPTIONAL_LABELS: Final = {"namespace", "pod", "cluster"}
"""Only some setups add these, so a query may group by them but not display or match them."""


class Query(NamedTuple):
    """A panel or alert query, and the labels that its legend or annotations display."""

    title: str
    expression: str
    displayed: set[str]


def _queries() -> list[Query]:
    queries = [
        Query(
            panel["title"], it["expr"], set(re.findall(r"\{\{ ?(\w+)", it.get("legendFormat", "")))
        )
        for path in DASHBOARDS
        for panel in json.loads(path.read_text())["panels"]
        for it in panel["targets"]
    ]
    return queries + [
        Query(it["alert"], it["expr"], set(re.findall(r"\$labels\.(\w+)", str(it["annotations"]))))
        for path in RULES
        for group in yaml.safe_load(path.read_text())["groups"]
        for it in group["rules"]
    ]


@pytest.fixture(scope="module")
def exported(
    new_cluster_of_module: ClusterMaker, tmp_path_factory: pytest.TempPathFactory
) -> dict[str, Labels]:
    """Collect the labels of each metric from real members, the backup service and Prometheus."""
    authority = Authority(tmp_path_factory.mktemp("certificates"))
    cert, key = authority.pair("member")
    flags = [f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={authority.file}"]
    tls = authority.client("client")
    cluster = new_cluster_of_module(size=2, flags=[*flags, "--bcrypt-cost=4"], tls=tls)
    leader = cluster.leader()
    context = ssl.create_default_context(cafile=authority.file)
    context.load_cert_chain(cert, key)
    with leader.client() as client:
        token = client.token_create("web", ["root"], 86_400).token
        add_users(client)
    with Client([leader.client_url], 10, tls=tls, token=token) as client:
        client.put(b"a", b"1")
    with pytest.raises(HTTPError, match=r"40[13]") as raised:
        urlopen(f"{leader.client_url}/v1/kv/a", timeout=10, context=context)
    raised.value.close()
    wait_for("a token in use", lambda: "kvstore_token_seconds_left" in str(leader.metrics()), 60)
    samples = [*leader.metrics(), "up", 'ALERTS{alertname="etcdNoLeader",alertstate="firing"}']
    samples.append("kvstore_replica_memory_used_ratio")  # Only a replica with a limit has it.
    samples += [sample.name for family in BackupMetrics().collect() for sample in family.samples]
    metrics: dict[str, Labels] = {}
    for sample in samples:
        labels = metrics.setdefault(sample.partition("{")[0], defaultdict(set))
        for name, _, value in MATCHER.findall(sample):
            labels[name].add(value)
    return metrics


def _problems(query: Query, exported: dict[str, Labels]) -> list[str]:
    problems = []
    available = set(TARGET_LABELS)
    for metric, matchers in SELECTOR.findall(query.expression):
        if metric not in exported:
            problems.append(f"no metric {metric}")
            continue
        labels = exported[metric]
        available |= labels.keys()
        for name, operator, pattern in MATCHER.findall(matchers):
            if name in TARGET_LABELS:
                continue
            if name not in labels:
                problems.append(f"{metric} has no label {name}")
            elif operator.startswith("=") and metric != "ALERTS":
                for each in sorted(set(pattern.split("|"))):
                    regex = each if operator == "=~" else re.escape(each)
                    if not any(re.fullmatch(regex, value) for value in labels[name]):
                        problems.append(f"no {name}={each}")
    result = set(available)
    for keyword, listed in GROUPING.findall(query.expression):
        names = set(re.findall(r"\w+", listed))
        problems += [f"cannot group by {name}" for name in names - available - OPTIONAL_LABELS]
        if keyword == "without":
            if "group_right" not in query.expression:
                result -= names
            # The chart's ServiceMonitor adds `pod`, which differs between members like `instance`.
            if "instance" in names and "pod" not in names:
                problems.append("aggregates instances but not pods")
        elif keyword == "by" and "group_right" not in query.expression:
            result &= names
    if re.match(r"(sum|min|max|count)\(", query.expression):
        result.clear()
    return problems + [f"cannot display {name}" for name in query.displayed - result]


def test_queries_use_only_existing_labels(exported: dict[str, Labels]) -> None:
    problems = [(query.title, it) for query in _queries() for it in _problems(query, exported)]
    assert problems == []


@pytest.mark.parametrize(
    ("expression", "displayed", "problem"),
    [
        ("sum by (status) (kvstore_http_responses_total)", set(), "cannot group by status"),
        ('kvstore_members{kind="voter"}', set(), "kvstore_members has no label kind"),
        ('kvstore_members{role="observer"}', set(), "no role=observer"),
        ("sum by (role) (kvstore_members)", {"instance"}, "cannot display instance"),
        ("max without (instance) (kvstore_alarms)", set(), "aggregates instances but not pods"),
    ],
)
def test_wrong_labels_are_detected(
    exported: dict[str, Labels], expression: str, displayed: set[str], problem: str
) -> None:
    assert _problems(Query("", expression, displayed), exported) == [problem]


def test_members_export_no_label_that_prometheus_would_rename(exported: dict[str, Labels]) -> None:
    added = TARGET_LABELS | OPTIONAL_LABELS | {"service", "endpoint", "container"}
    assert {name for labels in exported.values() for name in labels} & added == set()


def _job_names(config: dict[str, Any]) -> list[str]:
    return [job["job_name"] for job in config["scrape_configs"]]


def test_job_matchers_select_the_right_job_of_each_setup() -> None:
    example = yaml.safe_load((chart.DEPLOY / "prometheus.yaml").read_text())
    compose = yaml.safe_load((chart.DEPLOY.parent / "docker-compose.yml").read_text())
    resources = chart.resources_of(chart.manifest_of("kvstore-secure").read_text())
    (endpoint,) = chart.only(resources, "ServiceMonitor")["spec"]["endpoints"]
    jobs = _job_names(example)
    jobs += _job_names(yaml.safe_load(compose["configs"]["prometheus"]["content"]))
    jobs += [it["replacement"] for it in endpoint["relabelings"] if it["targetLabel"] == "job"]
    for query in _queries():
        for pattern in set(re.findall(r'job=~"([^"]*)"', query.expression)) - {"$job"}:
            members = ["etcd", "etcd", "etcd-kvstore"]
            expected = ["kvstore-backup"] if "Backup" in query.title else members
            assert [job for job in jobs if re.fullmatch(pattern, job)] == expected, query.title


def test_all_jobs_means_only_the_jobs_of_members() -> None:
    # With a catch-all, `up` and process_* would include every target that Prometheus scrapes.
    for path in DASHBOARDS:
        variables = json.loads(path.read_text())["templating"]["list"]
        (job,) = [variable for variable in variables if variable["name"] == "job"]
        assert job["definition"] == "label_values(etcd_server_has_leader, job)"
        assert "allValue" not in job
