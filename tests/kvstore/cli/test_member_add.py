"""``member add`` does not stop a cluster with one voter by accident."""

import pytest

from kvstore.types import Member, MemberAddResponse, MemberListResponse

NEW_URL = "http://10.0.0.9:2380"


@pytest.mark.parametrize(
    ("voters", "learners", "option", "is_added"),
    [
        (1, 0, "", False),
        (1, 1, "", False),
        (1, 0, "--learner", True),
        (1, 0, "--replica", True),
        (1, 0, "--force", True),
        (2, 0, "", True),
    ],
)
def test_second_voter_needs_an_option(fake, run, voters, learners, option, is_added):
    members = [
        Member(
            ID=each, name=f"n{each}", peerURLs=(f"http://n{each}:2380",), isLearner=each > voters
        )
        for each in range(1, voters + learners + 1)
    ]
    added = Member(ID=9, peerURLs=(NEW_URL,))
    fake.responses["member_list"] = MemberListResponse(members=members)
    fake.responses["member_add"] = MemberAddResponse(member=added, members=[*members, added])
    code, _, error = run("member", "add", "new", f"--peer-urls={NEW_URL}", *option.split())
    assert code == (0 if is_added else 2)
    assert any(call[0] == "member_add" for call in fake.calls) == is_added
    assert ("Use --promote" in error) == (not is_added)
