"""Peer connection metrics."""

from collections.abc import Callable
from typing import Final, NamedTuple

from kvstore.member.metrics.definition import (
    Metric,
    Samples,
    counter,
    gauge,
    histogram,
    histogram_samples,
)
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import Peers
from kvstore.util.prometheus import labels


class Parts(NamedTuple):
    """The components that these metrics read."""

    view: NodeStatus
    driver: Driver
    peers: Peers


def _round_trips(parts: Parts) -> Samples:
    return [
        *histogram_samples(trips, To=f"{member:x}")
        for member, trips in sorted(parts.driver.round_trips.by_member.items())
    ]


def _link(parts: Parts, member: int) -> str:
    return labels(Local=f"{parts.view.member_id:x}", Remote=f"{member:x}")


def _links(read: Callable[[Parts, int], int]) -> Callable[[Parts], Samples]:
    """Return a reader with one sample per peer."""
    return lambda parts: [
        (_link(parts, member), read(parts, member)) for member in parts.view.others
    ]


def _by_peer(label: str, read: Callable[[Parts], dict[int, int]]) -> Callable[[Parts], Samples]:
    """Return a reader with one sample per peer that has exchanged data with this member."""

    def samples(parts: Parts) -> Samples:
        peers, counts = parts.peers, read(parts)
        known = sorted({*peers.sent_bytes_total, *peers.received_bytes_total})
        return [(labels(**{label: f"{peer:x}"}), counts.get(peer, 0)) for peer in known]

    return samples


METRICS: Final[tuple[Metric[Parts], ...]] = (
    gauge(
        "etcd_network_known_peers",
        "1 for each cluster member, including this one, by `Remote`; `Local` is this member",
        lambda parts: [(_link(parts, member), 1) for member in sorted(parts.view.roster.members)],
    ),
    gauge(
        "etcd_network_active_peers",
        "1 while this member is connected to a peer, otherwise 0, by `Remote`",
        _links(lambda parts, member: parts.view.is_linked(member)),
        alert="0 for minutes: the peer or the network is down",
    ),
    counter(
        "etcd_network_disconnected_peers_total",
        "Peer connections lost, by `Remote`",
        _links(lambda parts, member: parts.peers.broken_links_total[member]),
        alert="any every few minutes: the network is unstable",
    ),
    histogram(
        "etcd_network_peer_round_trip_time_seconds",
        "Heartbeat round-trip time, by `To`; reported by the leader only",
        _round_trips,
        alert="99th percentile over 0.15 s",
    ),
    counter(
        "etcd_network_peer_sent_bytes_total",
        "Bytes sent to a peer, by `To`",
        _by_peer("To", lambda parts: parts.peers.sent_bytes_total),
    ),
    counter(
        "etcd_network_peer_received_bytes_total",
        "Bytes received from a peer, by `From`",
        _by_peer("From", lambda parts: parts.peers.received_bytes_total),
    ),
    counter(
        "etcd_network_peer_sent_failures_total",
        "Messages dropped because the peer connection was down or congested, by `To`",
        _by_peer("To", lambda parts: parts.peers.send_failures_total),
        alert="any for minutes: the peer is down",
    ),
    counter(
        "etcd_network_peer_received_failures_total",
        "Malformed messages from a peer, by `From`",
        _by_peer("From", lambda parts: parts.peers.faults_total),
        alert="any",
    ),
    gauge(
        "kvstore_peer_url_unreachable",
        "1 while peers cannot reach this member at its registered peer URL",
        lambda parts: bool(parts.view.peer_url_error),
        alert="1 for 5 minutes",
    ),
    counter(
        "kvstore_peer_errors_total",
        "Well-formed peer messages that violated the Raft protocol",
        lambda parts: parts.driver.peer_errors_total,
        alert="any",
    ),
)
