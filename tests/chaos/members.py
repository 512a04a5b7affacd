"""The member processes of a chaos run, and cluster-wide checks."""

import contextlib
import random
import shutil
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from operator import itemgetter
from pathlib import Path
from signal import Signals
from typing import Final

import msgspec

from kvstore.cli.serve.cluster_nodes import LocalNode, ask, plan, serve_arguments
from kvstore.errors import KvError
from tests.chaos import sandbox
from tests.chaos.relay import Address, Relay, RelayProcess
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.processes import Member, start_all, wait_for

SETTLE_SECONDS: Final = 60.0
FLAGS: Final = (
    # Small, so that segments and snapshots rotate within a round.
    "--snapshot-count=1500",
    "--snapshot-catchup-entries=200",
    "--wal-segment-bytes=1048576",
    "--corrupt-check-time=2s",
    "--watch-progress-notify-interval=1s",
)
SCRUB_PAUSE_SECONDS: Final = 3
"""The pause between scrub passes, which is one minute in production."""
TRACEBACK: Final = "Traceback (most recent call last)"


class MemberAddresses(LocalNode, frozen=True, kw_only=True):
    """A member's addresses. In the sandbox, each member has a network namespace with its name."""

    relay_port: int
    host: str
    small_disk: bool

    @property
    def client_url(self) -> str:
        return f"http://{self.host}:{self.client_port}"

    @property
    def relay(self) -> Address:
        """The address at which the relay listens for this member."""
        return (sandbox.OUR_HOST if sandbox.is_inside() else HOST), self.relay_port

    @property
    def peer_url(self) -> str:
        """The URL that peers use, which goes through the relay."""
        return "http://{}:{}".format(*self.relay)


class ChaosMember(Member):
    """A member whose environment can be changed between restarts.

    Attributes:
        is_expected: Whether it should be running.
        joins: Whether it joins an existing cluster on startup.
        replaces_itself: Whether it is started with ``--replace-damaged-member``.
        tampering: Environment variables for ``tampered``, applied at the next start.
    """

    def __init__(self, place: MemberAddresses, founders: Sequence[MemberAddresses]) -> None:
        super().__init__(place, founders)
        self.place = place
        self.joins = False
        self.replaces_itself = False
        self.is_expected = False
        self.claim = threading.Lock()
        """Held by the fault that currently affects this member."""
        self.slow_disk = place.log_path.with_suffix(".slow")
        self.tampering: dict[str, object] = {
            "PYTHONPATH": f"{sandbox.TAMPERED}:{sandbox.ROOT}",
            "CHAOS_SLOW_DISK": self.slow_disk,
            "CHAOS_SCRUB_PAUSE": SCRUB_PAUSE_SECONDS,
        }
        self._cluster = [*dict.fromkeys([*founders, place])]

    def start(self) -> None:
        """Start the process without waiting for it to be ready."""
        place = self.place
        self._arguments = [
            *(["nsenter", f"--net=/run/netns/{place.name}", "--"] if sandbox.is_inside() else []),
            *("env", *(f"{name}={value}" for name, value in self.tampering.items())),
            *serve_arguments(place, self._cluster),
            f"--listen-peer-urls=http://{place.host}:{place.peer_port}",
            f"--initial-cluster-state={'existing' if self.joins else 'new'}",
            f"--replace-damaged-member={'true' if self.replaces_itself else 'false'}",
            *FLAGS,
        ]
        super().start()
        self.is_expected = True

    def send_signal(self, number: Signals) -> None:
        """Send a signal to the process."""
        self.is_expected &= number not in (Signals.SIGKILL, Signals.SIGTERM)
        super().send_signal(number)

    def empty(self) -> None:
        """Delete all data but keep the directory, which may be a mount point."""
        for path in self.data_dir.iterdir():
            shutil.rmtree(path)


