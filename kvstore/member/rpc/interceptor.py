"""Interceptors: wrappers that add tracing, auditing or read-only mode to the RPC handlers."""

from collections.abc import Callable
from typing import Any, Protocol

from kvstore.member.rpc.context import CallContext, Reply
from kvstore.types import RangeResponse
from kvstore.types.rows import Row

type Handler = Callable[..., Any]
"""The handler of one RPC. Its signature depends on the RPC's ``Shape``."""


class GetHandler(Protocol):
    """The signature of ``KvHandlers.get``, the single-key fast path of Range."""

    def __call__(
        self, key: bytes, caller: CallContext, reply: Reply[RangeResponse], *, is_serializable: bool
    ) -> Callable[[], None] | None:
        """Read one key. A read that has to wait may return a function that cancels it."""


class Interceptor(Protocol):
    """Wraps handlers once, at startup.

    An interceptor that has nothing to add returns the handler unchanged, to avoid overhead. It sees
    only client calls: a lock is one call, although it runs several transactions.
    """

    needs_details: bool
    """Whether the interceptor reads ``CallContext.trace``, or must see only client requests."""

    def wrap(self, row: Row, handler: Handler) -> Handler:
        """Return the handler to use for an RPC."""

    def wrap_get(self, get: GetHandler) -> GetHandler:
        """Return the handler to use for single-key reads, which have no row in ``CALLS``."""
