"""A cluster of real processes on free loopback ports."""

import contextlib
import itertools
import os
import random
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from kvstore.cli.serve.cluster_nodes import LocalNode, plan
from kvstore.cli.serve.processes import port_is_free
from kvstore.client import Client, Tls
from kvstore.errors import KvError
from tests.e2e.processes import Member, start_all, wait_for, wait_settled

HOST: Final = "127.0.0.1"
PORT_MIN: Final = 10_081
"""Browsers and Node's ``fetch`` block 10080 and some lower ports."""
LEADER_SECONDS: Final = 15.0
CAUGHT_UP_SECONDS: Final = 20.0

_allocated: set[int] = set()
"""Ports already handed out; their nodes may not have started yet."""
_rng = random.Random()  # Unseeded, so that parallel runs choose different ports.


def _ephemeral_port_min() -> int:
    """Return the start of the kernel's ephemeral port range."""
    with contextlib.suppress(OSError, ValueError):
        return int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    return 32_768


def free_ports(count: int) -> list[int]:
    """Return free ports below the ephemeral range.

    The kernel could assign an ephemeral port to a client connection while its node is down, which
    would prevent a restart. For the same reason, parallel tests search separate ranges.
    """
    number = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    processes = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    ours = range(PORT_MIN, max(_ephemeral_port_min(), PORT_MIN + 1_000))[number::processes]
    ports = (port for port in _rng.sample(ours, len(ours)) if port not in _allocated)
    free = list(itertools.islice((port for port in ports if port_is_free(HOST, port)), count))
    assert len(free) == count, f"fewer than {count} free ports above {PORT_MIN}"
    _allocated.update(free)
    return sorted(free)


class SecureNode(LocalNode, frozen=True, kw_only=True):
    """A node with TLS URLs."""

    peers_too: bool

    @property
    def client_url(self) -> str:
        return f"https://{HOST}:{self.client_port}"

    @property
    def peer_url(self) -> str:
        return f"{'https' if self.peers_too else 'http'}://{HOST}:{self.peer_port}"


class Cluster:
    """A cluster of member processes. ``close`` terminates every process it started.

    ``flags`` apply to every member. Given a member name, ``own_flags`` returns extra flags and
    ``trace`` returns a command prefix. ``tls`` holds the client TLS settings and makes the client
    URLs https; ``peers_too`` does the same for peer URLs. The flags must then specify certificates.
    With ``etcd``, the members run etcd instead.
    """

    def __init__(
        self,
        directory: Path,
        *,
        size: int = 3,
        flags: Sequence[str] = (),
        own_flags: Callable[[str], Sequence[str]] = lambda name: (),
        trace: Callable[[str], Sequence[str]] = lambda name: (),
        tls: Tls | None = None,
        peers_too: bool = False,
        etcd: bool = False,
    ) -> None:
        self.name = "etcd" if etcd else "kvstore"
        ports = free_ports(2 * size)
        nodes = plan(directory, ports[:size], ports[size:])
        if tls is not None:
            nodes = [
                SecureNode(**msgspec.structs.asdict(node), peers_too=peers_too) for node in nodes
            ]
        self.tls = tls
        self.members = [
            Member(node, nodes, [*flags, *own_flags(node.name)], trace(node.name), tls, etcd=etcd)
            for node in nodes
        ]

    @property
    def urls(self) -> list[str]:
        """The client URLs of all members."""
        return [member.client_url for member in self.members]

    @property
    def peer_urls(self) -> list[str]:
        """The peer URLs of all members."""
        return [member.node.peer_url for member in self.members]

    def start(self) -> None:
        """Start all stopped members and wait until the cluster has settled."""
        start_all(self.members)
        self.wait_settled()

    def wait_settled(self) -> None:
        """Wait until the running members have a leader, all links and the state format."""
        wait_settled([member for member in self.members if member.is_running])

    def close(self) -> None:
        """Terminate every process, whatever its state."""
        for member in self.members:
            member.discard()

    def client(self, seconds: float = 10.0) -> Client:
        """Return a client with all members as endpoints."""
        return Client(self.urls, seconds, tls=self.tls)

    def leader(self, among: Sequence[Member] | None = None) -> Member:
        """Wait until ``among`` (default: all running members) agree on a leader, and return it."""
        voters = list(among or (member for member in self.members if member.is_running))

        def agreed_leader() -> Member | None:
            try:
                responses = [member.status() for member in voters]
            except KvError:
                return None
            agree = len({(response.leader, response.raftTerm) for response in responses}) == 1
            ids = [
                response.header.member_id for response in responses if response.header is not None
            ]
            return (
                voters[ids.index(responses[0].leader)]
                if agree and responses[0].leader in ids
                else None
            )

        names = ", ".join(member.name for member in voters)
        return wait_for(f"{names} agree on a leader among them", agreed_leader, LEADER_SECONDS)

    def wait_caught_up(self, member: Member) -> None:
        """Wait until a member reaches the leader's current applied index."""
        applied = self.leader().status().raftAppliedIndex
        wait_for(
            f"{member.name} has applied {applied}",
            lambda: member.status().raftAppliedIndex >= applied,
            CAUGHT_UP_SECONDS,
        )

    def followers(self) -> list[Member]:
        """Return the followers. All members must be running."""
        leader = self.leader()
        return [member for member in self.members if member is not leader]

    def logs(self) -> Iterator[tuple[str, str]]:
        """Yield each member's name and log tail."""
        for member in self.members:
            yield member.name, member.log()