class World:
    """All members and the network between them.

    Args:
        directory: The output directory.
        size: The number of initial members. One spare is also allocated.
        seed: The relay's random seed.
        has_replica: Whether a read replica joins the initial members.
    """

    def __init__(self, directory: Path, size: int, seed: int, *, has_replica: bool = False) -> None:
        self.directory = directory
        self.size = size + has_replica
        """The number of members, including the replica."""
        places = _plan(directory, size, self.size + 1)
        self.all_members = [ChaosMember(place, places[:size]) for place in places]
        """The initial members and the spare."""
        *self.members, self.spare = self.all_members
        self.voters, self.replicas = self.members[:size], self.members[size:]
        self.names = ["", *(place.name for place in places)]
        """The names used by the relay; an unknown member's name is empty."""
        self.revision_seen: Callable[[], int] = lambda: 0
        """The revision up to which the current round's ground truth is known."""
        self.compactions: list[int] = []
        """The revisions to which history was compacted."""
        self.notes: Counter[str] = Counter()
        """Outcome counts of faults that can end in several ways."""
        self.wires = RelayProcess(seed, directory / "relay.log")
        for place in places:
            listens = place.host, place.peer_port
            self.wires.order(Relay.open, place.name, place.relay, listens)

    def start(self) -> None:
        """Start the voters, then add and start the replica."""
        start_all(self.voters)
        for replica in self.replicas:
            with self.voters[0].client() as client:
                client.member_add([replica.place.peer_url], replica=True)
            replica.joins = True
            start_all([replica])

    def keep_small_disks(self) -> None:
        """Copy the contents of the small disks, which are discarded with the sandbox."""
        for member in self.members:
            if member.place.small_disk:
                with contextlib.suppress(OSError):
                    shutil.copytree(member.data_dir, self.directory / f"{member.name}.kept")

    def learn_names(self) -> None:
        """Send the member IDs to the relay. A replaced member gets a new ID."""
        for member in self.all_members:
            if member.is_running:
                with contextlib.suppress(KvError):
                    self.wires.order(Relay.name, member.member_id(), member.name)

    def leader(self) -> ChaosMember:
        """Return the leader according to the member with the highest term."""

        def poll() -> ChaosMember | None:
            states = [(ask(member.place), member) for member in self.members]
            leaders = [(state.term, member) for state, member in states if state.leads]
            return max(leaders, key=itemgetter(0))[1] if leaders else None

        return wait_for("there is a leader", poll, SETTLE_SECONDS)

    # --- checks -----------------------------------------------------------------------------------

    def check_running(self) -> None:
        """Check that no member exited unexpectedly."""
        for member in self.all_members:
            gone = member.is_expected and not member.is_running
            assert not gone, f"{member.name} exited unexpectedly:\n{member.log()}"

    def check_logs(self) -> None:
        """Check that no member logged an exception."""
        for path in self.directory.glob("node*.log"):
            before, marker, after = path.read_text(errors="replace").partition(TRACEBACK)
            assert not marker, f"{path.name} has\n{before[-300:]}{marker}{after[:2500]}"

    def settle(self) -> None:
        """Wait until every member serves linearizable reads and no alarm is raised."""
        for member in self.members:
            wait_for(f"{member.name} serves again", partial(self._serves, member), SETTLE_SECONDS)

    def _serves(self, member: ChaosMember) -> bool:
        self.check_running()
        with contextlib.suppress(KvError), member.client(2.0) as client:
            client.check_health()
            assert client.status().isReplica == (member in self.replicas), "its role has changed"
            return not client.alarm_list().alarms
        return False

    def check_equal(self, revision: int) -> None:
        """Check that all members have the same state."""

        def poll() -> list[tuple[int, int]]:
            hashes = []
            for member in self.members:
                with contextlib.suppress(KvError), member.client() as client:
                    response = client.hash_kv(revision)
                    hashes.append((response.compact_revision, response.hash))
            # A member may be lagging, and compaction runs in the background.
            compacted = {at for at, _ in hashes}
            return hashes if len(hashes) == self.size and len(compacted) == 1 else []

        hashes = wait_for(f"all members have revision {revision}", poll, SETTLE_SECONDS)
        assert len(set(hashes)) == 1, f"members differ at revision {revision}: {hashes}"


def hold(rng: random.Random, least_seconds: float, most_seconds: float) -> None:
    """Sleep for a random duration."""
    threading.Event().wait(rng.uniform(least_seconds, most_seconds))


def _plan(directory: Path, size: int, count: int) -> list[MemberAddresses]:
    inside = sandbox.is_inside()
    ports = free_ports(3 * count)
    places = []
    for number, node in enumerate(plan(directory, ports[:count], ports[count : 2 * count])):
        # Keep a majority on the real disk, so that syncs have a realistic cost.
        small = inside and size // 2 < number < count - 1
        if small:
            sandbox.make_small_disk(node.data_dir)
        places.append(
            MemberAddresses(
                **msgspec.structs.asdict(node),
                relay_port=ports[2 * count + number],
                host=sandbox.make_network(node.name, number) if inside else HOST,
                small_disk=small,
            )
        )
    return places
