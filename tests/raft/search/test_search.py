"""Raft is safe in every state of each scenario, and the search notices when it is not."""

import gc

import pytest

from raft import leader, read_index
from raft.progress import LeaderState
from raft.state import Core
from tests.raft.lab import Lab
from tests.raft.search import world
from tests.raft.search.fingerprint import IGNORED, fingerprint
from tests.raft.search.scenarios import SCENARIOS

STATES_MIN = 100


def search(name: str) -> int:
    cluster, bounds = SCENARIOS[name]()
    # The search keeps everything that it allocates, so collecting would only take time.
    gc.disable()
    try:
        return cluster.search(bounds)
    finally:
        gc.enable()


@pytest.mark.long
@pytest.mark.parametrize("name", SCENARIOS)
def test_every_state_is_safe(name: str) -> None:
    assert search(name) > STATES_MIN


def test_commit_without_a_durable_majority_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def counts_unsynced_entries(core: Core, leadership: LeaderState) -> int:
        return max(follower.match for follower in leadership.progress.values())

    monkeypatch.setattr(leader, "majority_index", counts_unsynced_entries)
    with pytest.raises(AssertionError, match="node 1, STALL: PROPOSE"):
        search("failover")


def test_stale_read_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaderState, "is_majority_with", lambda *_: True)
    monkeypatch.setattr(read_index, "majority_round", lambda _, it: it.heartbeat_round)
    with pytest.raises(AssertionError, match="a read is stale"):
        search("read_during_failover")


def test_scenario_that_is_not_exhausted_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(world, "STATES_MAX", STATES_MIN)
    with pytest.raises(AssertionError, match="too large"):
        search("failover")


def test_fingerprint_covers_every_field_that_is_not_ignored() -> None:
    core = Lab().lead_and_commit().node._core
    assert core.leadership is not None
    follower = next(iter(core.leadership.progress.values()))
    parts = core, core.leadership, follower, core.pending_reads, core.log, core.durability
    before = fingerprint(core)
    for part in (*parts, core.membership):
        assert IGNORED[type(part)] <= set(part.__slots__)
        for name in part.__slots__:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(part, name, [(1, [2])] if name == "confirmed" else "changed")
                assert (fingerprint(core) == before) == (name in IGNORED[type(part)]), name
