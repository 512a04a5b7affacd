"""The lost members of a secure cluster return after ``kvstore recover``."""

import contextlib
import json
import signal
from functools import partial
from pathlib import Path

import pytest

from kvstore import connect
from tests.e2e.commands import kvstore
from tests.e2e.init_site import NAMES, Site
from tests.e2e.processes import READY_SECONDS, wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def first_finding(environ: dict[str, str], expected_id: str) -> list[dict[str, str]]:
    """Return the problems that doctor reports, if the first has this ID."""
    problems = json.loads(kvstore("doctor", "-w", "json", environ=environ).stdout)["problems"]
    return problems if problems and problems[0]["id"] == expected_id else []


def test_doctor_reports_the_split_first_with_any_credential(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path / "prod", stack)
        site.start(*NAMES)
        for member in site.members.values():
            member.end(signal.SIGKILL)
        done = kvstore("recover", str(site.directory / "n3/data"), "--yes")
        assert (done.returncode, b"'systemctl start kvstore'" in done.stderr) == (0, True)
        site.start("n3")
        with connect(config=site.admin, timeout=READY_SECONDS) as admin:
            admin.put("after", "the recovery")
        site.run("init", "client", str(site.directory), "recent", "--role=root")
        site.start("n1", "n2")

        admin_file = {"KVSTORE_CONFIG": str(site.admin)}
        recent_token = {"KVSTORE_CONFIG": str(site.directory / "clients/recent/client.yaml")}
        old_members = ",".join(f"https://127.0.0.1:{site.ports[it]}" for it in ("n1", "n2"))
        for environ, expected_id in (
            (admin_file, "separate-clusters"),
            (recent_token, "separate-clusters"),
            (admin_file | {"KVSTORE_TOKEN": "known-to-neither"}, "separate-clusters"),
            (admin_file | {"KVSTORE_ENDPOINTS": old_members}, "peer-of-other-cluster"),
        ):
            poll = partial(first_finding, environ, expected_id)
            problems = wait_for(expected_id, poll, READY_SECONDS, interval=1.0)
            assert problems[0]["severity"] == "critical"
            for advice in ("member replace", "--replace"):
                assert advice not in json.dumps(problems)

        for command in (("upgrade", "status", "n1"), ("member", "replace", "n3")):
            done = kvstore(*command, environ=admin_file)
            assert (done.returncode, b"2 different clusters" in done.stderr) == (1, True), done
