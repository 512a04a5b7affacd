"""The first advice is a step that works."""

import pytest

from kvstore.health.cluster_checks import problems
from kvstore.health.models import (
    Certificate,
    ClientView,
    ClusterHealth,
    EndpointStatus,
    MemberHealth,
)
from kvstore.member.node.formatting import lost_data_advice
from tests.kvstore.health.support import (
    BAD_CERTIFICATE,
    a_cluster,
    a_member,
    down,
    failing,
    reported,
)


@pytest.mark.parametrize(
    "survivor",
    [a_member(1, damaged_files=1, alarms=("CORRUPT",)), failing(lost_data_advice("n3"))],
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
    assert "df -i" in findings[0].advice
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


SEED = a_member(1, is_restored=True, peer_urls=("https://n1:2380",))


def test_forgotten_joins_are_named_and_no_advice_stops_the_old_cluster():
    restored = a_cluster(SEED, down(2), down(3), leader="")
    view = ClientView(
        endpoints=(EndpointStatus(url="n1"), EndpointStatus(url="n2")),
        clusters=(("n2",), ("n1",)),
        other_clusters=(restored,),
    )
    for first, *others in (problems(restored), problems(a_cluster(down(1)), view)):
        assert first.title == "The restore is unfinished: n2 and n3 must still join n1"
        assert first.command == "kvstore recover --join=https://n1:2380 --data-dir=DIR"
        assert not any("systemctl" in each.advice + each.command for each in others)
    assert ": n3 must still join" in problems(a_cluster(SEED, down(3)))[0].title


@pytest.mark.parametrize(
    "members",
    [
        [SEED, down(3, client_urls=("https://n3:2379",))],
        [SEED, MemberHealth(id="4")],
        [SEED, a_member(2, is_restored=True, peer_urls=("https://n2:2380",)), down(3)],
    ],
    ids=["stopped after joining", "added later", "snapshot restore"],
)
def test_other_absent_members_are_not_advised_to_join(members):
    assert not any("--join" in each.command for each in problems(a_cluster(*members)))
