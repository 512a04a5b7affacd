"""A client transport that calls members directly, because HTTP would cost most of a run."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from kvstore import types as t
from kvstore.client.settings.config_feed import BaseConfigFeed
from kvstore.client.settings.config_view import WAIT_SECONDS, ConfigView, ViewReader
from kvstore.client.transport.aio import AsyncTransport
from kvstore.client.transport.retry import UnreachableError, is_stale_token
from kvstore.errors import Code, KvError
from kvstore.types import calls
from kvstore.types.rows import Rpc
from tests.kvstore.member.rpc.keyring import log_in
from tests.support.host import ProcessLostError

if TYPE_CHECKING:
    from tests.sim.fleet.world import World

RETRY_SECONDS = 0.4
METHODS = {row.path: name.lower() for name, row in vars(calls).items() if isinstance(row, Rpc)}


class DirectTransport(AsyncTransport):
    """The connection of one process.

    Attributes:
        on_response: Called before each call returns.
    """

    def __init__(self, world: World, user: str) -> None:
        super().__init__(None, 10.0, clock=lambda: world.loop.now)
        self.world = world
        self.on_response: Callable[[], object] = lambda: None
        self._user = user
        self._member = world.rng.randrange(world.plan.members)
        self._is_dead = False

    async def invoke(self, row: Any, request: Any, **_: Any) -> Any:
        hosts = self.world.cluster.hosts
        host = hosts[self._member % len(hosts)]
        try:
            if host.up and host.node.ready.is_set() and not (self.world.is_cut or self._is_dead):
                response = await host.begin(
                    METHODS[row.path], request, self.world.callers[self._user]
                )
                if not self.world.is_cut:
                    return response
        except ProcessLostError:
            pass
        except KvError as error:
            if not is_stale_token(error):
                raise
            with contextlib.suppress(KvError, ProcessLostError):
                self.world.callers[self._user] = await log_in(host, self._user)
        finally:
            self.on_response()
        self._member += 1
        await asyncio.sleep(RETRY_SECONDS)
        raise UnreachableError(Code.UNAVAILABLE, "no member responds", retryable=True)

    def kill(self) -> None:
        """End the background work, and send nothing more."""
        self._is_dead = True
        for job in self._jobs:
            job.cancel()


class _Reader(ViewReader):
    async def wait(self) -> ConfigView | None:
        with contextlib.suppress(KvError):
            request: t.ConfigViewRequest = self._request(WAIT_SECONDS)
            return await self._accept(await self._transport.invoke(calls.CONFIG_VIEW, request))
        return None


class DirectFeed(BaseConfigFeed):
    """The production feed, with a seeded session, and long polls over a ``DirectTransport``."""

    _transport: DirectTransport

    def _new_reader(self) -> ViewReader:
        self._reporter.session = self._transport.world.rng.randbytes(8).hex()
        return _Reader(self._transport, self._reporter, self._status)
