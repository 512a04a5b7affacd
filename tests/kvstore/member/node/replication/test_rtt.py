"""A round trip is measured from a heartbeat to its own response only."""

import pytest

from kvstore.member.node.replication.rtt import SECONDS_BOUNDS, RoundTrips
from raft.messages import Heartbeat, HeartbeatReply
from raft.types import Configuration, Index, NodeId, Term

HEARTBEAT_SECONDS = 0.1
LEADER = NodeId(1)
PEERS = (NodeId(2), NodeId(3), NodeId(4), NodeId(5))


class _Leader:
    """Sends a heartbeat every 0.1 s, and receives each response after that peer's delay."""

    def __init__(self, *away_seconds: float) -> None:
        self.now = 10.0
        self.round = 0
        self.away_seconds = dict(zip(PEERS, away_seconds, strict=False))
        self.responses: list[tuple[float, NodeId, int]] = []
        self.trips = RoundTrips(lambda: self.now)

    def send_heartbeats(self, times: int = 1, *, is_heard: bool = True) -> None:
        for _ in range(times):
            self.round += 1
            for peer, away in self.away_seconds.items():
                self.trips.begin(Heartbeat(LEADER, peer, Term(1), Index(0), self.round))
                if is_heard:
                    self.responses.append((self.now + away, peer, self.round))
            next_round = self.now + HEARTBEAT_SECONDS
            for response in sorted(self.responses):
                if response[0] < next_round:
                    self.responses.remove(response)
                    self.now = response[0]
                    self.trips.end(HeartbeatReply(response[1], LEADER, Term(1), response[2]))
            self.now = next_round

    def count(self, peer: NodeId) -> int:
        return sum(self.trips.by_member[peer].counts)


def test_majority_time_is_that_of_the_fastest_majority():
    leader = _Leader(0.0005, 0.01, 0.02, 0.03)
    three, five = Configuration((LEADER, *PEERS[:2])), Configuration((LEADER, *PEERS))
    assert leader.trips.majority_seconds(five) == 0
    leader.send_heartbeats(3)
    assert leader.trips.majority_seconds(three) == pytest.approx(0.0005)
    assert leader.trips.majority_seconds(five) == pytest.approx(0.01)


def test_one_slow_response_is_ignored_but_several_are_not():
    leader = _Leader(0.001)
    two = Configuration((LEADER, PEERS[0]))
    leader.send_heartbeats(3)
    leader.away_seconds[PEERS[0]] = 0.05
    leader.send_heartbeats()
    assert leader.trips.majority_seconds(two) < 0.0015
    leader.send_heartbeats(60)
    assert leader.trips.majority_seconds(two) == pytest.approx(0.05)
    # Round numbers restart with each leadership.
    leader.trips.forget()
    assert leader.trips.majority_seconds(two) == 0


def test_round_trips_longer_than_the_heartbeat_interval_are_measured():
    leader = _Leader(0.25, 0.15)
    leader.send_heartbeats(20)
    far = leader.trips.by_member[PEERS[0]]
    assert far.seconds / leader.count(PEERS[0]) == pytest.approx(0.25)
    bucket = far.counts.index(leader.count(PEERS[0]))
    assert SECONDS_BOUNDS[bucket - 1] < 0.25 <= SECONDS_BOUNDS[bucket]


def test_lost_response_does_not_skew_the_measurement():
    leader = _Leader(0.001)
    leader.send_heartbeats(2, is_heard=False)
    leader.send_heartbeats()  # Its response reveals that the first one was lost.
    assert leader.trips.by_member == {}
    leader.send_heartbeats(2)
    assert leader.count(PEERS[0]) == 2
    assert leader.trips.by_member[PEERS[0]].seconds == pytest.approx(0.002)


def test_heartbeat_without_a_round_is_not_measured():
    leader = _Leader(0.001)
    leader.trips.begin(Heartbeat(LEADER, PEERS[0], Term(1), Index(0), 0))
    leader.trips.end(HeartbeatReply(PEERS[0], LEADER, Term(1), 0))
    assert leader.trips.by_member == {}
    leader.send_heartbeats()
    assert leader.count(PEERS[0]) == 1


def test_round_trip_beyond_the_last_bucket_is_counted():
    leader = _Leader(2 * SECONDS_BOUNDS[-1])
    leader.send_heartbeats(100)
    assert leader.trips.by_member[PEERS[0]].counts[-1] == leader.count(PEERS[0]) > 0
