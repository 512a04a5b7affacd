"""Tests for the simulator's workloads and the history that they record."""

from itertools import pairwise
from math import inf

import msgspec
import pytest

from kvstore.types import (
    Event,
    EventType,
    KeyValue,
    ResponseHeader,
    WatchCreateRequest,
    WatchResponse,
)
from tests.checking.history import History, Outcome, Watch
from tests.checking.violation import ViolationError
from tests.sim import workloads
from tests.sim.client import WORKER
from tests.sim.feed import seen_revision
from tests.sim.profile import PROFILES, Profile
from tests.sim.run import Report, run
from tests.sim.world import World
from tests.support.virtual_loop import VirtualLoop

CALLS = {
    "register": {"put", "range", "delete_range"},
    "append": {"range", "txn"},
    "bank": {"range", "txn"},
    "transactions": {"txn"},
    "leases": {
        "lease_grant",
        "put",
        "lease_keep_alive",
        "lease_time_to_live",
        "lease_leases",
        "lease_revoke",
    },
    "locks": {"lock", "unlock", "txn", "lease_keep_alive"},
    "candidate": {"campaign", "proclaim", "leader", "resign"},
    "observer": set(),
    "watches": set(),
    "administrator": {
        "user_add",
        "user_delete",
        "user_grant_role",
        "user_revoke_role",
        "user_change_password",
        "role_add",
        "role_delete",
        "role_grant_permission",
        "role_revoke_permission",
        "auth_enable",
        "auth_disable",
        "authenticate",
    },
    "visitor": {"put", "range", "delete_range", "txn"},
    "policies": {
        "policy_set",
        "policy_change",
        "policy_delete",
        "put",
        "txn",
        "batch",
        "delete_range",
    },
    "rollouts": {"rollout_start", "rollout_status", "rollout_update", "config_report"},
    "teams": {"policy_set", "policy_delete", "token_create", "token_rotate", "token_revoke"},
    "changes": {"change", "put", "policy_set"},
    "noisy": {"put"},
    "compaction": {"compact", "defragment"},
    "backups": set(),
    "hashes": {"hash_kv"},
    "large": {"put", "txn", "range", "delete_range", "lease_grant", "lease_revoke"},
    "members": {"member_add", "member_remove", "member_promote", "member_list", "member_update"},
    "leadership": {"status", "move_leader"},
    "drills": {"put", "delete_range", "compact", "lease_grant", "lease_keep_alive", "move_leader"},
    "history": {"put"},
}
"""The calls that each workload completes without faults."""
GUARDED = ["administrator", "visitor", "register"]
"""Some of these need authentication to be enabled."""
ALONE = ["drills", "history"]
"""These disrupt the cluster, so each has its own profile."""
OTHERS = [name for name in CALLS if name not in (*GUARDED, *ALONE, "rollouts", "teams", "changes")]


def calm(*names: str, seconds: float = 40.0, seed: int = 1, **settings: object) -> Report:
    """Run some workloads without faults."""
    profile = Profile(
        name="calm",
        seconds=seconds,
        faults={},
        workloads=dict.fromkeys(names, 2 if len(names) == 1 else 1),
        settings=settings,
    )
    report = run(seed, profile)
    assert report.violation is None, report.violation
    return report


def test_every_workload_is_described() -> None:
    assert CALLS.keys() == workloads.WORKLOADS.keys()


@pytest.mark.long
@pytest.mark.parametrize(
    "names",
    [
        *(OTHERS[first::3] for first in range(3)),
        GUARDED,
        ["rollouts", "hashes"],
        ["teams"],
        ["changes"],
    ],
)
def test_workloads_complete_their_calls(names: list[str]) -> None:
    report = calm(*names, seconds=30.0, seed=2)
    done = {call.method for call in report.history.operations if call.outcome is Outcome.OK}
    for name in names:
        assert CALLS[name] <= done, name
    for call in report.history.operations:
        assert (call.returned_at == inf) == (call.outcome is Outcome.UNKNOWN)


@pytest.mark.long
def test_every_drill_completes_its_calls() -> None:
    report = run(2, msgspec.structs.replace(PROFILES["recovery"], seconds=80.0))
    assert report.violation is None, report.violation
    done = {call.method for call in report.history.operations if call.outcome is Outcome.OK}
    assert CALLS["drills"] <= done


def test_client_has_one_call_in_flight_and_is_renumbered_after_unknown_outcome() -> None:
    profile = Profile(
        name="rough",
        faults={"crash": 1, "partition": 1},
        fault_every_seconds=1.0,
        workloads={"register": 3, "locks": 2},
    )
    report = run(2, profile)
    assert report.violation is None, report.violation
    busy_until: dict[int, float] = {}
    for call in report.history.operations:
        assert busy_until.get(call.client, 0.0) <= call.called_at
        busy_until[call.client] = call.returned_at
    assert inf in busy_until.values(), "no outcome was ever unknown"


