"""``doctor`` and ``upgrade status`` agree on whether a member is ready."""

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.client import Client
from kvstore.health.cluster_checks import problems
from kvstore.health.readiness import LAG_ENTRIES_MAX, member_problem
from kvstore.tools.doctor.diagnose import survey
from kvstore.tools.upgrade.progress import next_step, stop_obstacle
from tests.kvstore.health.support import a_cluster, a_member, reported

STALLED = {"failed_checks": ("commits failed: stalled",)}
FAULTS = [
    STALLED,
    {"reachable": False},
    {"rebuilding": True},
    {"alarms": ("CORRUPT",)},
    {"disk_full_error": "full"},
    {"disk_waits_seconds": 5.0},
    {"leader": "", "has_leader": False},
    {"leader": "", "failed_checks": ("/readyz did not finish within 2 s",)},
    {"lag": LAG_ENTRIES_MAX + 1},
    {"peer_url_error": "Connection refused"},
]


@given(st.lists(st.sampled_from(FAULTS), max_size=3))
def test_doctor_reports_exactly_the_members_that_forbid_a_stop(faults):
    third = a_member(3, **{name: value for fault in faults for name, value in fault.items()})
    cluster = a_cluster(third)
    is_reported = any(it.member == "n3" and it.severity != "info" for it in problems(cluster))
    is_stop_forbidden = bool(stop_obstacle(cluster.members, cluster.members[0]))
    assert is_reported == is_stop_forbidden == bool(member_problem(third)) == bool(faults)


def test_failed_check_is_named():
    [problem] = problems(a_cluster(a_member(3, **STALLED)))
    assert problem.title == "n3 fails its readiness check (commits failed: stalled)"


def test_learner_is_not_ready_but_is_no_fault():
    learner = a_member(4, role="learner", failed_checks=("non_learner failed: learner",))
    cluster = a_cluster(learner)
    assert member_problem(learner) == "is a learner"
    assert reported(cluster) == []
    assert next_step(cluster.members, "0.2.0").startswith("install 0.2.0 on n2")


@pytest.mark.parametrize(
    ("status", "body", "problem"),
    [
        (200, b"ok\n", ""),
        (503, b"[+]memory ok\n[-]commits failed: stalled\n\n", "(commits failed: stalled)"),
    ],
)
def test_readyz_is_requested_from_a_version_that_does_not_report_it(status, body, problem):
    responses = {
        "/v1/cluster/health": (200, msgspec.json.encode(a_cluster())),
        "/readyz": (status, body),
    }

    class OlderMember(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            code, content = responses[self.path]
            self.send_response(code)
            self.end_headers()
            self.wfile.write(content)

    with HTTPServer(("127.0.0.1", 0), OlderMember) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            with Client([f"http://127.0.0.1:{server.server_port}"]) as client:
                members = survey(client, cluster=False).health.members
        finally:
            server.shutdown()
    assert members[0].problem == (problem and f"fails its readiness check {problem}")
