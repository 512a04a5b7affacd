"""A stand-in for the service manager that restarts a member in production."""

import asyncio
from typing import TYPE_CHECKING, Any

from kvstore.errors import KvstoreError
from kvstore.member.node.transport.interfaces import NetworkError
from wal.errors import WalError

if TYPE_CHECKING:
    from tests.support.host import Host

RESTART_SECONDS = 1.0


class ServiceManager:
    """Keeps a host's member running, starting on construction.

    Args:
        host: A host whose process is down.

    Attributes:
        ends: The cause of each exit, other than power cuts.
        lives: The number of processes started.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self._ids_before = len(host.ids)
        self._stopping = False
        self.ends: list[BaseException] = []
        self.lives = 0
        host.failure_expected = True
        self._task = host.cluster.loop.create_task(self._run())

    @property
    def ids(self) -> list[int]:
        """The member IDs that the host has used since construction, in order."""
        return list(dict.fromkeys(self._host.ids[self._ids_before :]))

    async def _run(self) -> None:
        while not self._stopping:
            self.lives += 1
            try:
                await self._live()
            except (KvstoreError, WalError, NetworkError) as error:
                self.ends.append(error)
            await asyncio.sleep(RESTART_SECONDS)

    async def _live(self) -> None:
        """Run one process, like ``kvstore.member.daemon.run``."""
        host = self._host
        await host.start()
        while host.up and host.process is not None:
            failed = host.node.failed
            both: list[asyncio.Future[Any]] = [failed, host.process.ended]
            await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
            if not failed.done():
                return
            failure = failed.result()
            self.ends.append(failure)
            if host.ends_in_replacement(failure):
                await host.renew(failure)
            else:
                await host.stop()

    def crash(self) -> None:
        """Cut the power. The member is restarted after a delay."""
        process = self._host.process
        if process is not None and process.alive:
            self._host.crash()

    async def end(self) -> None:
        """Stop supervising, and leave the member to the test."""
        self._stopping = True
        self.crash()
        await self._task
        self._host.failure_expected = False
