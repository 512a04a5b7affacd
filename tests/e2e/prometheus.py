"""A real Prometheus that scrapes real nodes, with the rules in deploy/ scaled down to seconds."""

import json
import re
import shutil
from collections.abc import Callable, Collection, Sequence
from functools import cache
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode, urlsplit

import pytest
import yaml

from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.processes import POLL_SECONDS, Program, read_url, wait_for
from tests.support.chart import DEPLOY

RULES: Final = tuple(DEPLOY / f"{name}-alerts.yaml" for name in ("etcd", "kvstore"))
PROGRAM: Final = shutil.which("prometheus")
needs_prometheus: Final = pytest.mark.skipif(not PROGRAM, reason="prometheus is not installed")
READY_SECONDS: Final = 30.0
OF_A_BUSY_HOST: Final = frozenset(
    {
        "etcdGRPCRequestsSlow",
        "etcdHighCommitDurations",
        "etcdHighFsyncDurations",
        "etcdHighNumberOfLeaderChanges",
        "etcdMemberCommunicationSlow",
        "KvstoreDiskHangs",
        "KvstoreMemberStalls",
        "KvstoreRESTRequestsSlow",
    }
)
"""The alerts that other tests on the same machine can cause."""

DURATION: Final = re.compile(r"(?<=\[)\d+[smhd]|(?<=offset )\d+[smhd]")


def load_fast_rules(path: Path, window: str) -> dict[str, Any]:
    """Load a rule file, changing its rules to look back ``window`` and fire immediately."""
    loaded: dict[str, Any] = yaml.safe_load(path.read_text())
    for rule in (rule for group in loaded["groups"] for rule in group["rules"]):
        rule["expr"] = DURATION.sub(window, rule["expr"])
        rule.pop("for", None)
    return loaded


@cache
def _fast_rules_text(path: Path, window: str | None) -> str:
    return path.read_text() if window is None else json.dumps(load_fast_rules(path, window))


class Prometheus(Program):
    """A Prometheus that scrapes members and other jobs' host:port targets twice per second.

    Rules look back ``window`` instead of minutes, hours or days. With None, they are unchanged.
    """

    def __init__(
        self, directory: Path, cluster: Cluster, window: str | None = "5s", **others: Sequence[str]
    ) -> None:
        assert PROGRAM is not None, "prometheus is not installed"
        targets = {"etcd": [urlsplit(url).netloc for url in cluster.urls], **others}
        self._count = sum(map(len, targets.values()))
        directory.mkdir()
        for path in RULES:
            (directory / path.name).write_text(_fast_rules_text(path, window))
        jobs: list[dict[str, Any]] = [
            {"job_name": job, "static_configs": [{"targets": list(addresses)}]}
            for job, addresses in targets.items()
        ]
        if cluster.tls is not None:
            jobs[0] |= {"scheme": "https", "tls_config": {"ca_file": cluster.tls.ca_file}}
        times = "scrape_interval", "scrape_timeout", "evaluation_interval"
        config = {
            "global": dict.fromkeys(times, "500ms"),
            "rule_files": [path.name for path in RULES],
            "scrape_configs": jobs,
        }
        file = directory / "prometheus.yaml"
        file.write_text(yaml.safe_dump(config))
        address = f"{HOST}:{free_ports(1)[0]}"
        self._url = f"http://{address}/api/v1"
        command = [
            PROGRAM,
            f"--config.file={file}",
            f"--storage.tsdb.path={directory / 'data'}",
            f"--web.listen-address={address}",
        ]
        super().__init__("prometheus", command, directory / "log")

    def start(self) -> None:
        """Start Prometheus and wait until it has tried to scrape every target."""
        super().start()
        self.wait_output("Server is ready to receive web requests.", READY_SECONDS)
        wait_for(
            "all targets are scraped", lambda: len(self.query("up")) == self._count, READY_SECONDS
        )

    def _get(self, path: str) -> Any:
        return json.loads(read_url(f"{self._url}/{path}", 10))["data"]

    def names(self) -> set[str]:
        """Return the names of all scraped series."""
        return set(self._get("label/__name__/values"))

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Evaluate an instant query."""
        samples = self._get("query?" + urlencode({"query": expression}))["result"]
        assert isinstance(samples, list)
        return samples

    def firing(self) -> dict[str, dict[str, Any]]:
        """Return the firing alerts by name."""
        alerts = self._get("alerts")["alerts"]
        return {it["labels"]["alertname"]: it for it in alerts if it["state"] == "firing"}

    def active(self) -> set[str]:
        """Return the names of the pending and firing alerts."""
        return {it["labels"]["alertname"] for it in self._get("alerts")["alerts"]}

    def fired(self, state: str = "firing") -> set[str]:
        """Return the names of the alerts that have ever been in a state."""
        samples = self.query(f'max_over_time(ALERTS{{alertstate="{state}"}}[1h])')
        return {it["metric"]["alertname"] for it in samples}

    def wait_firing(
        self,
        expected: Collection[str],
        seconds: float = 20.0,
        on_poll: Callable[[], object] = lambda: None,
        interval: float = POLL_SECONDS,
    ) -> None:
        """Wait until each of the given alerts has fired, ignoring other alerts.

        ``on_poll`` is called repeatedly while waiting.
        """
        missed = set(expected)

        def all_fired() -> bool:
            on_poll()
            for name, alert in self.firing().items():
                annotations = " ".join(alert["annotations"].values())
                assert "<" not in annotations, f"{name} has an invalid template: {annotations}"
                missed.discard(name)
            return not missed

        try:
            wait_for("all alerts have fired", all_fired, seconds, interval=interval)
        except AssertionError as error:
            error.add_note(f"not fired: {sorted(missed)}")
            raise
