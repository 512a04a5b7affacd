"""Incidents from which the cluster must recover without an operator. Each checks its outcome."""

import contextlib
import json
import random
import signal
import threading
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final
from urllib.error import HTTPError
from urllib.request import urlopen

from kvstore.client import Client, prefix_end
from kvstore.errors import KvError
from tests.chaos.faults.machines import LOOK_SECONDS, full_disk
from tests.chaos.members import SETTLE_SECONDS, ChaosMember, World, hold
from tests.e2e.agent import Agent
from tests.e2e.processes import start_all, wait_for

PREFIX: Final = b"incident/"
VALUE: Final = bytes(256 * 1024)
BEHIND_WRITES: Final = 1800
"""More than the members' snapshot count, so that an absent member needs a snapshot."""
WRITERS: Final = 32
TTL_SECONDS: Final = 4
PAUSED_SECONDS: Final = (1.1, 1.5)
RUNNING_SECONDS: Final = 2.0
PAUSES_MAX: Final = 7
"""The time between this many pauses exceeds the TTL and the longest grace."""
QUICK_SECONDS: Final = 0.5
"""A handover that takes longer may have lost its election, and may then fail calls."""
ROOM_BYTES: Final = 8 * 1024 * 1024
"""The part of a lowered quota that is free at first."""
KEPT_HISTORY_SECONDS: Final = 2
"""Five minutes in production."""


def _succeeds(client: Client, key: bytes = PREFIX, value: bytes = b"") -> bool:
    with contextlib.suppress(KvError):
        client.put(key, value)
        return True
    return False


