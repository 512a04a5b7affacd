"""Detects members whose state has diverged.

The state machine keeps a rolling hash of all effects, which every member records at every 64th
index. The leader periodically collects these hashes and compares them at a common index. A mismatch
indicates a bit flip, a faulty disk or a bug.

- If a majority of all members agrees, each member that differs stops and quarantines its directory
  (``storage/quarantine.py``). The others keep serving.
- Otherwise the correct state is unknown. CORRUPT is raised for the whole cluster (member 0, as in
  etcd), which blocks all writes.

Replicas have no say in this. One that differs from the state that the others agree on stops.

A member checks its own recorded hash before it stops; the leader supplies only the index and the
majority's hash.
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
from kvstore.member.node.state_hashes import StateHashes
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, PeerResponses, Peers
from kvstore.types import AlarmType

log = logging.getLogger("kvstore.server")

CALL_SECONDS_MAX: Final = 2.0

_NOTES: Final = "corruption.notes"
_JUDGE: Final = "corruption.judge"

_encode = msgspec.msgpack.Encoder().encode
_decode_notes = msgspec.msgpack.Decoder(dict[int, int]).decode
_decode_verdict = msgspec.msgpack.Decoder(tuple[int, int]).decode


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
    holders = Counter(index for held in notes.values() for index in held)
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


class CorruptionCheck:
    """Compares the members' state hashes while this member is the leader.

    Args:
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
        raise_alarm: Callable[[int, AlarmType], None],
        quarantine: Callable[[str], None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._view = view
        self._peers = peers
        self._state_hashes = state_hashes
        self._name = config.name
        self._raise_alarm = raise_alarm
        self._quarantine = quarantine
        self._fail = fail
        self._seconds = config.corrupt_check_time_ms / 1000
        self._next_check = view.now() + self._seconds
        self._is_collecting = False
        self.checks_total = 0
        self.compared_total = 0
        self.differences_total = 0
        peers.serve(_NOTES, self._on_notes)
        peers.serve(_JUDGE, self._on_judge)
        if self._seconds:
            view.on_tick(self._tick)

    @property
    def _notes(self) -> dict[int, int]:
        return dict(self._state_hashes.notes)

    # --- the leader -------------------------------------------------------------------------------

    def _tick(self, now: float) -> None:
        if now < self._next_check or self._is_collecting:
            return
        self._next_check = now + self._seconds
        if self._view.leads:
            self._collect()

    def _collect(self) -> None:
        self.checks_total += 1
        self._is_collecting = True
        on_responses = partial(self._conclude, self._notes)
        self._peers.call_each(self._view.others, _NOTES, b"", CALL_SECONDS_MAX, on_responses)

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
        roster = self._view.roster
        replicas = {each: notes.pop(each) for each in sorted(notes) if roster.is_replica(each)}
        members_total = sum(not member.isReplica for member in roster.members.values())
        verdict = judge(notes, members_total)
        if verdict.index:
            self._enforce(verdict)
        if members_total == 1:
            self._check_replicas(replicas, own_notes)
        elif verdict.index in own_notes and own_notes[verdict.index] == verdict.majority_hash:
            # The hash is cumulative, so the verdict also confirms the earlier ones.
            confirmed = {index: own for index, own in own_notes.items() if index <= verdict.index}
            self._check_replicas(replicas, confirmed)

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
        reply(_encode(self._notes))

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
        # Stop first, because writing the quarantine file blocks.
        self._fail(DivergedError(reason))
        self._quarantine(reason)
