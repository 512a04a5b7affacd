"""Prometheus with the shipped alerts."""

import json
from typing import Any, Final
from urllib.parse import quote

import yaml

from tests.e2e.drills.machine import ROOT
from tests.e2e.drills.site import Site
from tests.e2e.processes import READY_SECONDS, Program, wait_for
from tests.e2e.prometheus import OF_A_BUSY_HOST
from tests.e2e.week.traffic import get

PORT: Final = 9090
GATEWAY_METRICS_PORTS: Final = (9100, 9101)


def prometheus(site: Site) -> Program:
    """Return a Prometheus that scrapes the members and the gateways."""
    members = {
        "job_name": "etcd",
        "scheme": "https",
        "tls_config": {"ca_file": "prod/ca.pem"},
        "static_configs": [{"targets": [f"{each.host}:2379" for each in site.founders]}],
    }
    gateways = {
        "job_name": "kvstore-gateway",
        "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in GATEWAY_METRICS_PORTS]}],
    }
    config = {"global": {"scrape_interval": "3s"}, "scrape_configs": [members, gateways]}
    (file := site.directory / "prometheus.yaml").write_text(json.dumps(config))
    options = (
        f"--config.file={file}",
        f"--storage.tsdb.path={site.directory / 'prometheus'}",
        f"--web.listen-address=127.0.0.1:{PORT}",
    )
    return Program("prometheus", ("prometheus", *options), site.directory / "prometheus.log")


def active_alerts(site: Site) -> list[str]:
    """Return the alerts whose condition holds after the next scrape, however briefly."""
    _, now = _query("time()")
    scraped = f"up == 1 and timestamp(up) > {now}"
    targets = len(site.founders) + len(GATEWAY_METRICS_PORTS)
    wait_for("a scrape", lambda: len(_query(scraped)) == targets, READY_SECONDS, interval=0.5)
    return [
        f"{rule['alert']} {series['metric']}"
        for path in sorted(ROOT.glob("deploy/*-alerts.yaml"))
        for group in yaml.safe_load(path.read_text())["groups"]
        for rule in group["rules"]
        if rule["alert"] not in OF_A_BUSY_HOST
        for series in _query(rule["expr"])
    ]


def _query(expression: str) -> list[Any]:
    status, body = get(PORT, f"/api/v1/query?query={quote(expression)}")
    assert status == 200, body
    return list(json.loads(body)["data"]["result"])
