"""Negotiates the cluster version and the state format.

A new cluster starts at the newest format. An existing one keeps its format, so that an upgrade can
be rolled back, until an administrator finalizes the upgrade. That needs every member to confirm
that it supports the new format.

A cluster below ``BASELINE`` raises itself to it, and ``Proposals`` holds writes back until then.
The raise is a log entry, never a migration at startup: the format selects the rules of the state
machine, and members resume from different snapshots, so they must all switch at the same index.
"""

import logging
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.internal_proposals import InternalProposals
from kvstore.member.node.replication.reads import Reads
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import PeerResponses, Peers
from kvstore.store.apply import CommandOutcome
from kvstore.store.apply.snapshot_format import FORMAT, FORMAT_WITHOUT_TIMES
from kvstore.store.command_formats import BASELINE
from kvstore.store.commands import ClusterVersion, Kind
from kvstore.version import CLUSTER_VERSION
from raft.effects import RoleChange
from raft.types import Role

log = logging.getLogger("kvstore.server")

POLL_SECONDS: Final = 0.005
"""How often a new leader checks whether it has applied the entries from earlier terms."""
QUERY_SECONDS: Final = 2.0
"""How long a member may take to reconnect, and then to report the format that it supports."""
LINK_POLL_SECONDS: Final = 0.05
RETRY_SECONDS: Final = 0.5
"""The pause between attempts to raise the format to ``BASELINE``."""

