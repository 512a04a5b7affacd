"""Operator actions under load: membership changes, leader moves, backups and compaction."""

import contextlib
import random
from collections.abc import Callable
from functools import partial
from typing import Final

from kvstore.client import Client
from kvstore.errors import Code, ErrorKind, KvError
from tests.chaos.members import ChaosMember, World, hold
from tests.e2e.processes import start_all, wait_for

CHANGE_SECONDS: Final = 60.0
EXIT_REMOVED: Final = 5
KEPT_REVISIONS: Final = (0, 5, 50)


def add_and_remove(world: World, rng: random.Random) -> bool:
    """Add a learner, promote it, and remove it after a while."""
    joiner = world.spare
    with Client([member.client_url for member in world.members]) as client:
        add = partial(client.member_add, [joiner.place.peer_url], learner=True)
        _retry("a member is added", add, ErrorKind.PEER_URL_EXIST)
        joiner.joins = True
        start_all([joiner])
        own = joiner.member_id()
        promote = partial(client.member_promote, own)
        _retry("a learner is promoted", promote, ErrorKind.MEMBER_NOT_LEARNER)
        hold(rng, 1.0, 3.0)
        if rng.random() < 0.5:
            _transfer_leadership(world.leader(), joiner)
        joiner.is_expected = False
        _retry(
            "a member is removed", partial(client.member_remove, own), ErrorKind.MEMBER_NOT_FOUND
        )
    code = joiner.wait_end()
    assert code == EXIT_REMOVED, f"a removed member exited with {code}:\n{joiner.log()}"
    joiner.empty()
    return True


def _retry(what: str, step: Callable[[], object], is_done: ErrorKind) -> None:
    """Retry a step until it succeeds, since an election may be in progress."""

    def poll() -> bool:
        try:
            step()
        except KvError as error:
            # An earlier attempt may have succeeded and lost its response.
            return error == is_done.error()
        return True

    wait_for(what, poll, CHANGE_SECONDS)


def move_leader(world: World, rng: random.Random) -> bool:
    """Transfer leadership repeatedly."""
    moved = 0
    for _ in range(rng.randint(1, 4)):
        before = world.leader()
        target = rng.choice([member for member in world.voters if member is not before])
        _transfer_leadership(before, target)
        moved += world.leader() is target
        hold(rng, 0.2, 1.5)
    return moved > 0


def _transfer_leadership(leader: ChaosMember, target: ChaosMember) -> None:
    """Request a leadership transfer, which is allowed to fail."""
    with contextlib.suppress(KvError), leader.client() as client:
        client.move_leader(target.member_id())


def _with_each(world: World, rng: random.Random, step: Callable[[Client], object]) -> bool:
    """Run a step on each member, ignoring members that another fault has disrupted."""
    done = 0
    for member in rng.sample(world.members, world.size):
        with contextlib.suppress(KvError), member.client() as client:
            step(client)
            done += 1
        hold(rng, 0.1, 0.5)
    return done > 0


def save_snapshots(world: World, rng: random.Random) -> bool:
    """Back up every member. A backup that succeeds must be complete."""

    def save(client: Client) -> None:
        try:
            saved = client.save_snapshot(lambda _: None)
        except KvError as error:
            if error.code == Code.DATA_LOSS:
                raise AssertionError("a backup is corrupt") from error
            raise
        assert saved.size_bytes, "a backup is empty"

    return _with_each(world, rng, save)


def compact(world: World, rng: random.Random) -> bool:
    """Compact to a recent revision."""

    def compact_history(client: Client) -> None:
        revision = max(world.revision_seen() - rng.choice(KEPT_REVISIONS), 1)
        # Record it first: the compaction may apply even if the call fails.
        world.compactions.append(revision)
        try:
            client.compact(revision, physical=rng.random() < 0.5)
        except KvError as error:
            if error == ErrorKind.FUTURE_REVISION.error():
                raise AssertionError(f"revision {revision} was seen but has been lost") from error
            raise

    return _with_each(world, rng, compact_history)


def defragment(world: World, rng: random.Random) -> bool:
    """Defragment each member in turn."""
    return _with_each(world, rng, Client.defragment)
