"""Receives a snapshot: writes it to disk, verifies it, loads it and passes it to Raft."""

import logging
from collections.abc import Awaitable, Callable

from kvstore.errors import KvstoreError, UnsupportedStateError
from kvstore.member.node.sliced_task import in_lane
from kvstore.member.node.transport.interfaces import NetworkError, SnapshotOffer
from kvstore.store.apply import StateMachine
from raft.errors import LogConflictError
from wal.encryption import Keyring
from wal.errors import FormatError, WalError
from wal.interfaces import Disk, Lane
from wal.snapshot_file import SnapshotFile, SnapshotReceiver
from wal.snapshot_transfer import open_to_receive

log = logging.getLogger("kvstore.snapshot")


class ReceivedSnapshot:
    """The ``SnapshotSink`` for one transfer.

    Args:
        load: Builds the state from the verified file.
        accept: Passes the loaded state to Raft.
        fail: Stops the member if it does not support the snapshot, or if that contradicts its log.
        ended: Called at the end of the transfer with whether the snapshot was loaded. It is called
            a second time if loading is canceled.
    """

    def __init__(
        self,
        disk: Disk,
        directory: str,
        lane: Lane,
        offer: SnapshotOffer,
        *,
        keys: Keyring,
        load: Callable[[SnapshotFile], Awaitable[StateMachine]],
        accept: Callable[[SnapshotOffer, SnapshotFile, StateMachine], None],
        fail: Callable[[BaseException], None],
        ended: Callable[[bool], None],
    ) -> None:
        self._disk = disk
        self._directory = directory
        self._keys = keys
        self._lane = lane
        self._offer = offer
        self._load = load
        self._accept = accept
        self._fail = fail
        self._ended = ended
        self._receiver: SnapshotReceiver
        self.offset = 0

    async def open(self) -> None:
        """Open the file, resuming an earlier attempt if there is one."""
        offer = self._offer

        def begin() -> SnapshotReceiver:
            file = SnapshotFile("", offer.meta, offer.size_bytes, offer.crc)
            return open_to_receive(self._disk, self._directory, file, self._keys)

        self._receiver = await in_lane(self._lane, begin)
        self.offset = self._receiver.offset

    @property
    def is_loading(self) -> bool:
        """Whether the snapshot is fully received but not yet installed."""
        return self.offset == self._offer.size_bytes

    async def write(self, data: bytes) -> None:
        """Append data. Waiting for the write applies backpressure to the sender.

        Raises:
            NetworkError: The write failed, or the data exceeds the offered size.
        """
        try:
            await in_lane(self._lane, lambda: self._receiver.write(self.offset, data))
        except (OSError, WalError) as error:
            raise NetworkError(f"cannot store the snapshot: {error}") from error
        self.offset += len(data)

    async def finish(self) -> str:
        """Verify the file, load it and pass it to Raft. Return an error message, or ""."""
        is_loaded = False
        try:
            file = await in_lane(self._lane, self._receiver.finish)
            machine = await self._load(file)
            is_loaded = True
        except (FormatError, UnsupportedStateError) as error:
            self._fail(UnsupportedStateError(f"cannot use the leader's snapshot: {error}"))
            return str(error)
        except LogConflictError as error:
            self._fail(error)
            return str(error)
        except (OSError, WalError, KvstoreError) as error:
            log.warning("cannot use the received snapshot: %s", error)
            return str(error)
        finally:
            self._ended(is_loaded)
        self._accept(self._offer, file, machine)
        return ""

    async def abandon(self) -> None:
        """End an interrupted transfer, keeping the data for the next attempt."""
        self._ended(False)
        self._lane.submit(self._receiver.suspend, lambda _: None)