_READS: Final = "state.reads"
"""The peer call that returns a member's newest format."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(int).decode


class Support(NamedTuple):
    """The newest format of each member that responded, and the members that did not, by name."""

    formats: dict[str, int]
    silent: list[str]

    def obstacles(self, state_format: int) -> list[str]:
        """Describe each member that prevents the use of a format."""
        older = [
            f"{name} supports only state format {newest}"
            for name, newest in self.formats.items()
            if newest < state_format
        ]
        return older + [f"{name} does not respond" for name in self.silent]


class VersionNegotiator:
    """Proposes the cluster version on the leader, and raises the state format.

    Attributes:
        on_settled: Called when this member's proposal of the version has ended, before the writes
            that were waiting for it.
    """

    def __init__(
        self, view: NodeStatus, peers: Peers, proposals: InternalProposals, reads: Reads
    ) -> None:
        self.on_settled: list[Callable[[], None]] = []
        self._view = view
        self._peers = peers
        self._proposals = proposals
        self._reads = reads
        self._is_settling = False
        self._is_raising = False
        self._next_attempt = 0.0
        self._logged_format = 0
        self._logged_obstacles: list[str] = []
        peers.serve(_READS, lambda _, reply: reply(_encode(FORMAT)))
        view.on_tick(self._tick)
        view.on_role(self._on_role)

    def _tick(self, _: float) -> None:
        self._settle()
        current = self._view.machine.agreed_format
        if 0 < current < BASELINE.state_format:
            self._reach_baseline()
        if current != self._logged_format:
            self._logged_format = current
            hint = f"; 'kvstore upgrade finalize' raises it to {FORMAT}, which cannot be undone"
            can_finalize = BASELINE.state_format <= current < FORMAT
            log.info("the cluster uses state format %d%s", current, hint if can_finalize else "")

    # --- the cluster version, on the leader -------------------------------------------------------

    def _on_role(self, change: RoleChange) -> None:
        if change.role == Role.LEADER:
            self._settle_first()

    def _settle_first(self) -> None:
        """Propose the version early, so that a new cluster's first revisions have timestamps."""
        view = self._view
        if not view.leads or view.failed.done():
            return
        if view.machine.applied_term == view.raft.term:
            self._settle()
        else:
            view.loop.call_later(POLL_SECONDS, self._settle_first)

    def _settle(self) -> None:
        """Propose the version if it is out of date. During a downgrade, that is the target."""
        view, machine = self._view, self._view.machine
        version = machine.downgrade.target_version or CLUSTER_VERSION
        # Entries from earlier terms may show that the cluster is not new.
        is_current = view.leads and machine.applied_term == view.raft.term
        if self._is_settling or machine.cluster_version == version or not is_current:
            return
        self._is_settling = True

        def propose(state_format: int) -> None:
            body = ClusterVersion(version, state_format)
            self._proposals.submit(Kind.CLUSTER_VERSION, body, done)

        def done(_: object) -> None:
            self._is_settling = False
            for callback in self.on_settled:
                callback()

        if machine.cluster_version:
            propose(machine.state_format)
        else:
            # A new cluster does not wait for the members that have not started yet.
            self._ask_members(lambda support: propose(min(support.formats.values())))

    # --- the state format, on any member ----------------------------------------------------------

    def survey(self, reply: Callable[[Support], None]) -> None:
        """Ask all members which format they support. A restarted one gets time to reconnect."""
        view = self._view
        deadline = view.now() + QUERY_SECONDS

        def ask_when_linked() -> None:
            if view.now() >= deadline or all(map(view.is_linked, view.others)):
                self._ask_members(reply)
            else:
                view.loop.call_later(LINK_POLL_SECONDS, ask_when_linked)

        ask_when_linked()

    def _ask_members(self, reply: Callable[[Support], None]) -> None:
        view = self._view

        def on_responses(responses: PeerResponses) -> None:
            support = Support({view.named(view.member_id): FORMAT}, [])
            for member, response in sorted(responses.items()):
                if not isinstance(response, KvError):
                    support.formats[view.named(member)] = _decode(response)
                elif response.code == Code.UNIMPLEMENTED:
                    # This call was added together with the next format.
                    support.formats[view.named(member)] = FORMAT_WITHOUT_TIMES
                else:
                    support.silent.append(view.named(member))
            reply(support)

        self._peers.call_each(view.others, _READS, b"", QUERY_SECONDS, on_responses)

    def raise_format(
        self, target: int, support: Support, reason: str, reply: Callable[[KvError | None], None]
    ) -> None:
        """Raise the format to ``target``, unless it is in use or a member does not support it.

        ``support`` must come from a survey that followed a linearizable read, so that it covers
        the current members. ``reason`` completes the log message.
        """
        machine = self._view.machine
        before = machine.state_format

        def done(outcome: CommandOutcome | KvError) -> None:
            if isinstance(outcome, KvError):
                reply(outcome)
                return
            log.warning(
                "raised the state format from %d to %d %s; earlier versions that do not support "
                "it can no longer start",
                before,
                target,
                reason,
            )
            reply(None)

        if target <= before:
            reply(None)
        elif obstacles := support.obstacles(target):
            reply(ErrorKind.UPGRADE_REQUIRED.detailed(", ".join(obstacles)))
        else:
            body = ClusterVersion(machine.cluster_version or CLUSTER_VERSION, target)
            self._proposals.submit(Kind.CLUSTER_VERSION, body, done)

    def _reach_baseline(self) -> None:
        """Raise the format to ``BASELINE``, unless a member responds with a lower one.

        Every member tries. A silent member is no obstacle, or one dead member would block all
        writes.
        """
        view, target = self._view, BASELINE.state_format
        if self._is_raising or view.now() < self._next_attempt:
            return
        self._is_raising = True

        def caught_up(error: KvError | None) -> None:
            if error is None and view.machine.agreed_format < target:
                self.survey(surveyed)
            else:
                done(error)

        def surveyed(support: Support) -> None:
            support = support._replace(silent=[])
            obstacles = support.obstacles(target)
            if obstacles and obstacles != self._logged_obstacles:
                log.warning(
                    "rejecting writes until the cluster can use state format %d: %s; upgrade or "
                    "stop those members",
                    target,
                    ", ".join(obstacles),
                )
            self._logged_obstacles = obstacles
            self.raise_format(target, support, "as this version requires", done)

        def done(_: KvError | None) -> None:
            self._is_raising = False
            self._next_attempt = view.now() + RETRY_SECONDS

        self._reads.submit(caught_up, view.now() + view.timeout_seconds)