@pytest.mark.long
def test_watchers_open_close_and_resume() -> None:
    # Any change to a node's timing changes which seeds end with an open watch.
    reports = [calm("watches", "register", "compaction", seed=seed) for seed in range(1, 6)]
    assert any(report.situations["watcher resumed"] for report in reports)
    assert any(report.situations["watcher compacted"] for report in reports)
    histories = [report.history.watches for report in reports]
    assert {watch.ended for watches in histories for watch in watches} >= {"", "closed"}
    for watches in histories:
        again = [watch for watch in watches if watch.client == watches[0].client]
        for before, after in pairwise(again):
            assert before.ended_at <= after.opened_at
            if seen_revision(before):
                assert after.request.start_revision == seen_revision(before) + 1
        assert any(response.events for watch in watches for _, response in watch.responses)


def test_worker_continues_with_authentication_enabled() -> None:
    report = calm("administrator", "register", seconds=15.0)
    users = {
        call.user
        for call in report.history.operations
        if call.method == "put" and call.outcome is Outcome.OK
    }
    assert WORKER[0] in users


def test_hundreds_of_keys_are_deleted_in_slices() -> None:
    profile = Profile(
        name="slow", faults={}, workloads={"large": 1}, clock_costs=(0.000_3,), seconds=10.0
    )
    report = run(1, profile)
    assert report.violation is None, report.violation
    assert report.situations["huge command"]


# --- truth ----------------------------------------------------------------------------------------


def test_ground_truth_survives_compaction() -> None:
    report = calm("register", "compaction", seconds=10.0)
    truth = report.history.truth
    assert list(truth) == list(range(2, len(truth) + 2))
    assert report.situations["compaction applied"]
    for call in report.history.operations:
        if call.method == "put" and call.outcome is Outcome.OK and call.request.value:
            (event,) = truth[call.response.header.revision]
            assert event.kv is not None
            assert (event.kv.key, event.kv.value) == (call.request.key, call.request.value)


def falsify_truth(history: History, revision: int) -> None:
    """Falsify the ground truth of a revision."""
    kv = KeyValue(b"register/0", 2, revision, 1, b"never written")
    history.truth[revision] = [Event(EventType.PUT, kv)]


def test_divergent_apply_is_detected_immediately() -> None:
    profile = Profile(name="calm", seconds=3.0, faults={}, workloads={"register": 1})
    loop = VirtualLoop()
    world = World(loop, 1, profile, [])
    begun = world.truth.on_turn
    turns = 0

    def falsify(host: object) -> None:
        nonlocal turns
        turns += 1
        if turns == 100:
            falsify_truth(world.history, world.truth.revision + 1)
        begun(host)  # type: ignore[arg-type]  # it is a Host

    world.truth.on_turn = falsify  # type: ignore[method-assign]
    try:
        with pytest.raises(ViolationError, match=r"equality: .*=never written"):
            loop.run_until_complete(world.run())
    finally:
        loop.close()


def test_divergent_recovery_is_detected() -> None:
    profile = Profile(name="calm", seconds=3.0, faults={}, workloads={"register": 1})
    loop = VirtualLoop()
    world = World(loop, 1, profile, [])

    async def run_and_restart() -> None:
        await world.run()
        falsify_truth(world.history, 5)
        host = world.cluster[1]
        world.crash(host)
        await world.machines.start(host)
        await world.cluster.wait(lambda: world.violated.done())

    try:
        loop.run_until_complete(run_and_restart())
        assert "never written" in str(world.violated.result())
    finally:
        loop.close()


# --- watch progress -------------------------------------------------------------------------------


def test_fragmented_revision_may_be_incomplete() -> None:
    events = [Event(EventType.PUT, KeyValue(b"k", 7, 7, 1, b"v"))]
    watch = Watch(1, 0, WatchCreateRequest(b"k"), 0.0)
    assert seen_revision(watch) == 0
    watch.responses.append((0.0, WatchResponse(ResponseHeader(revision=4), created=True)))
    assert seen_revision(watch) == 4
    part = WatchResponse(ResponseHeader(revision=7), fragment=True, events=events)
    watch.responses.append((0.0, part))
    assert seen_revision(watch) == 6
    watch.responses.append((0.0, WatchResponse(ResponseHeader(revision=7), events=events)))
    assert seen_revision(watch) == 7
    watch.responses.append((0.0, WatchResponse(ResponseHeader(revision=9))))
    assert seen_revision(watch) == 9
