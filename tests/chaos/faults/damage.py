"""Disk corruption and data loss. A member must repair itself or be replaced."""

import contextlib
import os
import random
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from kvstore.errors import KvError
from kvstore.types import Member
from tests.chaos.members import ChaosMember, World
from tests.e2e.commands import Foreground
from tests.e2e.processes import start_all, wait_for

CHANGE_SECONDS: Final = 60.0
REPLACED_SECONDS: Final = 120.0
"""The leader must first hear from all other members, and redials with increasing backoff."""
EXIT_START_FAILED: Final = 1
LOST: Final = "this member must be replaced"
ARCHIVE_GLOB: Final = "member.damaged-*"
REPLACED: Final = "failed to start and was replaced"
REPLACE_COMMAND: Final = "kvstore member replace"
REBUILT: Final = "kvstore_rebuilt_total"
FOUND: Final = "kvstore_scrub_damaged_total"
REPAIRED: Final = "kvstore_scrub_repaired_total"
SCRUB_SECONDS: Final = 90.0
"""A scrub pass starts every few seconds but can be slow on a loaded machine."""
NOTICED: Final = (
    "corruption that a snapshot covers",
    "falling back to the previous snapshot",
    "no valid snapshot",
    "skipped a snapshot",
)


def _flip(path: Path, rng: random.Random, least: float, most: float, *, zeros: bool = False) -> int:
    """Corrupt one byte within a fraction of a file's data and return its offset.

    Zero bytes may be padding, which members never read.
    """
    content = path.read_bytes()
    size = len(content.rstrip(b"\0"))
    part = range(int(size * least), int(size * most))
    offset = rng.choice([at for at in part if zeros or content[at]])
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(bytes([content[offset] ^ rng.randint(1, 255)]))
    return offset


def _byte(path: Path, offset: int) -> bytes:
    """Read one byte, or return empty bytes if the file is gone."""
    with contextlib.suppress(FileNotFoundError):
        return path.read_bytes()[offset : offset + 1]
    return b""


