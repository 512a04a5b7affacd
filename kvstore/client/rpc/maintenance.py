"""The Maintenance service: status, alarms, snapshots and leadership transfer."""

from collections.abc import Callable
from typing import Final, NamedTuple
lazy import hashlib

import kvstore.types as t
from kvstore.client.base import ClientMethods
from kvstore.client.rpc.stream import ResponseStream, StreamLostError
from kvstore.client.transport import json_codec
from kvstore.client.transport.sync import Endpoint
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import calls

SNAPSHOT_SILENCE_SECONDS: Final = 300.0
"""A member measures the whole snapshot before it sends the first byte."""


class SavedSnapshot(NamedTuple):
    """The size, hexadecimal SHA-256 digest and version of a downloaded snapshot."""

    size_bytes: int
    sha256: str
    version: str


class MaintenanceMethods(ClientMethods):
    """Maintenance methods. ``endpoint`` is one of ``transport.endpoints``, or None for any."""

    def status(self, endpoint: Endpoint | None = None) -> t.StatusResponse:
        """Return a member's status."""
        return self.call(calls.STATUS, t.StatusRequest(), endpoint)

    def alarm_list(self, endpoint: Endpoint | None = None) -> t.AlarmResponse:
        """List the active alarms."""
        request = t.AlarmRequest(action=t.AlarmAction.GET, alarm=t.AlarmType.NONE)
        return self.call(calls.ALARM, request, endpoint)

    def alarm_disarm(self, raised: t.AlarmMember) -> t.AlarmResponse:
        """Clear an alarm returned by ``alarm_list``."""
        request = t.AlarmRequest(t.AlarmAction.DEACTIVATE, raised.memberID, raised.alarm)
        return self.call(calls.ALARM, request)

    def check_health(self, endpoint: Endpoint | None = None) -> None:
        """Check that a member can complete a linearizable read.

        Raises:
            KvError: The read failed.
        """
        request = t.RangeRequest(b"health")
        try:
            self.call(calls.RANGE, request, endpoint)
        except KvError as error:
            # The member needed a quorum to deny the read, so it is healthy.
            if error != ErrorKind.PERMISSION_DENIED.error():
                raise

    def hash_kv(self, revision: int = 0, endpoint: Endpoint | None = None) -> t.HashKVResponse:
        """Return the hash of a member's keys at a revision, or at the latest if it is 0."""
        return self.call(calls.HASH_KV, t.HashKVRequest(revision), endpoint)

    def defragment(self, endpoint: Endpoint | None = None) -> t.DefragmentResponse:
        """Release a member's unused storage space."""
        return self.call(calls.DEFRAGMENT, t.DefragmentRequest(), endpoint)

    def log_level(self, level: str = "", endpoint: Endpoint | None = None) -> t.LogLevelResponse:
        """Return a member's log level. If ``level`` is given, set it first, until restart."""
        return self.call(calls.LOG_LEVEL, t.LogLevelRequest(level), endpoint)

    def upgrade(self, *, finalize: bool = False) -> t.UpgradeResponse:
        """Return the state formats. With ``finalize``, then raise the cluster's permanently."""
        return self.call(calls.UPGRADE, t.UpgradeRequest(finalize=finalize))

    def repair_times(self, *, dry_run: bool = False) -> t.RepairTimesResponse:
        """Give the voters' current time to the revisions that are dated in the future."""
        return self.call(calls.REPAIR_TIMES, t.RepairTimesRequest(dry_run))

    def downgrade(self, action: t.DowngradeAction, version: str = "") -> t.DowngradeResponse:
        """Validate, enable or cancel a downgrade to a version such as ``3.6``."""
        return self.call(calls.DOWNGRADE, t.DowngradeRequest(action, version))

    def leader_endpoint(self) -> Endpoint | None:
        """Return the leader's endpoint, or None if the leader is not among the endpoints."""
        for endpoint in self.transport.endpoints:
            try:
                status = self.status(endpoint)
            except KvError:
                continue
            if status.header is not None and status.leader == status.header.member_id:
                return endpoint
        return None

    def move_leader(self, target: int, leader: Endpoint | None = None) -> t.MoveLeaderResponse:
        """Transfer leadership to the member ``target``. ``leader`` is the leader's endpoint."""
        return self.call(calls.MOVE_LEADER, t.MoveLeaderRequest(target), leader)

    def save_snapshot(
        self,
        write: Callable[[bytes], object],
        *,
        endpoint: Endpoint | None = None,
        progress: Callable[[int, int], object] | None = None,
    ) -> SavedSnapshot:
        """Download a snapshot of a member's state and verify its checksum.

        Args:
            write: Called with each chunk. The data is not verified until this method returns.
            endpoint: The member to download from, or None for any.
            progress: Called with the total size and the remaining size, in bytes.

        Raises:
            KvError: The snapshot is corrupt or truncated (DATA_LOSS).
        """
        digest = hashlib.sha256()
        previous: t.SnapshotResponse | None = None
        size = 0
        version = ""
        silence = max(self.transport.timeout_seconds, SNAPSHOT_SILENCE_SECONDS)
        why = ""
        with ResponseStream(
            self.transport,
            calls.SNAPSHOT,
            t.SnapshotRequest(),
            only=endpoint,
            silence_seconds=silence,
        ) as stream:
            try:
                for result in stream.results():
                    # The last message is the digest, so hold each one back until the next arrives.
                    if previous is not None:
                        digest.update(previous.blob)
                        write(previous.blob)
                        size += len(previous.blob)
                        if progress is not None:
                            progress(size + previous.remaining_bytes, previous.remaining_bytes)
                    previous = json_codec.from_object(t.SnapshotResponse, result)
                    version = previous.version or version
            except StreamLostError as error:
                why = f" ({error.message})"
        if previous is None or previous.remaining_bytes or previous.blob != digest.digest():
            raise KvError(
                Code.DATA_LOSS,
                f"the snapshot is corrupt or truncated after {size} bytes{why}; try again",
            )
        return SavedSnapshot(size, digest.hexdigest(), version)
