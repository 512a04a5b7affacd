"""Profiles, which set the size, workloads and fault mix of a run."""

from typing import Any

import msgspec


class Profile(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters from which a run is drawn.

    Attributes:
        name: The name used on the command line.
        sizes: The cluster sizes to choose from.
        replicas: The numbers of read replicas to choose from. Their staleness bound assumes
            accurate clocks, so do not combine them with clock faults.
        priorities: The leader priorities that each initial member chooses from.
        seconds: The duration of the workload and faults, in virtual seconds.
        faults: The relative weight of each fault kind (a key of ``FAULTS``).
        fault_every_seconds: The mean time between faults.
        waiting_share: The fraction of faults that wait for a situation in ``waiting_for``.
        waiting_for: The relative weight of each situation.
        workloads: The number of clients for each workload (a key of ``WORKLOADS``).
        workload_share: The probability that each workload takes part in a run.
        heartbeats_ms: The heartbeat intervals to choose from. The election timeout is ten times as
            long.
        clock_costs: The costs of reading the clock to choose from, in seconds. A higher cost splits
            large commands into more slices.
        replace_share: The fraction of runs in which damaged members replace themselves instead of
            waiting for an operator.
        settings: Fields of ``ServerConfig`` for all members.
    """

    name: str
    sizes: tuple[int, ...] = (3,)
    replicas: tuple[int, ...] = (0,)
    priorities: tuple[int, ...] = (0,)
    seconds: float = 15.0
    faults: dict[str, float]
    fault_every_seconds: float = 1.5
    waiting_share: float = 0.3
    waiting_for: dict[str, float] = {}
    workloads: dict[str, float]
    workload_share: float = 1.0
    heartbeats_ms: tuple[int, ...] = (100,)
    clock_costs: tuple[float, ...] = (0.000_01,)
    replace_share: float = 0.0
    settings: dict[str, Any] = {}


def _table(text: str, scale: float = 1.0) -> dict[str, float]:
    """Parse names and weights, such as "crash 3, kill and crash 0.5"."""
    rows = [row.rpartition(" ") for row in " ".join(text.split()).split(", ")]
    return {name: float(number) * scale for name, _, number in rows}


EVERYWHERE = _table("""
    vote waits for its sync 1, leader elected 1, leader stepped down 0.5,
    old leader still leads 0.5, log truncated 1, configuration cut 0.5, truncated in flight 1,
    entries sent before their sync 1, messages sent before the write was queued 1,
    applied before the response 1, snapshot begun 1, snapshot named 1, snapshot marked 1,
    snapshot sent 1, snapshot installed 1, segment prepared 0.5, segment begun 1,
    segment released 0.5, configuration appended 2.5, joint consensus 0.5, transfer begun 0.5,
    lease expiry proposed 0.5, compaction applied 0.5, restart 0.5
""")
"""The situations that a fault may wait for in any profile."""
ENDINGS = "crash 3, kill 1, kill and crash 0.5, restart 0.5, pause 1"
"""The faults that stop or pause a process."""
LINKS = """
    partition 1.5, majority and minority 1, leader isolated 1.5, one way cut 1, bridge 0.5,
    slow links 1, unreliable links 1, links reset 0.5, transfer broken 0.5
"""
DISKS = """
    power cut at a disk step 2, disk fails 1, disk full 0.5, disk stalls 1, slow disks 1.5,
    bit flipped 2, write misdirected 0.5, write lost 0.5, machine lost 0.5
"""
CLOCKS = "suspend 1, clock drift 1, wall clock jump 0.5"

PROFILES = {
    profile.name: profile
    for profile in [
        Profile(
            name="default",
            sizes=(1, 3, 3, 3, 5),
            faults=_table(ENDINGS)
            | _table(LINKS, 0.5)
            | _table(DISKS, 0.6)
            | _table(CLOCKS, 0.3)
            | _table("""
                crash all 0.3, rolling restart 0.1, downgrade 0.1, two members at once 0.4,
                leaders disabled 1.5, follower overtaken 1, follower left behind 1,
                change overtaken 0.8, expiry delayed 0.6, leader wakes late 0.6
            """),
            waiting_for=EVERYWHERE,
            heartbeats_ms=(100, 30),
            workloads=_table("""
                register 3, append 1, bank 1, transactions 1, leases 2, locks 2, candidate 2,
                observer 1, watches 2, administrator 1, visitor 2, compaction 1, backups 1,
                hashes 1, large 1, members 1, leadership 1
            """),
            workload_share=0.4,
            replace_share=0.5,
            clock_costs=(0.000_01, 0.000_01, 0.000_1),
        ),
        Profile(
            name="leases",
            sizes=(3, 3, 5),
            faults=_table("""
                crash 2, pause 2, partition 2, restart 1, leader isolated 2, leaders disabled 1,
                clock drift 1, wall clock jump 1, expiry delayed 1, leader wakes late 1
            """),
            fault_every_seconds=2.5,
            waiting_for=_table("leader elected 1, lease expiry proposed 2"),
            workloads=_table("leases 4, locks 3, candidate 2, observer 1, leadership 1"),
        ),
        Profile(
            name="watches",
            sizes=(1, 3, 3),
            faults=_table("crash 2, pause 1, partition 1, restart 2, follower left behind 1"),
            waiting_for=_table("leader elected 1, compaction applied 1"),
            workloads=_table("watches 4, register 2, bank 1, leases 1, large 1, compaction 1"),
            clock_costs=(0.000_01, 0.000_1),
        ),
        Profile(
            name="auth",
            sizes=(3, 3, 5),
            faults=_table("crash 2, pause 1, partition 2, restart 1"),
            fault_every_seconds=2.5,
            waiting_for=_table("leader elected 1"),
            workloads=_table("""
                administrator 1, visitor 4, register 1, watches 1, leases 1, leadership 1
            """),
        ),
        Profile(
            name="policies",
            sizes=(3, 3, 5),
            seconds=10.0,
            faults=_table("""
                crash 2, pause 1, partition 1, restart 2, slow links 1, follower left behind 1,
                wall clocks jump together 3
            """),
            fault_every_seconds=2.0,
            waiting_for=_table("leader elected 1, compaction applied 1, snapshot begun 1"),
            workloads=_table("policies 1, compaction 2, register 1, locks 1"),
            clock_costs=(0.000_01, 0.000_1),
            settings={"snapshot_count": 30, "snapshot_catchup_entries": 5},
        ),
        Profile(
            name="teams",
            sizes=(3, 3, 5),
            seconds=12.0,
            faults=_table("crash 2, pause 1, partition 1, restart 2, follower left behind 1"),
            fault_every_seconds=4.0,
            waiting_for=_table("leader elected 1, snapshot begun 1"),
            workloads=_table("teams 1, leadership 1"),
            settings={"snapshot_count": 30, "snapshot_catchup_entries": 5},
        ),
        Profile(
            name="changes",
            sizes=(1, 3, 3, 3, 5),
            seconds=10.0,
            faults=_table("""
                crash 2, pause 1, partition 1, restart 2, slow links 2, slow disks 1,
                follower left behind 1
            """),
            fault_every_seconds=2.5,
            waiting_for=_table("leader elected 1, snapshot installed 1"),
            workloads=_table("changes 2, register 1, leadership 1"),
            clock_costs=(0.000_01, 0.000_1),
            settings={"snapshot_count": 60, "snapshot_catchup_entries": 10},
        ),
        Profile(
            name="rollouts",
            sizes=(3, 3, 5),
            seconds=20.0,
            faults=_table("""
                crash 2, pause 1, partition 1, restart 2, leader isolated 2, leader wakes late 1
            """),
            fault_every_seconds=4.0,
            waiting_for=_table("leader elected 1"),
            workloads=_table("rollouts 1, leadership 1, compaction 1"),
        ),
        Profile(
            name="fairness",
            sizes=(1, 3, 3),
            seconds=12.0,
            faults=_table("crash 2, pause 1, partition 1, restart 2, slow links 1, slow disks 1"),
            fault_every_seconds=4.0,
            waiting_for=_table("leader elected 1"),
            workloads=_table("noisy 1, register 1, leases 1"),
        ),
        Profile(
            name="membership",
            sizes=(3, 3, 5),
            seconds=30.0,
            faults=_table("""
                crash 2, kill 1, pause 1, partition 2, restart 1, leader isolated 1,
                machine lost 1, two members at once 1, change overtaken 1
            """),
            fault_every_seconds=4.0,
            waiting_for=_table("configuration appended 2, leader elected 1, joint consensus 2"),
            replace_share=0.5,
            workloads=_table("members 1, register 2, append 1, watches 1, leadership 1"),
        ),
        Profile(
            name="replicas",
            sizes=(1, 3, 3),
            replicas=(1, 2),
            seconds=10.0,
            faults=_table("""
                crash 2, pause 1, restart 1, partition 2, majority and minority 2, one way cut 1,
                leader isolated 1, follower left behind 1, disk full 1, machine lost 2
            """),
            waiting_for=_table("leader elected 1, snapshot installed 1"),
            heartbeats_ms=(30,),
            workloads=_table("register 3, watches 1, leases 1, locks 1, leadership 1"),
            replace_share=0.5,
            settings={"snapshot_count": 60, "snapshot_catchup_entries": 10},
        ),
        Profile(
            name="priorities",
            sizes=(3, 3, 5),
            priorities=(0, 1, 2, 3),
            seconds=25.0,
            faults=_table("""
                crash 2, pause 1, slow restart 4, partition 1, leader isolated 1, bridge 0.5,
                unreliable links 1, disk stalls 1, clock drift 0.5
            """),
            fault_every_seconds=5.0,
            waiting_for=_table("leader elected 1, transfer to a higher priority 2"),
            heartbeats_ms=(30,),
            workloads=_table("register 1, leadership 1"),
            workload_share=0.4,
        ),
        Profile(
            name="snapshots",
            sizes=(3, 3, 5),
            faults=_table(ENDINGS)
            | _table(LINKS, 0.5)
            | _table("transfer broken 3, disk full 1, disk stalls 1, disk fails 0.5"),
            waiting_for=_table("""
                snapshot begun 1, snapshot named 1, snapshot marked 1, snapshot sent 2,
                snapshot installed 2, segment released 1
            """),
            waiting_share=0.5,
            workloads=_table("""
                register 2, bank 1, large 1, leases 1, backups 2, compaction 1, hashes 1, watches 1
            """),
            clock_costs=(0.000_01, 0.000_1),
            settings={"snapshot_count": 30, "snapshot_catchup_entries": 5},
        ),
        Profile(
            name="disk",
            sizes=(3, 3, 5),
            faults=_table(DISKS) | _table(ENDINGS, 0.1),
            waiting_for=EVERYWHERE,
            seconds=20.0,
            workloads=_table("register 3"),
            replace_share=0.5,
            settings={"snapshot_count": 60},
        ),
        Profile(
            name="recovery",
            sizes=(1, 3, 3, 5),
            seconds=40.0,
            faults={},
            workloads=_table("drills 1, register 1"),
            settings={"snapshot_count": 30, "snapshot_catchup_entries": 5},
        ),
        Profile(
            name="quota",
            sizes=(1, 3, 3),
            seconds=390.0,
            faults=_table("pause 1, partition 1, leader isolated 1, links reset 1"),
            fault_every_seconds=60.0,
            heartbeats_ms=(500,),
            workloads=_table("history 1"),
            settings={"quota_backend_bytes": 200_000},
        ),
    ]
}
"""By name."""
