"""The calls of the Rollouts service. All are idempotent."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import kvstore.types as t
from kvstore.client.lowlevel import Failover
from kvstore.client.recipes.config_view import is_unsupported
from kvstore.errors import Code, KvError
from kvstore.types import calls
from kvstore.types.rows import RequestT, ResponseT, Rpc


class RolloutApi:
    """Coroutines that work with either transport. Each raises ``KvError`` if its call fails."""

    def __init__(self, transport: Failover[Any]) -> None:
        self.transport = transport

    async def status(self, prefix: bytes, keys: Sequence[bytes] = ()) -> t.RolloutStatusResponse:
        """List the instances and rollouts under a prefix, marking those that the keys affect."""
        request = t.RolloutStatusRequest(prefix, list(keys))
        return await self._call(calls.ROLLOUT_STATUS, request)

    async def start(self, rollout: t.Rollout, *, dry_run: bool = False) -> t.RolloutStartResponse:
        """Check a rollout, and store it unless this is a dry run.

        It is sent as a write, so that it carries the message, and is not retried automatically.
        """
        request = t.RolloutStartRequest(rollout, dry_run)
        return await self._call(calls.ROLLOUT_START, request)

    async def update(self, request: t.RolloutUpdateRequest) -> t.Rollout:
        """Act on a rollout, and return it."""
        response = await self._call(calls.ROLLOUT_UPDATE, request)
        assert response.rollout is not None, "response has no rollout"
        return response.rollout

    async def _call(self, row: Rpc[RequestT, ResponseT], request: RequestT) -> ResponseT:
        try:
            return await self.transport.invoke(row, request)
        except KvError as error:
            if not is_unsupported(error) or error.code is Code.FAILED_PRECONDITION:
                raise
            message = (
                "this server has no instance reports or rollouts: it is etcd or an old kvstore"
            )
            raise KvError(Code.UNIMPLEMENTED, message) from error
