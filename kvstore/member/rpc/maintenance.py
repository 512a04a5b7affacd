"""The Maintenance service: alarms, status, hashes, snapshots, leadership and downgrades."""

import hashlib
import logging
import re
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any, Final

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.config.server import QUOTA_DEFAULT_BYTES
from kvstore.member.node.formatting import alarm_name
from kvstore.member.node.maintenance.alarms import Alarms
from kvstore.member.node.membership.leader_transfer import LeadershipTransfer
from kvstore.member.node.snapshots.snapshot_export import SnapshotExports
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.waiter import call_async
from kvstore.shared.runtime.log_levels import log_level, set_log_level
from kvstore.store.apply import CommandOutcome, hash_state, hash_versions
from kvstore.store.auth.identity import Identity
from kvstore.store.commands import Downgrade, Kind
from kvstore.util.time_slicing import Budget, Sliced
from kvstore.version import VERSION

log = logging.getLogger("kvstore.service")

SNAPSHOT_CHUNK_BYTES: Final = 32 * 1024
"""Matches etcd, whose clients report progress per chunk."""

HASHES_MAX: Final = 8
"""Maximum concurrent hashes, since each reads the whole store. Others get a retryable error."""

DB_BYTES_MIN: Final = 512
"""etcd clients divide by the store size, so it must never be 0."""

VERSION_SECONDS: Final = 0.05
"""The polling interval while waiting for the cluster version."""

_VERSION: Final = re.compile(r"(\d{1,9})\.(\d{1,9})(?:\.\d{1,9}(?:-[^+]*)?(?:\+.*)?)?", re.ASCII)


