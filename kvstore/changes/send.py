"""The only way in which a plan or a check reaches the cluster."""

from typing import Protocol

from kvstore.types.rows import RequestT, ResponseT, Rpc


class Send(Protocol):
    """Makes one call as the caller.

    A client passes its transport's ``invoke``, and a member passes its own handlers
    (``member/rpc/documents/worker.py``). Code that awaits nothing else runs in both.
    """

    async def __call__(
        self, row: Rpc[RequestT, ResponseT], request: RequestT, /, *, idempotent: bool = False
    ) -> ResponseT:
        """Return the response, or raise a ``KvError``. An ``idempotent`` write may be repeated."""
