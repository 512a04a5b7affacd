"""The calls of the Rollouts service. All are idempotent."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, TypeVar

import kvstore.types as t
from kvstore.client.recipes.config_view import is_unsupported
from kvstore.client.transport import json_codec
from kvstore.client.transport.base import Failover
from kvstore.errors import Code, KvError

R = TypeVar("R", bound=t.Record)


class RolloutApi:
    """Coroutines that work with either transport. Each raises ``KvError`` if its call fails."""

    def __init__(self, transport: Failover[Any]) -> None:
        self.transport = transport

    async def status(self, prefix: bytes, keys: Sequence[bytes] = ()) -> t.RolloutStatusResponse:
        """List the instances and rollouts under a prefix, marking those that the keys affect."""
        request = t.RolloutStatusRequest(prefix, list(keys))
        return await self._call("/v3/rollout/status", request, t.RolloutStatusResponse)

    async def start(self, rollout: t.Rollout, *, dry_run: bool = False) -> t.RolloutStartResponse:
        """Check a rollout, and store it unless this is a dry run.

        It is sent as a write, so that it carries the message, and is not retried automatically.
        """
        request = t.RolloutStartRequest(rollout, dry_run)
        return await self._call("/v3/rollout/start", request, t.RolloutStartResponse, safe=False)

    async def update(self, request: t.RolloutUpdateRequest) -> t.Rollout:
        """Act on a rollout, and return it."""
        response = await self._call("/v3/rollout/update", request, t.RolloutUpdateResponse)
        assert response.rollout is not None, "response has no rollout"
        return response.rollout

    async def _call(
        self, path: str, request: t.Record, response: type[R], *, safe: bool = True
    ) -> R:
        try:
            body = await self.transport.request(path, json_codec.encode(request), safe=safe)
        except KvError as error:
            if not is_unsupported(error) or error.code is Code.FAILED_PRECONDITION:
                raise
            message = (
                "this server has no instance reports or rollouts: it is etcd or an old kvstore"
            )
            raise KvError(Code.UNIMPLEMENTED, message) from error
        return json_codec.decode(response, body)
