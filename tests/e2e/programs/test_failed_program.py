"""A program that never becomes ready under ``kvstore run`` leaves its service down."""

from pathlib import Path

import pytest

from kvstore.types import ServiceHealthRequest, calls
from tests.e2e.commands import Foreground
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PROGRAMS = {
    "crashes": ("-- false", "false exited with code 1"),
    "hangs": ("--ready-timeout=1s -- sleep 600", "sleep was not ready within 1s"),
    "missing": ("-- /missing", "/missing could not be started"),
}


def test_failed_start_is_the_reason(new_cluster: ClusterMaker, tmp_path: Path) -> None:
    cluster = new_cluster(size=1)
    run = f"--endpoints={cluster.urls[0]} run --prefix=app/ --address=127.0.0.1:1 --ready=false"
    run += " --optional=app/"

    def reasons() -> list[str]:
        with cluster.client() as client:
            services = client.call(calls.SERVICE_HEALTH, ServiceHealthRequest()).services
        return [each.reason for each in services if "failed" in each.reason]

    commands = [
        Foreground(f"{run} --service={name} {arguments}".split(), tmp_path / name)
        for name, (arguments, _) in PROGRAMS.items()
    ]
    try:
        wait_for("every service is down", lambda: len(reasons()) == len(PROGRAMS), 60.0)
        # The process that keeps running also reports a rejection, just after its failure.
        rejection = "1 process rejects the configuration, "
        wait_for("the rejection arrives", lambda: rejection in "".join(reasons()), 60.0)
        for reason, (name, (_, expected)) in zip(reasons(), PROGRAMS.items(), strict=True):
            evidence = rejection if name == "hangs" else ""
            assert reason.startswith(f"no instances, {evidence}127.0.0.1:1 failed: {expected}")
    finally:
        for command in commands:
            command.discard()