def _needing(world: World, victim: ChaosMember) -> list[ChaosMember]:
    """Kill as many other voters as the cluster tolerates, so that commits depend on the victim."""
    others = [member for member in world.voters if member is not victim]
    absent = sorted(others, key=lambda member: not member.place.small_disk)[: len(others) // 2]
    for member in absent:
        member.send_signal(signal.SIGKILL)
        member.wait_end()
    return absent


def _free_space(world: World, client: Client) -> None:
    """Delete the incident's keys, and compact."""

    def delete() -> int:
        with contextlib.suppress(KvError):
            # The round's watchers could not read one revision with all the previous values in time.
            for pair in client.get(PREFIX, prefix_end(PREFIX), keys_only=True).kvs:
                client.delete(pair.key)
            header = client.delete(PREFIX).header
            return header.revision if header else 0
        return 0

    revision = wait_for("the deletes that free the volume", delete, SETTLE_SECONDS)
    wait_for("its revision is seen", lambda: world.revision_seen() >= revision, SETTLE_SECONDS)
    world.compactions.append(revision)
    client.compact(revision, physical=True)


def fill_leader(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Fill the leader's disk while followers fall behind. Their return must restore writes."""
    if victim not in world.voters:
        return False
    with contextlib.suppress(KvError), world.leader().client() as client:
        client.move_leader(victim.member_id())
    absent = _needing(world, victim)
    with victim.client() as client:
        for _ in range(BEHIND_WRITES):
            _succeeds(client)
        has_led = world.leader() is victim
        with full_disk(victim):
            write = partial(_succeeds, client, PREFIX, VALUE)
            wait_for("the member notices", lambda: not write(), SETTLE_SECONDS)
            start_all(absent)
            with absent[0].client() as other:
                wait_for("a write beside the full disk", partial(_succeeds, other), SETTLE_SECONDS)
                _free_space(world, other)
    return has_led


def burst(world: World, rng: random.Random, victim: ChaosMember) -> bool:
    """Fill a needed member's volume with concurrent writes, which a delete must then undo."""
    if victim not in world.voters:
        return False
    absent = _needing(world, victim)
    urls = [member.client_url for member in world.voters if member not in absent]

    def write(writer: int) -> int:
        count = 0
        with Client([urls[writer % len(urls)]]) as client:
            while _succeeds(client, b"%b%d/%d" % (PREFIX, writer, count), VALUE):
                count += 1
        return count

    with Client(urls) as client:
        wait_for("a write", partial(_succeeds, client), SETTLE_SECONDS)
        with ThreadPoolExecutor(WRITERS) as pool:
            written = sum(pool.map(write, range(WRITERS)))
        _free_space(world, client)
        wait_for("a write after the compaction", partial(_succeeds, client), SETTLE_SECONDS)
    start_all(absent)
    return written > WRITERS


def _restart(world: World, variables: Mapping[str, object]) -> None:
    """Restart all members, with variables that their next start does not have."""
    for member in world.members:
        member.kill()
    usual = [member.tampering for member in world.members]
    for member in world.members:
        member.tampering = {**member.tampering, **variables}
    start_all(world.members)
    for member, tampering in zip(world.members, usual, strict=True):
        member.tampering = tampering


def fill_quota(world: World, rng: random.Random, *members: ChaosMember) -> bool:
    """Overwrite one key until its history exceeds the quota. Writes must resume unaided."""
    with Client([member.client_url for member in world.voters]) as client:
        quota = client.status().dbSize + ROOM_BYTES
        settings = {"CHAOS_KEPT_HISTORY": KEPT_HISTORY_SECONDS}
        _restart(world, {**settings, "KVSTORE_QUOTA_BACKEND_BYTES": quota})
        write = partial(_succeeds, client, PREFIX, VALUE)
        for _ in range(2 * ROOM_BYTES // len(VALUE)):
            wait_for("a write beyond the quota", write, SETTLE_SECONDS)
            hold(rng, 0.1, 0.2)
        _restart(world, {})
        _free_space(world, client)
    # The members may have chosen any earlier revision.
    world.compactions += range(world.compactions[-1])
    return True


def lose_quorum_under_agent(world: World, rng: random.Random, *members: ChaosMember) -> bool:
    """Kill a majority under an agent, which must report the outage until the cluster is back."""
    urls = [member.client_url for member in world.voters]
    agent = Agent(world.directory, urls, f"agent{rng.getrandbits(32)}")
    victims = rng.sample(world.voters, len(world.voters) // 2 + 1)

    def is_served() -> bool:
        return agent.api.get(f"kv/{PREFIX.decode()}absent?consistent").status == 404

    def reports_outage() -> bool:
        with urlopen(f"http://127.0.0.1:{agent.port}/health", timeout=LOOK_SECONDS) as response:
            return bool(json.load(response)["outage"])

    agent.start()
    try:
        assert is_served(), "the agent fails without a fault"
        assert not reports_outage(), "the agent reports an outage without a fault"
        for victim in victims:
            victim.kill()
        assert not is_served(), "the agent serves a consistent read without a quorum"
        assert reports_outage(), "the agent's requests fail, but it reports no outage"
        start_all(victims)
        wait_for("the agent serves again", is_served, SETTLE_SECONDS)
        wait_for("the agent's outage ends", lambda: not reports_outage(), SETTLE_SECONDS)
    finally:
        agent.stop()
    return True


def pause_repeatedly(world: World, rng: random.Random, *members: ChaosMember) -> bool:
    """Pause all members more often than a dead holder's lease lasts. It must still expire."""
    with world.leader().client() as client:
        lease, term = client.lease_grant(TTL_SECONDS).ID, client.status().raftTerm
        for _ in range(PAUSES_MAX):
            for member in members:
                member.pause()
            hold(rng, *PAUSED_SECONDS)
            for member in members:
                member.resume()
            hold(rng, RUNNING_SECONDS, RUNNING_SECONDS)
            if client.lease_time_to_live(lease).TTL < 0:
                return True
        # A new leader restarts every TTL.
        assert client.status().raftTerm != term, f"repeated pauses keep lease {lease} alive"
    return False


def hand_over(world: World, rng: random.Random) -> bool:
    """Move leadership while long polls start. Neither may report a failure."""
    leader, is_done = world.leader(), threading.Event()
    target = rng.choice([member for member in world.voters if member is not leader])

    def poll(member: ChaosMember) -> set[int]:
        statuses = set()
        while not is_done.wait(0.005):
            try:
                urlopen(f"{member.client_url}/v1/kv/{query}", timeout=LOOK_SECONDS).close()
            except HTTPError as error:
                statuses.add(error.code)
                error.close()
        return statuses

    with leader.client() as client, ThreadPoolExecutor(world.size) as pool:
        header = client.put(PREFIX + b"polled", b"").header
        assert header is not None, "a response has a header"
        # The key has changed since that revision, so each poll returns immediately.
        query = f"{PREFIX.decode()}polled?wait=30s&revision={header.revision - 1}"
        target_id, failure = target.member_id(), None
        polls = pool.map(poll, world.voters)
        began = time.monotonic()
        try:
            client.move_leader(target_id)
        except KvError as error:
            failure = error
        finally:
            is_quick = time.monotonic() - began < QUICK_SECONDS
            is_done.set()
        statuses = set().union(*polls)
    if not is_quick or world.leader() is not target:
        return False
    assert failure is None, f"a move succeeded, but reported: {failure}"
    assert not statuses, f"polls during a handover got {statuses}"
    return True
