"""Admits peer connections and serves the peer port's HTTP endpoints."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Protocol

from kvstore.member.node.formatting import lost_data_advice
from kvstore.member.node.identity import BootstrapInfo
from kvstore.member.node.membership.data_loss import LostMembers
from kvstore.member.node.membership.reconciler import MembershipReconciler
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.snapshots.manager import SnapshotManager
from kvstore.member.node.startup import join
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.interfaces import (
    HANDSHAKE_SECONDS_MAX,
    OUTDATED_INTRODUCTION,
    Introduction,
)
from kvstore.member.node.transport.peers import Peers
from kvstore.store.commands import Kind, PublishMember, decode, decode_body
from kvstore.types import MemberId
from kvstore.version import VERSION
from raft.types import NO_NODE, EntryKind, Index, NodeId


class LinkObserver(Protocol):
    """A callback for link state changes."""

    def __call__(self, member: int, *, up: bool) -> None:
        """Handle a link coming up or going down."""


class PeerHandler:
    """The ``NetworkReceiver`` of a running member.

    Args:
        may_be_replaced: Whether ``--replace-damaged-member`` is set.
        checks_hosts: Whether a peer's certificate must be for a current member's host.
        link_observers: Notified of link changes, in order. Later layers append theirs.
    """

    def __init__(
        self,
        *,
        view: NodeStatus,
        driver: Driver,
        peers: Peers,
        bootstrap_info: BootstrapInfo,
        may_be_replaced: bool,
        checks_hosts: bool,
        snapshots: SnapshotManager,
        membership: MembershipReconciler,
        lost: LostMembers,
        link_observers: Sequence[LinkObserver],
    ) -> None:
        self._view = view
        self._driver = driver
        self._bootstrap_info = bootstrap_info
        self.log_id = bootstrap_info.log_id
        self._may_be_replaced = may_be_replaced
        self._checks_hosts = checks_hosts
        self.on_frame = peers.on_frame
        self.name_of = view.named
        self.on_snapshot = snapshots.receive
        self.on_removed = membership.on_removed
        self.on_lost = lost.on_lost
        self.link_observers = list(link_observers)
        self._unused_since: dict[int, float] = {}
        """When each published member first presented its own log as unused."""

    def on_link(self, member: int, *, up: bool) -> None:
        """Notify the observers and Raft of a link change."""
        for observer in self.link_observers:
            observer(member, up=up)
        if up:
            self._unused_since.pop(member, None)
            self._driver.reachable(member)

    # --- published members ------------------------------------------------------------------------

    def _unapplied_log_id(self, member: int) -> int:
        """Return the log ID that a member published in an unapplied entry, or 0."""
        own = (each.log_id for each in self._unapplied() if each.member_id == member)
        return next(own, 0)

    def _unapplied(self) -> Iterator[PublishMember]:
        """Yield the ``PublishMember`` commands in the log that are not applied yet.

        Even an uncommitted entry proves that its member had that log. A member that has been down
        may not know that any entry is committed. Without this check it could admit a peer that lost
        its data, and the two would form a majority that lacks acknowledged writes.
        """
        applied = self._view.machine.applied_index
        for entry in self._view.raft.written_after(Index(applied)) or ():
            if entry.kind is EntryKind.COMMAND:
                command = decode(entry.data)
                if command.kind == Kind.PUBLISH_MEMBER:
                    body = decode_body(command)
                    assert isinstance(body, PublishMember), "the body matches its kind"
                    yield body

    # --- admission --------------------------------------------------------------------------------

    def introduction(self) -> Introduction:
        """Return this member's handshake information."""
        replace_me = self.is_blank() and self._may_be_replaced
        return Introduction(blank=self._is_unused(), log_id=self.log_id, replace_me=replace_me)

    def is_blank(self) -> bool:
        """Return whether this member has no term and no entries."""
        raft = self._view.raft
        return not (raft.term or raft.last_index)

    def _is_unused(self) -> bool:
        """Return whether the log is unchanged since it was created or restored."""
        raft = self._view.raft
        return (raft.last_index, raft.term) == self._bootstrap_info.restored

    def was_removed(self, member: int) -> bool:
        """Return whether a member's removal is complete.

        The member may still be needed to commit the configuration that removes it.
        """
        left = NodeId(member) not in self._view.raft.involved
        return left and MemberId(member) in self._view.roster.removed

    def check_certificate(self, certificate: Mapping[str, Any] | None) -> str | None:
        """Return the reason to reject a dialer's certificate, "" to accept it, or None if unsure.

        Only a member that has applied an entry of its current leader knows that leader's host. Any
        other may have missed the addition of every current member, and must be able to catch up.
        """
        view = self._view
        if not self._checks_hosts:
            return ""
        if view.leader == NO_NODE or view.machine.applied_term != view.raft.term:
            return None
        # A removed member is needed until the configuration without it is committed.
        members = {*view.roster.members, *map(MemberId, view.raft.involved)}
        urls = [*view.roster.urls_of(member) for member in members]
        if join.may_be_for(certificate, urls):
            return ""
        hosts = ", ".join(name for _, name in (certificate or {}).get("subjectAltName", ()))
        return (
            f"the peer certificate is for {hosts}, which is no current member's host; add the "
            "machine with 'kvstore init member'"
        )

    def check_link(self, member: int, introduction: Introduction) -> str:
        """Return the reason to reject a link with this member, or "" to accept it.

        A member persists a term before publishing its attributes. If it now has a different or
        unused log, it has lost its votes and acknowledgments, and could complete a majority that
        lacks committed entries. Restored members know each other's log IDs from the start, so a
        different log implies a different state.
        """
        if self.was_removed(member):
            return f"{self.name_of(member)} was removed from this cluster"
        known = self._view.roster.members.get(MemberId(member))
        if known is None and MemberId(member) not in self._view.roster.removed:
            return ""
        published = self._unapplied_log_id(member)
        log_id = self._view.roster.log_ids.get(MemberId(member), 0)
        if introduction.blank and known is not None and (known.clientURLs or published):
            if introduction.log_id == (log_id or published) and self._may_be_outdated(member):
                return OUTDATED_INTRODUCTION
            state = "an unused log, but was already part of this cluster"
        elif introduction.log_id == (log_id or published or introduction.log_id):
            return ""
        elif known is not None and not (known.clientURLs or published):
            return (
                f"{self.name_of(member)} was not restored from the same backup as this member: "
                "restore all members from the same file, with the same flags. If the others have "
                "accepted writes since, restore or replace only this one, or those writes are lost"
            )
        else:
            state = "a different log than before"
        if known is None:
            # It remains a voter until the new configuration is committed.
            return f"{self.name_of(member)}, which is about to be removed, has {state}"
        advice = lost_data_advice(known.name)
        return f"{self.name_of(member)} has {state}: it lost its data; {advice}"

    def _may_be_outdated(self, member: int) -> bool:
        """Return whether a member may have reported an unused log before it published itself.

        In a new cluster, the publication can overtake the handshake by way of a third member. The
        link is rejected either way, because an early copy of the directory looks the same. Data
        loss is certain only once every handshake from before the publication has timed out.
        """
        now = self._view.now()
        return now - self._unused_since.setdefault(member, now) <= HANDSHAKE_SECONDS_MAX

    # --- endpoints --------------------------------------------------------------------------------

    def members_json(self) -> bytes:
        """Return the body of GET /members. Unlike in the client API, IDs are JSON numbers."""
        rows = []
        for member in self._view.roster.listed():
            row: dict[str, object] = {
                "id": member.ID,
                "peerURLs": list(member.peerURLs),
                "name": member.name,
                "clientURLs": list(member.clientURLs),
            }
            if member.isLearner:
                row["isLearner"] = True
            if member.isReplica:
                row["isReplica"] = True
            rows.append(row)
        return json.dumps(rows).encode()

    def cluster_json(self, certificate: Mapping[str, Any] | None = None) -> bytes:
        """Return the body of GET /kvstore/cluster."""
        identity = self._view.identity
        published = [each.member_id for each in self._unapplied()]
        view = join.view_of(
            identity.cluster_id, identity.members, self._view.roster, published, identity.root_hash
        )
        return join.encode_view(join.view_for(view, certificate))

    def version_json(self) -> bytes:
        """Return the body of GET /version."""
        cluster = self._view.machine.cluster_version or "not_decided"
        storage = self._view.machine.cluster_version or "unknown"
        return json.dumps(
            {"etcdserver": VERSION, "etcdcluster": cluster, "storage": storage}
        ).encode()
