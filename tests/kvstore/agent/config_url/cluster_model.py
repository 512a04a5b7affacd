"""A model of a cluster's configuration, tokens and failures, in place of ``Members``."""

import json
from collections.abc import AsyncGenerator
from dataclasses import dataclass, field
from typing import Literal
from urllib.parse import parse_qs

from kvstore.agent.config_url.members import AUTH_STATUS, Reply, Request, UnavailableError, Wait

LAYERS = ("base/", "prod/")
INVALID = "invalid"

Health = Literal["up", "down", "leaderless"]


@dataclass
class Data:
    """The content of a backup. Each layer has one value, or is missing."""

    revision: int = 1
    auth_revision: int = 1
    layers: dict[str, str] = field(default_factory=dict)
    tokens: dict[str, Literal["valid", "denied", "revoked"]] = field(default_factory=dict)

    def document(self) -> bytes | None:
        """Return the document of both layers, or None if a read that requires both fails."""
        is_good = len(self.layers) == len(LAYERS) and INVALID not in self.layers.values()
        return json.dumps(self.layers, sort_keys=True).encode() if is_good else None


@dataclass
class ClusterModel:
    """The members. Without a leader, they reject every token, which is the worst case."""

    cluster_id: int = 1
    health: Health = "up"
    data: Data = field(default_factory=Data)
    is_closed: bool = False

    async def close(self) -> None:
        """Do nothing, since the model outlives its agents."""

    async def send(self, request: Request, wait: Wait | None = None) -> Reply:
        """Respond as a member does."""
        assert wait is None
        if self.health == "down":
            raise UnavailableError("connection refused")
        access = self.data.tokens.get(
            request.headers.get("Authorization", "").removeprefix("Bearer ")
        )
        if self.health == "leaderless" or access in (None, "revoked"):
            return _error(401)
        if request.target == AUTH_STATUS.target:
            return Reply("member", 200, [], self._status(), has_waited=False)
        query = parse_qs(request.target.partition("?")[2], keep_blank_values=True)
        assert tuple(query["prefix"]) == LAYERS
        if access == "denied":
            return _error(403)
        empty = [layer for layer in LAYERS if layer not in self.data.layers]
        if INVALID in self.data.layers.values() or set(empty) - set(query.get("optional", [])):
            return _error(409)
        body = json.dumps(self.data.layers, sort_keys=True).encode()
        headers = [("ETag", body.hex()), ("X-Kvstore-Revision", str(self.data.revision))]
        headers += [("X-Kvstore-Empty-Prefix", layer) for layer in empty]
        if request.headers.get("If-None-Match") == body.hex():
            return Reply("member", 304, headers, b"", has_waited=False)
        return Reply("member", 200, headers, body, has_waited=False)

    async def stream(self, url: str, request: Request) -> AsyncGenerator[bytes]:
        """Yield the auth status."""
        assert (url, request) == ("member", AUTH_STATUS)
        if self.health != "up":
            raise UnavailableError("no leader")
        yield self._status()

    def _status(self) -> bytes:
        header = {"cluster_id": str(self.cluster_id), "revision": str(self.data.revision)}
        return json.dumps({"header": header, "authRevision": str(self.data.auth_revision)}).encode()


def _error(status: int) -> Reply:
    return Reply("member", status, [], b'{"message": "rejected"}', has_waited=False)
