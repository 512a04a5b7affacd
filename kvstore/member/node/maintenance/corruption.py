"""Detects members whose state has diverged.

The state machine keeps a rolling hash of all effects, which every member records at every 64th
index. The leader collects these hashes, and the one at each member's applied index, and compares
them at a common index. It does so periodically, and more often after an election or when a member
returns. A mismatch indicates a bit flip, a faulty or reverted disk, or a bug.

- If a majority of all members agrees, each member that differs stops and quarantines its directory
  (``storage/quarantine.py``). The others keep serving.
- Otherwise the correct state is unknown. CORRUPT is raised for the whole cluster (member 0, as in
  etcd), which blocks all writes.

Replicas have no say in this. One that differs from the state that the others agree on stops.

A member checks its own recorded hash before it stops; the leader supplies only the index and the
majority's hash. The member notifies the others that it stops, so that ``doctor`` can report it.
"""

import logging
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from kvstore.errors import DivergedError, KvError
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.formatting import replacement_advice
from kvstore.member.node.state_hashes import NOTE_EVERY, StateHashes
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, PeerResponses, Peers
from kvstore.types import AlarmType
from raft.effects import RoleChange

log = logging.getLogger("kvstore.server")

CALL_SECONDS_MAX: Final = 2.0
FIRST_PAUSE_SECONDS: Final = 0.1
"""The pause before the check of a returning member. It doubles up to the configured interval,
because the member can be compared only once it has caught up.
"""

_NOTES: Final = "corruption.notes"
_JUDGE: Final = "corruption.judge"
_DIVERGED: Final = "corruption.diverged"

_encode = msgspec.msgpack.Encoder().encode
_decode_notes = msgspec.msgpack.Decoder(dict[int, int]).decode
_decode_verdict = msgspec.msgpack.Decoder(tuple[int, int]).decode
_decode_member = msgspec.msgpack.Decoder(int).decode


class HashVerdict(msgspec.Struct, frozen=True):
    """The result of a hash comparison.

    Attributes:
        index: The compared index, or 0 if the members have none in common.
        majority_hash: The majority's hash at that index, or None if there is no majority.
        differing: The sorted IDs of the members that differ from the majority.
    """

    index: int
    majority_hash: int | None
    differing: tuple[int, ...] = ()

    @property
    def undecided(self) -> bool:
        """Whether the members differ and no majority agrees."""
        return bool(self.index) and self.majority_hash is None


def judge(notes: dict[int, dict[int, int]], members_total: int) -> HashVerdict:
    """Compare the members' hashes at the newest index that most of them have recorded.

    Args:
        notes: The hashes by index of each member that responded.
        members_total: The cluster size, including members that did not respond.

    Returns:
        The verdict. Its index is 0 unless at least two members share an index.
    """
    holders = Counter(*held for held in notes.values())
    most = max(holders.values(), default=0)
    if most < 2:
        return HashVerdict(0, None)
    index = max(index for index, count in holders.items() if count == most)
    hashes = {member: held[index] for member, held in sorted(notes.items()) if index in held}
    counts = Counter(hashes.values())
    value, count = counts.most_common(1)[0]
    if len(counts) > 1 and 2 * count <= members_total:
        return HashVerdict(index, None)
    differing = tuple(member for member, digest in hashes.items() if digest != value)
    return HashVerdict(index, value, differing)


def _regular(notes: dict[int, int]) -> dict[int, int]:
    return {index: digest for index, digest in notes.items() if not index % NOTE_EVERY}


