"""The gateway's alerts and dashboard, checked against the output of a running worker."""

import asyncio
import json
import re
import shutil
import subprocess
from collections import defaultdict
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml

from kvstore.gateway.listeners import incoming_tls, open_sockets
from kvstore.gateway.proxy.load_balancer import FAILURES_MAX
from kvstore.gateway.telemetry import failing_services
from kvstore.shared.http.tls.settings import TlsSettings
from tests.kvstore.gateway.outcomes import outcome
from tests.kvstore.gateway.support import FakeInstance, echo_request
from tests.kvstore.gateway.workers import Gateways, running_gateways
from tests.support.certificates import Authority
from tests.support.waiting import until

DEPLOY = Path(__file__).parents[3] / "deploy"
ALERTS = DEPLOY / "gateway-alerts.yaml"
SELECTOR = re.compile(r"(kvstore_gateway_\w+)(?:\{([^}]*)\})?")
GROUPING = re.compile(r"\bby \(([^)]*)\)")
DROPPING = re.compile(r"\bwithout \(([^)]*)\)")
TARGET_LABELS = {"job", "instance"}


@pytest.fixture
async def gateways(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Gateways]:
    monkeypatch.setattr(failing_services, "POLL_SECONDS", 0.05)
    async with running_gateways(monkeypatch) as gateways:
        await gateways.db.put("gateway/routes/shop", "host: shop.test\nservice: web")
        yield gateways


def queries() -> list[tuple[str, set[str]]]:
    """Return each query with the labels that its annotations, legend or variable read."""
    dashboard = json.loads((DEPLOY / "gateway-dashboard.json").read_text())
    (group,) = yaml.safe_load(ALERTS.read_text())["groups"]
    sources = [
        *((rule["expr"], r"\$labels\.(\w+)", rule["annotations"]) for rule in group["rules"]),
        *(
            (target["expr"], r"\{\{(\w+)\}\}", target["legendFormat"])
            for panel in dashboard["panels"]
            for target in panel.get("targets", ())
        ),
        *(
            (variable["definition"], r", (\w+)\)", variable["definition"])
            for variable in dashboard["templating"]["list"]
            if "definition" in variable
        ),
    ]
    return [(query, set(re.findall(pattern, str(text)))) for query, pattern, text in sources]


async def exported_labels(gateways: Gateways, directory: Path) -> dict[str, set[str]]:
    """Return the label names of each metric after retries, an ejection and a gRPC call."""
    dead = await FakeInstance(echo_request).start()
    await dead.stop()
    await gateways.put("services/web/2", f"127.0.0.1:{dead.port}")
    cert, key = Authority(directory).pair("server")
    addresses = ["127.0.0.1:0", "https://127.0.0.1:0"]
    tls = incoming_tls(TlsSettings(port="client", cert_file=cert, key_file=key), addresses)
    running = await gateways.start(open_sockets("--listen", addresses, tls))
    assert (await running.metrics())[
        f'kvstore_gateway_certificate_seconds_left{{file="{cert}"}}'
    ] > 0
    for _ in range(20 * FAILURES_MAX):
        await running.status("http://shop.test/")
    running.worker._records.end(outcome(grpc_status="INTERNAL"))
    running.worker._dispatcher.errors.count("web", "1", 50, 50)
    revision = await gateways.db.put("gateway/routes/shop", "host: shop.test\nservice: web\n")
    await until(running.worker._failing_services.last_changes)
    assert (await running.metrics())[
        'kvstore_gateway_failing_service_revision{service="web"}'
    ] == revision
    exported: dict[str, set[str]] = defaultdict(set)
    for series in await running.metrics():
        exported[series.partition("{")[0]] |= {*re.findall(r'(\w+)="', series), *TARGET_LABELS}
    return dict(exported)


async def test_rejected_certificate_is_counted(gateways: Gateways, tmp_path: Path) -> None:
    authority, addresses = Authority(tmp_path), ["127.0.0.1:0", "https://127.0.0.1:0"]
    cert, key = authority.pair("server")
    tls = incoming_tls(TlsSettings(port="client", cert_file=cert, key_file=key), addresses)
    authority.pair("server", ends=datetime(2020, 1, 1, tzinfo=UTC))
    running = await gateways.start(open_sockets("--listen", addresses, tls))
    assert (await running.metrics())["kvstore_gateway_rejected_files"] == 1


async def test_every_label_in_alerts_and_dashboard_is_exported(
    gateways: Gateways, tmp_path: Path
) -> None:
    exported = await exported_labels(gateways, tmp_path)
    assert len(queries()) > 35
    for query, displayed in queries():
        groups = [set(names.split(", ")) for names in GROUPING.findall(query)]
        for name, matchers in SELECTOR.findall(query):
            matched = set(re.findall(r'(\w+)(?:=~?|!=|!~)"', matchers))
            assert displayed.union(matched, *groups) <= exported[name], query
        if dropped := DROPPING.findall(query):
            assert displayed.isdisjoint(", ".join(dropped).split(", ")), query
        elif re.search(r"\b(sum|max|min|count)\b", query):
            # An aggregation drops every label that it does not group by.
            assert displayed <= (groups[0] if groups else set()), query


async def test_alerts_fire_on_real_metrics(gateways: Gateways, tmp_path: Path) -> None:
    if shutil.which("promtool") is None:
        pytest.skip("promtool is not installed: it comes with Debian's package prometheus")
    await gateways.put("services/retired/1", "127.0.0.1:1")
    running = await gateways.start()
    healthy = await running.metrics()
    await gateways.db.delete("services/web/1")
    await gateways.db.delete("services/retired/1")
    await gateways.put("services/other/1", "127.0.0.1:1")
    await gateways.put("gateway/routes/new", "host: new.test\nservice: never-registered")
    await gateways.put("gateway/consumers/ada", "grups: [staff]")
    broken = await running.metrics()
    series = [
        {"series": name, "values": f"{_samples(healthy, name)} {_samples(broken, name)}"}
        for name in healthy | broken
    ]
    firing = [
        '{alertname="KvstoreGatewayServiceDown", service="web"}',
        '{alertname="KvstoreGatewayServiceDown", service="never-registered"}',
        '{alertname="KvstoreGatewayInvalidDocument", kind="consumers"}',
    ]
    query = 'count by (alertname, service, kind) (ALERTS{alertstate="firing"})'
    checks = [
        {"expr": query, "eval_time": at, "exp_samples": [{"labels": it, "value": 1} for it in due]}
        for at, due in (("4m", []), ("9m", firing))
    ]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    file = tmp_path / "test.yaml"
    file.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [test]}))
    command = ["promtool", "test", "rules", str(file)]
    result = await asyncio.to_thread(subprocess.run, command, capture_output=True, check=False)
    assert result.returncode == 0, (result.stdout + result.stderr).decode()


def _samples(metrics: dict[str, float], name: str) -> str:
    return " ".join([f"{metrics[name]:f}" if name in metrics else "stale"] * 5)