def damage_any_file(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Corrupt or truncate a log or snapshot file while the member is down."""

    def damage() -> str:
        files = [path for path in victim.data_dir.rglob("*") if path.is_file()]
        path = rng.choice([path for path in sorted(files) if path.read_bytes().strip(b"\0")])
        if rng.random() < 0.7:
            return f"byte {_flip(path, rng, 0.0, 1.0, zeros=True)} of {path.name} is another"
        os.truncate(path, end := rng.randrange(path.stat().st_size))
        return f"{path.name} was truncated to {end} bytes"

    return bool(_restart_damaged(world, rng, victim, damage))


def damage_log(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Corrupt a log entry before the tail that no snapshot covers, forcing a rebuild."""

    def damage() -> int:
        return _flip(victim.segments()[-1], rng, 0.5, 0.9)

    return _restart_damaged(world, rng, victim, damage) == "was rebuilt"


def lose_directory(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Wipe the data directory. The member must fail to start until an operator replaces it."""
    outcome = _restart_damaged(world, rng, victim, victim.empty)
    assert outcome == REPLACED, f"{victim.name} lost its data and {outcome}:\n{victim.log()}"
    return True


def _restart_damaged(
    world: World, rng: random.Random, victim: ChaosMember, damage: Callable[[], object]
) -> str:
    """Damage a stopped member, restart it and return the outcome.

    The member either repairs itself, or exits with instructions that this function then follows.
    """
    _set_auto_replace(world, rng, enabled=False)
    rng.choice((victim.stop, victim.kill))()
    what = damage()
    victim.start()
    # The member may exit immediately, which is correct.
    victim.is_expected = False
    with contextlib.suppress(AssertionError):
        victim.wait_ready()
    victim.is_expected = victim.is_running
    if not victim.is_running:
        code = victim.wait_end()
        is_expected = code == EXIT_START_FAILED and REPLACE_COMMAND in victim.output()
        assert is_expected, f"{victim.name}: {what}; it exited with {code}:\n{victim.log()}"
        _replace(world, victim)
        outcome = REPLACED
    elif victim.metrics().get(REBUILT):
        outcome = "was rebuilt"
    elif _logged_corruption(victim):
        outcome = "restarted and logged the corruption"
    else:
        outcome = "restarted; the corrupt bytes were unused"
    world.notes[f"a damaged member {outcome}"] += 1
    return outcome


def _logged_corruption(member: ChaosMember) -> bool:
    return any(message in member.output() for message in NOTICED)


def damage_file_in_use(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Corrupt a byte in a running member's log or snapshots.

    The scrubber must detect and repair it, so that the member restarts cleanly after a kill.
    """
    before = victim.metrics()[FOUND]
    try:
        snapshots = sorted(victim.data_dir.rglob("*.snap"))
        path = rng.choice([*victim.segments()[-2:], *snapshots[-1:]])
        # Avoid the part that is being written.
        offset = _flip(path, rng, 0.0, 0.75)
    except FileNotFoundError:
        # A snapshot has made the file obsolete.
        return False
    damaged = _byte(path, offset)

    def poll() -> str:
        samples = victim.metrics()
        if samples[FOUND] > before and samples[REPAIRED] >= samples[FOUND]:
            return "found by the scrubber"
        return "" if _byte(path, offset) == damaged else "deleted before it was found"

    place = f"byte {offset} of {path.name}"
    outcome = wait_for(f"{victim.name} finds that {place} is damaged", poll, SCRUB_SECONDS)
    victim.kill()
    start_all([victim])
    was_detected = outcome == "found by the scrubber"
    was_repaired = not was_detected or not (victim.metrics()[REBUILT] or _logged_corruption(victim))
    assert was_repaired, f"{victim.name} repaired {place} but is still corrupt:\n{victim.log()}"
    world.notes[f"corruption in a running member was {outcome}"] += 1
    return was_detected


def replace_itself(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Wipe a member's data or log tail, and check that it recovers without an operator.

    All members run with ``--replace-damaged-member``.
    """
    _set_auto_replace(world, rng, enabled=True)
    old_id = victim.member_id()
    victim.kill()
    if rng.random() < 0.6:
        victim.empty()
        # The bootstrap flags are allowed as long as the members they list are reachable.
        victim.joins = victim.joins or rng.random() < 0.5
        what = "a member that lost its directory replaced itself"
    else:
        victim.corrupt_tail()
        what = "a member that lost its log tail replaced itself"
    victim.start()
    victim.wait_ready(REPLACED_SECONDS)

    def votes_under_new_id() -> bool:
        rows: Sequence[Member] = ()
        with contextlib.suppress(KvError), victim.client() as client:
            rows = client.member_list(linearizable=True).members
        settled = [row for row in rows if row.isReplica or not row.isLearner]
        whole = [row for row in settled if row.name and old_id != row.ID]
        return len(whole) == len(rows) == world.size

    wait_for(f"{victim.name} votes under a new ID", votes_under_new_id, REPLACED_SECONDS)
    for path in victim.data_dir.glob(ARCHIVE_GLOB):
        shutil.rmtree(path)
    world.notes[what] += 1
    return LOST in victim.output()


def _set_auto_replace(world: World, rng: random.Random, *, enabled: bool) -> None:
    """Change the flag with a rolling restart."""
    others = [one for one in world.members if one.replaces_itself != enabled]
    for member in world.all_members:
        member.replaces_itself = enabled
    for member in rng.sample(others, len(others)):
        member.stop()
        start_all([member])


def _replace(world: World, victim: ChaosMember) -> None:
    """Run ``kvstore member replace`` and follow its instructions."""
    victim.empty()
    others = ",".join(member.client_url for member in world.members if member is not victim)
    command = Foreground(
        ["member", "replace", victim.name, f"--endpoints={others}", f"--wait={CHANGE_SECONDS}"],
        world.directory / f"{victim.name}.replace.log",
    )
    try:
        command.wait_output("--initial-cluster-state=existing", CHANGE_SECONDS)
        victim.joins = True
        start_all([victim])
        code = command.process.wait(CHANGE_SECONDS)
        assert code == 0, f"member replace exited with {code}: {command.output()}"
    finally:
        command.discard()
