"""Lease renewals on behalf of delayed requests that write a key with a TTL."""

from collections.abc import Callable
from typing import Final

import msgspec

from kvstore.rpc.backend import Backend
from kvstore.rpc.context import CallContext, Reply
from kvstore.rpc.ttl import is_lease_of
from kvstore.types import LeaseKeepAliveRequest, LeaseKeepAliveResponse

SWEEP_SECONDS: Final = 0.125
"""A request is delayed if two consecutive sweeps find it waiting."""


class TtlWrite(msgspec.Struct, eq=False):
    """A request to write a key with a TTL.

    Attributes:
        key: The key.
        seconds: The TTL.
        caller: The client, whose permissions apply to the renewals.
        passes: Returns whether the request's preconditions hold at a revision of the key.
    """

    key: bytes
    seconds: int
    caller: CallContext
    passes: Callable[[int], bool]


class InterimRenewals:
    """Renews a key's lease for as long as a request to write that key is delayed.

    The request's read and write wait for this member to apply every earlier command. The leader
    postpones expiry only for its own delays, and this member may be slower. The key may be stale,
    so these renewals never affect the response. All requests share one timer.
    """

    def __init__(
        self,
        backend: Backend,
        keep_alive: Callable[
            [LeaseKeepAliveRequest, CallContext, Reply[LeaseKeepAliveResponse]], None
        ],
    ) -> None:
        self._backend = backend
        self._keep_alive = keep_alive
        self._due: dict[TtlWrite, float | None] = {}
        """The time of each request's next renewal, or None until a sweep has seen it."""
        self._is_sweeping = False

    def add(self, write: TtlWrite) -> None:
        """Start renewing for a request if it is delayed. The caller must ``remove`` it."""
        self._due[write] = None
        if not self._is_sweeping:
            self._schedule()

    def remove(self, write: TtlWrite) -> None:
        """Stop renewing for a request."""
        del self._due[write]

    def _schedule(self) -> None:
        self._is_sweeping = True
        self._backend.loop.call_later(SWEEP_SECONDS, self._sweep)

    def _sweep(self) -> None:
        self._is_sweeping = False
        if self._due:
            self._schedule()
        now = self._backend.loop.time()
        delayed = []
        for write, due in self._due.items():
            if due is None:
                self._due[write] = now
            elif due <= now:
                self._due[write] = now + write.seconds / 3
                delayed.append(write)
        for write in delayed:
            self._renew(write)

    def _renew(self, write: TtlWrite) -> None:
        item = self._backend.machine.store.get(write.key)
        if (
            item is not None
            and is_lease_of(item.lease, write.key, write.seconds)
            and write.passes(item.mod_revision)
        ):
            # The keep-alive is authorized like any other.
            self._keep_alive(LeaseKeepAliveRequest(item.lease), write.caller, lambda _: None)