class CorruptionCheck:
    """Compares the members' state hashes while this member is the leader.

    Args:
        pad_log: Appends no-ops toward an index.
        raise_alarm: Raises an alarm for a member, or for the whole cluster (0).
        quarantine: Prevents this member from restarting, and records the reason.
    """

    def __init__(
        self,
        config: ServerConfig,
        view: NodeStatus,
        peers: Peers,
        state_hashes: StateHashes,
        *,
        pad_log: Callable[[int], None],
        raise_alarm: Callable[[int, AlarmType], None],
        quarantine: Callable[[str], None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._view = view
        self._peers = peers
        self._state_hashes = state_hashes
        self._name = config.name
        self._pad_log = pad_log
        self._raise_alarm = raise_alarm
        self._quarantine = quarantine
        self._fail = fail
        self._seconds = config.corrupt_check_time_ms / 1000
        self._pause_seconds = self._seconds
        self._next_check = view.now() + self._seconds
        self._is_collecting = False
        self.checks_total = 0
        self.compared_total = 0
        self.differences_total = 0
        peers.serve(_NOTES, self._on_notes)
        peers.serve(_JUDGE, self._on_judge)
        peers.serve(_DIVERGED, self._on_diverged)
        if self._seconds:
            view.on_tick(self._tick)
            view.on_role(self._on_role)

    @property
    def _notes(self) -> dict[int, int]:
        return {**self._state_hashes.notes, **self._state_hashes.latest}

    def _note_latest(self) -> None:
        """Record the hash at the applied index, unless it includes a part of the next entry."""
        view, machine = self._view, self._view.machine
        if machine.applied_index and not view.is_applying and not view.failed.done():
            self._state_hashes.latest = {machine.applied_index: machine.effects_hash}

    def on_link(self, member: int, *, up: bool) -> None:
        """Check a member that returns, whatever its state was before."""
        if up:
            self._view.diverged.discard(member)
            self._check_soon()

    # --- the leader -------------------------------------------------------------------------------

    def _on_role(self, _: RoleChange) -> None:
        if self._view.leads:
            self._check_soon()

    def _check_soon(self) -> None:
        self._pause_seconds = FIRST_PAUSE_SECONDS
        self._next_check = min(self._next_check, self._view.now() + FIRST_PAUSE_SECONDS)

    def _tick(self, now: float) -> None:
        if now < self._next_check or self._is_collecting:
            return
        self._pause_seconds = min(2 * self._pause_seconds, self._seconds)
        self._next_check = now + self._pause_seconds
        if self._view.leads:
            self._collect()

    def _collect(self) -> None:
        self.checks_total += 1
        self._is_collecting = True
        self._note_latest()
        conclude = partial(self._conclude, self._notes)
        self._peers.call_each(self._view.others, _NOTES, b"", CALL_SECONDS_MAX, conclude)

    def _conclude(self, own_notes: dict[int, int], responses: PeerResponses) -> None:
        self._is_collecting = False
        notes = {self._view.member_id: own_notes}
        for member, response in responses.items():
            if not isinstance(response, KvError):
                try:
                    notes[member] = _decode_notes(response)
                except msgspec.DecodeError as error:
                    name = self._view.named(member)
                    log.warning("%s sent malformed state hashes: %s", name, error)
        if not self._view.leads:
            return
        self._reach(max(max(held, default=0) for held in notes.values()))
        roster = self._view.roster
        replicas = {each: notes.pop(each) for each in sorted(notes) if roster.is_replica(each)}
        members_total = sum(not member.isReplica for member in roster.members.values())
        verdict = self._judge_voters(notes, members_total)
        if verdict.index:
            self._enforce(verdict)
        if members_total == 1:
            self._check_replicas(replicas, own_notes)
        elif verdict.index in own_notes and own_notes[verdict.index] == verdict.majority_hash:
            # The hash is cumulative, so the verdict also confirms the earlier ones.
            confirmed = {index: own for index, own in own_notes.items() if index <= verdict.index}
            self._check_replicas(replicas, confirmed)

    def _reach(self, index: int) -> None:
        """Extend the log to an index that another member has applied, to compare them there.

        A member is ahead of the leader if the others' disks were reverted. It is also ahead of a
        deposed leader, so that alone proves nothing.
        """
        if index > self._view.raft.last_index:
            self._pad_log(index)
            self._check_soon()

    def _judge_voters(self, notes: dict[int, dict[int, int]], members_total: int) -> HashVerdict:
        """Compare the members at this member's latest index, and at a regular one.

        Neither is enough alone: an idle store may not reach the next regular index for days, and a
        member that lags lacks the latest one.
        """
        index = max(notes[self._view.member_id], default=0)
        holders = {member: {index: held[index]} for member, held in notes.items() if index in held}
        latest = judge(holders, members_total)
        if latest.differing:
            return latest
        regular = judge({member: _regular(held) for member, held in notes.items()}, members_total)
        if regular.differing or regular.undecided or not latest.index:
            return regular
        if latest.undecided and len(holders) < len(notes):
            # CORRUPT would block all writes, although another member can still break the tie.
            log.warning("member states differ at index %d; waiting for a majority's hash", index)
            return regular
        return latest

    def _check_replicas(self, notes: dict[int, dict[int, int]], correct: dict[int, int]) -> None:
        for member, held in notes.items():
            index = max(held.keys() & correct.keys(), default=0)
            if index and held[index] != correct[index]:
                self._enforce(HashVerdict(index, correct[index], (member,)))

    def _enforce(self, verdict: HashVerdict) -> None:
        self.compared_total += 1
        if verdict.undecided:
            self.differences_total += 1
            log.critical(
                "member states differ at index %d and no majority agrees, so the correct state "
                "is unknown",
                verdict.index,
            )
            self._raise_alarm(0, AlarmType.CORRUPT)
            return
        assert verdict.majority_hash is not None, "a decided verdict has a hash"
        for member in verdict.differing:
            self.differences_total += 1
            log.critical(
                "%s differs from the majority at index %d", self._view.named(member), verdict.index
            )
            if member == self._view.member_id:
                self._check_own_hash(verdict.index, verdict.majority_hash)
            else:
                body = _encode((verdict.index, verdict.majority_hash))
                self._peers.call(member, _JUDGE, body, CALL_SECONDS_MAX, lambda _: None)

    # --- every member -----------------------------------------------------------------------------

    def _on_notes(self, _: bytes, reply: CallReply) -> None:
        self._note_latest()
        reply(_encode(self._notes))

    def _on_diverged(self, body: bytes, reply: CallReply) -> None:
        member = _decode_member(body)
        self._view.diverged = (self._view.diverged | {member}) & set(self._view.others)
        reply(b"")

    def _on_judge(self, body: bytes, reply: CallReply) -> None:
        index, majority_hash = _decode_verdict(body)
        reply(b"")
        self._check_own_hash(index, majority_hash)

    def _check_own_hash(self, index: int, majority_hash: int) -> None:
        own = self._notes.get(index)
        if own is None or own == majority_hash:
            # The state was replaced after the hashes were collected.
            return
        reason = (
            f"this member's state differs from the majority's at index {index} "
            f"(hash {own:08x}, expected {majority_hash:08x}), so it must stop serving. "
            f"Replace it: {replacement_advice(self._name)}"
        )
        own_id = _encode(self._view.member_id)
        self._peers.call_each(
            self._view.others, _DIVERGED, own_id, CALL_SECONDS_MAX, lambda _: None
        )
        # Stop first, because writing the quarantine file blocks.
        self._fail(DivergedError(reason))
        self._quarantine(reason)
