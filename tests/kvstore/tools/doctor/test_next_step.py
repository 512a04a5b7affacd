"""The first advice is a step that works."""

import pytest

from kvstore.member.node.startup.join import REPLACE
from kvstore.tools.doctor.cluster_checks import problems
from kvstore.tools.doctor.models import Certificate, ClientView, ClusterHealth, EndpointStatus
from tests.kvstore.tools.doctor.support import (
    BAD_CERTIFICATE,
    a_cluster,
    a_member,
    down,
    failing,
    reported,
)


@pytest.mark.parametrize(
    "survivor",
    [a_member(1, damaged_files=1, alarms=("CORRUPT",)), failing(REPLACE.format(member="n3"))],
)
def test_no_membership_change_is_suggested_without_a_quorum(survivor):
    for problem in problems(a_cluster(survivor, down(2), down(3), down(4), leader="")):
        for command in ("member replace", "member remove", "member add", "--replace"):
            assert command not in problem.advice + problem.command


def test_every_sign_of_an_expired_certificate_leads_to_renewal():
    expired = Certificate(port="peer", flag="--peer-cert-file", seconds_left=-1.0)
    endpoint = EndpointStatus(url="https://n1", error="expired", has_expired_certificate=True)
    for findings in (
        problems(a_cluster(a_member(2, certificates=(expired,)))),
        problems(a_cluster(failing(BAD_CERTIFICATE), down(3))),
        problems(a_cluster(failing(BAD_CERTIFICATE), down(2), down(3))),
        problems(ClusterHealth(), ClientView(endpoints=(endpoint,))),
        problems(a_cluster(), ClientView(certificate_seconds_left=-1.0)),
    ):
        assert "kvstore init renew" in findings[0].advice


def test_full_disk_is_not_fixed_by_deleting_keys():
    findings = problems(a_cluster(a_member(2, alarms=("NOSPACE",), disk_full_error="0 bytes free")))
    assert findings[0].command == "df -h"
    assert not any("keys" in each.advice for each in findings)


def test_only_a_recovered_single_voter_is_reported():
    recovered = a_member(1, is_restored=True)
    alone = a_cluster(recovered, count=1)
    assert reported(alone) == [("single-voter", "info", "")]
    endpoints = EndpointStatus(url="https://n1"), EndpointStatus(url="https://n2", error="down")
    assert reported(alone, ClientView(endpoints=endpoints))[0] == ("single-voter", "warning", "")
    assert problems(a_cluster(recovered)) == problems(a_cluster(count=1)) == ()


def test_recovery_is_unfinished_until_the_third_member_votes():
    recovered = a_member(1, is_restored=True)
    view = ClientView(
        endpoints=(EndpointStatus(url="https://n1"), EndpointStatus(url="https://n3", error="down"))
    )
    assert reported(a_cluster(recovered, count=2), view)[0] == ("two-voters", "warning", "")
    without_quorum = problems(a_cluster(recovered, down(2), count=2), view)
    assert all(each.id != "two-voters" for each in without_quorum)
    learner = a_member(3, role="learner", learner_seconds=31.0)
    assert problems(a_cluster(recovered, learner), view)[0].command == "kvstore member promote 3"
