"""The advice of ``kvstore upgrade status``."""

import itertools
from typing import Any

import pytest

from kvstore.health.models import MemberHealth
from kvstore.health.readiness import LAG_ENTRIES_MAX
from kvstore.tools.upgrade.progress import next_step, other_programs, stop_obstacle
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION

NEW = {"version": "0.10.0", "newest_format": 9}
DOWN = {"reachable": False}


def cluster(*changes: dict[str, Any]) -> list[MemberHealth]:
    """Return healthy members of an old version, led by n1, with one set of changes each."""
    members = []
    for number, change in enumerate(changes, 1):
        fields: dict[str, Any] = {
            "id": f"n{number}",
            "role": "leader" if number == 1 else "follower",
            "reachable": True,
            "leader": "n1",
            "version": "0.9.0",
            "state_format": 8,
            "newest_format": 8,
        }
        members.append(MemberHealth(**fields | change))
    return members


@pytest.mark.parametrize("voters", range(1, 6))
def test_member_can_stop_only_if_a_majority_of_voters_remains(voters):
    for states in itertools.product([{}, DOWN], repeat=voters):
        members = cluster(*states, {"role": "learner"}, {"role": "replica"})
        for stopped in members:
            remaining = sum(each.reachable and each is not stopped for each in members[:voters])
            assert (not stop_obstacle(members, stopped)) == (remaining > voters / 2)


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ({"version": ""}, "n3 does not report"),
        ({"rebuilding": True}, "n3 is rebuilding"),
        ({"alarms": ("CORRUPT",)}, "n3 has corrupt"),
        ({"disk_full_error": "full"}, "n3 has a full disk"),
        ({"disk_waits_seconds": 5}, "n3 has a stalled disk"),
        ({"leader": ""}, "n3 has no leader"),
        ({"lag": LAG_ENTRIES_MAX + 1}, "n3 is catching up"),
        ({"not_linked": ("n2",)}, "not connected"),
    ],
)
def test_responding_is_not_enough_to_count_toward_the_quorum(fault, reason):
    members = cluster({}, {}, fault)
    assert reason in stop_obstacle(members, members[0])
    assert stop_obstacle(members, members[2]) == ""


@pytest.mark.parametrize(
    ("changes", "step"),
    [
        (({}, {}, {}), "install 0.10.0 on n2,"),
        (({}, DOWN, {}), "wait, because n2 does not respond"),
        (({}, NEW, {}), "install 0.10.0 on n3,"),
        (({}, NEW, NEW), "install 0.10.0 on n1,"),
        (({}, {"version": "0.11.0"}, {}), "install 0.11.0 on n3,"),
        (({}, {"version": "9.0.0"}, {}), "stop all members and start 9.0.0, or upgrade them to"),
        (({}, NEW, NEW | {"not_linked": ("n2",)}), "wait, because n1 cannot be stopped"),
        (({}, {"startup_errors": ("no key",)}, {}), "n2, which would not restart: no key"),
        (({},), "briefly unavailable"),
        ((NEW, NEW, NEW, {"role": "replica"}), "install 0.10.0 on n4,"),
        ((NEW, NEW, NEW), "kvstore upgrade finalize"),
        ((NEW | {"state_format": 6},), "wait, because the cluster is raising its state format"),
        ((NEW | {"state_format": 9},), "nothing; every member runs 0.10.0, and there is no newer"),
    ],
)
def test_next_step(changes, step):
    assert step in next_step(cluster(*changes), "0.10.0")


def started(seconds_ago: float, change: dict[str, Any] | None = None) -> dict[str, Any]:
    return {"up_seconds": seconds_ago} | (change or {})


@pytest.mark.parametrize(
    ("changes", "step"),
    [
        ((started(9000), started(60, NEW), started(9000)), "install 0.10.0 on n3,"),
        ((started(500, NEW), started(60), started(600, NEW)), "install 0.9.0 on n3,"),
        ((started(500, NEW), started(60), started(30)), "install 0.9.0 on n1,"),
        ((started(9000), started(60), started(600, NEW)), "install 0.9.0 on n3,"),
    ],
)
def test_next_step_follows_the_direction_of_the_restarts(changes, step):
    assert next_step(cluster(*changes), "0.10.0").startswith(step)


def test_only_the_previous_release_is_upgraded_one_member_at_a_time():
    previous = {"version": PREVIOUS_VERSION}
    assert next_step(cluster(previous, previous, previous), KVSTORE_VERSION).startswith("install")
    assert "cannot run beside 0.9.0" in next_step(cluster(previous, {}, previous), KVSTORE_VERSION)


def test_finished_rollback_is_not_mistaken_for_an_upgrade():
    assert next_step(cluster({}, {}, {}), "0.10.0").endswith("rolled back, you are done")
    assert next_step(cluster({}, {}, {}), "0.9.0").startswith("nothing")


@pytest.mark.parametrize(
    ("current", "newest", "programs"),
    [
        (7, 7, ["every host", "gateways"]),
        (8, 8, ["every host", "gateways"]),
        (9, 9, ["every host", "gateways"]),
        (10, 10, ["gateways"]),
        (9, 10, ["every host", "gateways"]),
    ],
)
def test_only_a_new_state_format_requires_upgrading_backups(current, newest, programs):
    advice = other_programs(current, newest)
    assert len(advice) == len(programs)
    assert all(map(str.startswith, advice, programs, strict=False))
