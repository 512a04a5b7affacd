"""Machine faults: killed or paused processes, clock jumps, and full or slow disks."""

import contextlib
import random
import shutil
import signal
import time
from collections.abc import Iterator, Sequence
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Final
from urllib.request import urlopen

from kvstore.errors import KvError
from tests.chaos.members import ChaosMember, World, hold
from tests.e2e.processes import start_all

DOWN_SECONDS: Final = (0.5, 4.0)
PAUSED_SECONDS: Final = (1.0, 10.0)
STALLED_SECONDS: Final = (9.0, 11.0)
"""Longer than a member's request timeout of 7 s."""
WALL_OFFSETS_SECONDS: Final = (-86_400 * 400, -3_600, -30, 30, 3_600, 86_400 * 400)
MONOTONIC_AHEAD_SECONDS: Final = (100, 86_400, 86_400 * 400)
LOOK_SECONDS: Final = 5.0
WRONG_BY_SECONDS_MAX: Final = 5.0
BAD_DISK_SECONDS: Final = (2.0, 6.0)
SYNC_SECONDS: Final = (0.02, 0.1, 0.5, 2.0)
SYNCED: Final = "etcd_disk_wal_fsync_duration_seconds_sum"
FILLER_BYTES: Final = 64 * 1024


def kill(world: World, rng: random.Random, *victims: ChaosMember) -> bool:
    """SIGKILL the victims together; acknowledged writes must survive on peers or on disk."""
    for victim in victims:
        victim.send_signal(signal.SIGKILL)
    codes = {victim.wait_end() for victim in victims}
    hold(rng, *DOWN_SECONDS)
    start_all(victims)
    return codes == {-signal.SIGKILL}


def pause(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """SIGSTOP a member. A paused leader resumes believing that it still leads."""
    return _freeze([victim], rng, PAUSED_SECONDS)


def stall_quorum(world: World, rng: random.Random, *followers: ChaosMember) -> bool:
    """Freeze the followers until the leader's proposals time out; they commit afterwards."""
    return _freeze(followers, rng, STALLED_SECONDS)


def _freeze(
    victims: Sequence[ChaosMember], rng: random.Random, seconds: tuple[float, float]
) -> bool:
    for victim in victims:
        victim.pause()
    try:
        hold(rng, *seconds)
        # proc(5): the state follows the name, which is in parentheses and may contain them.
        stats = [Path(f"/proc/{victim.pid}/stat").read_text() for victim in victims]
        return all(stat.rpartition(")")[2].split()[0] == "T" for stat in stats)
    finally:
        for victim in victims:
            victim.resume()


def terminate(world: World, rng: random.Random, *victims: ChaosMember) -> bool:
    """SIGTERM each victim, which must transfer leadership, drain requests and exit with 0.

    Victims restart one at a time, as in a rolling upgrade.
    """
    for victim in victims:
        code = victim.stop()
        assert code == 0, f"{victim.name} ended with {code} by SIGTERM:\n{victim.log()}"
        hold(rng, 0.0, DOWN_SECONDS[1] / len(victims))
        start_all([victim])
    return True


def change_wall_clock(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Restart a member with its wall clock off by 30 seconds, an hour or a year."""
    victim.tampering["CHAOS_WALL_OFFSET"] = offset = rng.choice(WALL_OFFSETS_SECONDS)
    victim.kill()
    start_all([victim])
    with urlopen(f"{victim.client_url}/livez", timeout=LOOK_SECONDS) as response:
        date = parsedate_to_datetime(response.headers["Date"])
    # Our own wall clock is the only available reference.
    ahead = date.timestamp() - time.time()  # noqa: TID251
    return abs(ahead - offset) < WRONG_BY_SECONDS_MAX


def change_monotonic_clock(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Shift the monotonic clock, as if the machine had booted at a different time."""
    victim.tampering["CHAOS_MONOTONIC_AHEAD"] = ahead = rng.choice(MONOTONIC_AHEAD_SECONDS)
    victim.kill()
    start_all([victim])
    # time_namespaces(7): one line per clock, with name, seconds and nanoseconds.
    fields = Path(f"/proc/{victim.pid}/timens_offsets").read_text().split()
    return int(fields[1]) == ahead


@contextlib.contextmanager
def full_disk(victim: ChaosMember) -> Iterator[None]:
    """Fill a member's disk with another file for the duration of the block."""
    filler = victim.data_dir / "filler"
    try:
        with contextlib.suppress(OSError), filler.open("wb", buffering=0) as sink:
            while sink.write(bytes(FILLER_BYTES)):
                pass
        yield
    finally:
        filler.unlink(missing_ok=True)


def fill_disk(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Temporarily fill the disk."""
    with full_disk(victim):
        is_full = not shutil.disk_usage(victim.data_dir).free
        hold(rng, *BAD_DISK_SECONDS)
        with contextlib.suppress(KvError), victim.client(2.0) as client:
            world.notes["a full disk raised an alarm"] += bool(client.alarm_list().alarms)
        return is_full


def slow_syncs(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Delay every sync by up to several seconds."""
    each_seconds = rng.choice(SYNC_SECONDS)
    before = victim.metrics()[SYNCED]
    victim.slow_disk.write_text(str(each_seconds))
    try:
        hold(rng, *BAD_DISK_SECONDS)
    finally:
        victim.slow_disk.unlink()
    return victim.metrics()[SYNCED] - before >= each_seconds
