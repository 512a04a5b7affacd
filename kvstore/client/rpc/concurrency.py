"""The Lock and Election services."""

import contextlib
import functools
import math
from collections.abc import Iterator
from typing import Any, Final

import kvstore.types as t
from kvstore.client.base import ClientMethods, record
from kvstore.client.rpc.stream import ResponseStream, StreamLostError
from kvstore.client.transport import json_codec
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.liveness import (
    CHECK_TIMEOUT_SECONDS,
    REQUIRE_LEADER,
    UnhealthyMemberError,
    check_member,
)
from kvstore.client.transport.pool import Endpoint
from kvstore.client.transport.sync import PAUSE_SECONDS_MAX, UnreachableError
from kvstore.client.transport.sync_bridge import run
from kvstore.client.watch.status import FollowStatus, OnStatus
from kvstore.errors import Code, ErrorKind, KvError, UnknownOutcomeError
from kvstore.types import calls
from kvstore.types.rows import Rpc

OBSERVE_IDLE_SECONDS: Final = 30.0
RECHECK_SECONDS: Final = 1.0
_NO_QUORUM: Final = frozenset(
    kind.label for kind in (ErrorKind.NO_LEADER, ErrorKind.LEADER_CHANGED, ErrorKind.TIMEOUT)
)


class ConcurrencyMethods(ClientMethods):
    """Lock and election methods. Ownership lasts only as long as the lease is kept alive.

    The create revision of a lock's key increases with every owner and serves as a fencing token.
    Have the protected resource reject lower tokens, or compare the revision in a transaction.
    """

    def lock(
        self, name: Data, lease: int = 0, *, wait_seconds: float | None = None
    ) -> t.LockResponse:
        """Acquire a lock. The response contains the key that represents ownership.

        Args:
            name: The lock name, used as a key prefix.
            lease: The lease that owns the lock. With 0, the server grants a 60-second lease that
                is not renewed.
            wait_seconds: The maximum time to wait, or None to wait indefinitely.

        Raises:
            KvError: The wait timed out (DEADLINE_EXCEEDED), or the lease was not found.
            UnknownOutcomeError: The connection broke, or the member is frozen or partitioned while
                another has a quorum. Revoke the lease to release the lock.
        """
        request = record(t.LockRequest, name=name, lease=lease)
        return self._wait(calls.LOCK, request, wait_seconds)

    def unlock(self, key: Data) -> t.UnlockResponse:
        """Release the lock that ``key`` represents."""
        return self.call(calls.UNLOCK, record(t.UnlockRequest, key=key))

    def campaign(
        self, name: Data, value: Data, lease: int = 0, *, wait_seconds: float | None = None
    ) -> t.CampaignResponse:
        """Wait to be elected, with ``value`` as the leader value. Otherwise like ``lock``."""
        request = record(t.CampaignRequest, name=name, lease=lease, value=value)
        return self._wait(calls.CAMPAIGN, request, wait_seconds)

    def proclaim(self, leader: t.LeaderKey, value: Data) -> t.ProclaimResponse:
        """Publish a new leader value without another election."""
        request = record(t.ProclaimRequest, leader=leader, value=value)
        return self.call(calls.PROCLAIM, request)

    def leader(self, name: Data) -> t.LeaderResponse:
        """Return the current leader of an election."""
        return self.call(calls.LEADER, record(t.LeaderRequest, name=name))

    def resign(self, leader: t.LeaderKey) -> t.ResignResponse:
        """Give up leadership, so that the next candidate is elected."""
        return self.call(calls.RESIGN, t.ResignRequest(leader))

    def observe(
        self,
        name: Data,
        *,
        idle_seconds: float = OBSERVE_IDLE_SECONDS,
        on_status: OnStatus | None = None,
    ) -> Iterator[t.LeaderResponse]:
        """Yield the current leader, and then every new leader or leader value.

        The stream is reopened if it breaks or is idle for ``idle_seconds``, without repeating
        responses. It retries while there is no quorum. See ``Store.watch`` for ``on_status``.
        """
        status = FollowStatus(f"the observer of {name!r}", on_status)
        return self._observe(as_bytes("name", name), idle_seconds, status)

    def _observe(
        self, name: bytes, idle_seconds: float, status: FollowStatus
    ) -> Iterator[t.LeaderResponse]:
        transport = self.transport
        seen: t.KeyValue | None = None
        failures = 0
        endpoint = transport.ordered_endpoints()[0]
        while True:
            try:
                for response in self._observe_at(endpoint, name, idle_seconds, status):
                    failures = 0
                    status.report(None)
                    if response.kv is not None and response.kv != seen:
                        seen = response.kv
                        yield response
            except StreamLostError:
                # The election may have no leader yet, or the member may be down.
                failures = 0
            except KvError as error:
                lacks_quorum = error.kind in _NO_QUORUM
                failures = 0 if lacks_quorum else failures + 1
                is_late = failures * PAUSE_SECONDS_MAX > transport.timeout_seconds
                if is_late or not (lacks_quorum or error.retryable):
                    raise
                if lacks_quorum or failures >= len(transport.endpoints):
                    status.report(error)
            transport.rest()
            endpoint = transport.order.after(endpoint)

    def _observe_at(
        self, endpoint: Endpoint, name: bytes, idle_seconds: float, status: FollowStatus
    ) -> Iterator[t.LeaderResponse]:
        def check(endpoint: Endpoint) -> None:
            try:
                self._check_member(endpoint, name)
            except UnhealthyMemberError as error:
                status.report(KvError(Code.UNAVAILABLE, f"{endpoint.url}: {error}", retryable=True))
                raise
            status.report(None)

        with ResponseStream(
            self.transport,
            calls.OBSERVE,
            t.LeaderRequest(name=name),
            only=endpoint,
            silence_seconds=idle_seconds,
            extra_headers=REQUIRE_LEADER,
            on_silence=check,
        ) as stream:
            for result in stream.results():
                yield json_codec.from_object(t.LeaderResponse, result)

    def _check_member(
        self, endpoint: Endpoint, name: Data, seconds: float = CHECK_TIMEOUT_SECONDS
    ) -> None:
        """Raise ``UnhealthyMemberError`` unless the member can read the name's keys."""
        key = as_bytes("name", name) + b"/"
        # A rejection also proves that the member responds.
        with contextlib.suppress(KvError):
            run(check_member(self.transport, endpoint, key, seconds))

    def _check_wait(self, name: Data, endpoint: Endpoint) -> None:
        """End a wait whose member is unhealthy while another has a quorum.

        The wait cannot fail over, because the original member would delete the key on recovery. If
        no member has a quorum, the waiter keeps its place.
        """
        try:
            self._check_member(endpoint, name)
        except UnhealthyMemberError:
            for other in self.transport.endpoints:
                if other is not endpoint and self._is_healthy(other, name):
                    # The quorum may have just been restored, so check this member again.
                    if not self._is_healthy(endpoint, name):
                        raise
                    return

    def _is_healthy(self, endpoint: Endpoint, name: Data) -> bool:
        try:
            self._check_member(endpoint, name, RECHECK_SECONDS)
        except UnhealthyMemberError:
            return False
        return True

    def _wait[R: t.Record](
        self,
        row: Rpc[Any, R],
        request: t.LockRequest | t.CampaignRequest,
        wait_seconds: float | None,
    ) -> R:
        headers, silence = {}, None
        if wait_seconds is not None:
            headers["Grpc-Timeout"] = f"{max(math.ceil(wait_seconds * 1000), 1)}m"
            silence = wait_seconds + self.transport.timeout_seconds
        try:
            with ResponseStream(
                self.transport,
                row,
                request,
                silence_seconds=silence,
                extra_headers=headers,
                on_silence=functools.partial(self._check_wait, request.name),
            ) as stream:
                return json_codec.decode(row.response, stream.read())
        except UnreachableError:
            raise
        except StreamLostError as error:
            raise UnknownOutcomeError(
                Code.UNAVAILABLE,
                f"{error.message}; ownership is unknown, so revoke the lease",
            ) from error