class MaintenanceHandlers:
    """Handlers for the Maintenance service."""

    def __init__(
        self,
        backend: Backend,
        alarms: Alarms,
        exports: SnapshotExports,
        transfer: LeadershipTransfer,
    ) -> None:
        self._backend = backend
        self._alarms = alarms
        self._exports = exports
        self._transfer = transfer
        self._hashing = 0

    # --- alarms and status ------------------------------------------------------------------------

    def alarm(
        self, request: t.AlarmRequest, caller: CallContext, reply: Reply[t.AlarmResponse]
    ) -> None:
        """List, raise or clear alarms. The list is linearizable."""

        def admitted(identity: Identity) -> None:
            if request.action == t.AlarmAction.GET:
                self._backend.read(caller, reply, here)
            else:
                self._backend.propose(Kind.ALARM, request, caller, reply, identity=identity)

        def here() -> None:
            every = request.alarm == t.AlarmType.NONE
            alarms = self._backend.machine.alarms
            listed = [raised for raised in alarms if every or raised.alarm == request.alarm]
            reply(t.AlarmResponse(self._backend.header(), listed))

        self._backend.admit(request, caller, reply, admitted)

    def status(
        self, request: t.StatusRequest, caller: CallContext, reply: Reply[t.StatusResponse]
    ) -> None:
        """Report this member's own status, without contacting other members."""
        self._backend.admit(request, caller, reply, lambda _: reply(self._status()))

    def _status(self) -> t.StatusResponse:
        machine = self._backend.machine
        size_bytes = max(machine.store.used_bytes, DB_BYTES_MIN)
        errors = ["etcdserver: no leader"] if self._backend.driver.is_leaderless else []
        if self._backend.rebuild.active:
            errors.append(ErrorKind.REBUILDING.error().message)
        if self._backend.driver.is_out_of_space:
            errors.append(
                f"kvstore: this member's disk is full: {self._alarms.describe_no_space()}"
            )
        if self._backend.view.is_stale:
            errors.append(ErrorKind.NOT_CAUGHT_UP.error().message)
        view = self._backend.view
        errors += filter(None, [view.peer_url_error, view.memory_error, view.commit_error])
        for raised in machine.alarms:
            member = f"memberID:{raised.memberID} " if raised.memberID else ""
            errors.append(f"{member}alarm:{alarm_name(raised.alarm)}")
            if raised == t.AlarmMember(self._backend.member_id, t.AlarmType.NOSPACE):
                # A separate entry, because programs match on etcd's exact message.
                errors += filter(None, [self._alarms.describe_no_space()])
        return t.StatusResponse(
            header=self._backend.header(),
            version=VERSION,
            dbSize=size_bytes,
            leader=self._backend.driver.leader,
            raftIndex=self._backend.raft.commit_index,
            raftTerm=self._backend.raft.term,
            raftAppliedIndex=machine.applied_index,
            errors=errors,
            dbSizeInUse=size_bytes,
            isLearner=self._backend.member_id in self._backend.raft.configuration.learners,
            storageVersion=machine.cluster_version,
            dbSizeQuota=self._backend.config.quota_backend_bytes or QUOTA_DEFAULT_BYTES,
            downgradeInfo=t.DowngradeInfo(
                machine.downgrade.enabled, machine.downgrade.target_version
            ),
            isReplica=self._backend.view.is_replica,
            isEncrypted=self._backend.view.is_encrypted,
        )

    def defragment(
        self, request: t.DefragmentRequest, caller: CallContext, reply: Reply[t.DefragmentResponse]
    ) -> None:
        """Do nothing: compaction already frees the memory."""
        self._backend.admit(request, caller, reply, lambda _: reply(t.DefragmentResponse()))

    # --- hashes -----------------------------------------------------------------------------------

    def hash(
        self, request: t.HashRequest, caller: CallContext, reply: Reply[t.HashResponse]
    ) -> None:
        """Hash this member's whole state. Members at the same applied index agree."""

        def work(budget: Budget) -> Sliced[t.HashResponse]:
            while self._backend.applier.busy:
                # A large command is partly applied; let its slices run.
                yield
            value = yield from hash_state(self._backend.machine.capture(), budget)
            return t.HashResponse(hash=value)

        self._backend.admit(request, caller, reply, lambda user: self._hash(work, reply, user))

    def hash_kv(
        self, request: t.HashKVRequest, caller: CallContext, reply: Reply[t.HashKVResponse]
    ) -> None:
        """Hash the keys at a revision. The result does not depend on how far a member has
        compacted.
        """

        def work(budget: Budget) -> Sliced[t.HashKVResponse]:
            store = self._backend.machine.store
            revision = request.revision or store.revision
            compacted = store.compacted_revision
            store.readable(revision)
            value = yield from hash_versions(store, revision, budget)
            return t.HashKVResponse(None, value, compacted, revision)

        self._backend.admit(request, caller, reply, lambda user: self._hash(work, reply, user))

    def _hash(
        self, work: Callable[[Budget], Sliced[Any]], reply: Reply[Any], identity: Identity
    ) -> None:
        if self._hashing >= HASHES_MAX:
            reply(ErrorKind.TOO_MANY_REQUESTS.error())
            return
        self._hashing += 1

        def done(result: Any) -> None:
            self._hashing -= 1
            reply(result)

        budget = self._backend.round_robin.new_budget()
        # Root access ignores the auth revision, so fail only on changes made during the hash.
        current = Identity(identity.user, self._backend.machine.auth.revision)
        self._backend.run_sliced(work(budget), budget, done, current)

    # --- backups ----------------------------------------------------------------------------------

    async def snapshot(
        self, request: t.SnapshotRequest, caller: CallContext
    ) -> AsyncGenerator[t.SnapshotResponse]:
        """Stream a snapshot file in chunks, followed by its SHA-256 digest.

        Raises:
            KvError: The request was rejected, or the export failed.
        """
        await call_async(self._admit_learners, request, caller)
        version = self._backend.machine.cluster_version
        check_access = self._backend.authorizer.stream_check(request, caller)
        digest = hashlib.sha256()
        async with aclosing(self._exports.stream()) as chunks:
            async for part, after in chunks:
                digest.update(part)
                for start in range(0, len(part), SNAPSHOT_CHUNK_BYTES):
                    chunk = part[start : start + SNAPSHOT_CHUNK_BYTES]
                    left = len(part) - start - len(chunk) + after
                    check_access()
                    yield t.SnapshotResponse(None, left, chunk, version)
        yield t.SnapshotResponse(None, 0, digest.digest(), version)

    def _admit_learners(
        self, request: t.SnapshotRequest, caller: CallContext, reply: Reply[None]
    ) -> None:
        """Reply with None if the caller is authorized. Learners serve this too."""
        if not self._backend.reject_if_unavailable(caller, reply, learners_may=True):
            self._backend.admit(request, caller, reply, lambda _: reply(None))

    # --- the log ----------------------------------------------------------------------------------

    def log_level(
        self, request: t.LogLevelRequest, caller: CallContext, reply: Reply[t.LogLevelResponse]
    ) -> None:
        """Get this member's log level, or change it until the next restart."""

        def admitted(_: Identity) -> None:
            before = log_level()
            try:
                if request.level:
                    set_log_level(request.level)
            except ValueError as error:
                reply(KvError(Code.INVALID_ARGUMENT, f"kvstore: {error}"))
                return
            if log_level() != before:
                log.warning("changed the log level from %s to %s", before, log_level())
            reply(t.LogLevelResponse(self._backend.header(), log_level()))

        self._backend.admit(request, caller, reply, admitted)

    # --- leadership -------------------------------------------------------------------------------

    def move_leader(
        self, request: t.MoveLeaderRequest, caller: CallContext, reply: Reply[t.MoveLeaderResponse]
    ) -> None:
        """Transfer leadership to a voter, and wait for it to take over. Leader only."""

        def moved(error: KvError | None) -> None:
            reply(t.MoveLeaderResponse() if error is None else error)

        def admitted(_: Identity) -> None:
            self._transfer.move(request.targetID, moved, caller.timeout_seconds)

        self._backend.admit(request, caller, reply, admitted)

    # --- downgrade --------------------------------------------------------------------------------

    def downgrade(
        self, request: t.DowngradeRequest, caller: CallContext, reply: Reply[t.DowngradeResponse]
    ) -> None:
        """Validate, enable or cancel a downgrade of the cluster by one minor version."""

        def admitted(identity: Identity) -> None:
            if request.action == t.DowngradeAction.CANCEL:
                self._backend.read(caller, reply, lambda: cancel(identity))
            elif request.action not in (t.DowngradeAction.VALIDATE, t.DowngradeAction.ENABLE):
                reply(ErrorKind.UNKNOWN_METHOD.error())
            elif (target := _target_version(request.version)) is None:
                reply(ErrorKind.WRONG_DOWNGRADE_VERSION_FORMAT.error())
            else:
                deadline = self._backend.deadline(caller)
                self._backend.read(caller, reply, lambda: versioned(identity, target, deadline))

        def versioned(identity: Identity, target: tuple[int, int], deadline: float) -> None:
            """Wait for the cluster version, which the first leader sets just after its election."""
            loop = self._backend.loop
            if self._backend.machine.cluster_version:
                validated(identity, target)
            elif loop.time() + VERSION_SECONDS < deadline:
                loop.call_later(VERSION_SECONDS, versioned, identity, target, deadline)
            else:
                reply(ErrorKind.CLUSTER_VERSION_UNAVAILABLE.error())

        def validated(identity: Identity, target: tuple[int, int]) -> None:
            rejection = self._why_no_downgrade(target)
            if rejection is not None:
                reply(rejection.error())
            elif request.action == t.DowngradeAction.VALIDATE:
                reply(self._downgrade_response())
            else:
                version = f"{target[0]}.{target[1]}.0"
                propose(identity, Downgrade(enabled=True, target_version=version))

        def cancel(identity: Identity) -> None:
            if self._backend.machine.downgrade.enabled:
                propose(identity, Downgrade(enabled=False))
            else:
                # As in etcd, canceling without a downgrade in progress succeeds.
                reply(self._downgrade_response())

        def propose(identity: Identity, body: Downgrade) -> None:
            proposals, deadline = self._backend.proposals, self._backend.deadline(caller)
            proposals.submit(Kind.DOWNGRADE, body, decided, deadline, identity=identity)

        def decided(outcome: CommandOutcome | KvError) -> None:
            result = outcome if isinstance(outcome, KvError) else outcome.response
            reply(result if isinstance(result, KvError) else self._downgrade_response())

        self._backend.admit(request, caller, reply, admitted)

    def _why_no_downgrade(self, target: tuple[int, int]) -> ErrorKind | None:
        major, minor, _ = self._backend.machine.cluster_version.split(".")
        if target != (int(major), int(minor) - 1):
            return ErrorKind.INVALID_DOWNGRADE_TARGET_VERSION
        return ErrorKind.DOWNGRADE_IN_PROCESS if self._backend.machine.downgrade.enabled else None

    def _downgrade_response(self) -> t.DowngradeResponse:
        version = self._backend.machine.cluster_version.rpartition(".")[0]
        return t.DowngradeResponse(self._backend.header(), version)


def _target_version(text: str) -> tuple[int, int] | None:
    """Parse ``3.6`` or ``3.6.0`` into major and minor, or return None if it is invalid."""
    match = _VERSION.fullmatch(text)
    return None if match is None else (int(match[1]), int(match[2]))
