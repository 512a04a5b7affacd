"""The Lock service: Lock and Unlock."""

from collections.abc import Callable

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, forward_errors, nothing
from kvstore.member.rpc.kv import KvHandlers
from kvstore.member.rpc.lock_waiters import Candidate, FirstPlace, LockWaiters, on_success


class LockHandlers:
    """Handlers for the Lock service. The oldest key under a name holds the lock."""

    def __init__(self, backend: Backend, kv: KvHandlers, waiters: LockWaiters) -> None:
        self._backend = backend
        self._kv = kv
        self._waiters = waiters

    def lock(
        self, request: t.LockRequest, caller: CallContext, reply: Reply[t.LockResponse]
    ) -> Callable[[], None]:
        """Wait to acquire the lock, and reply with the key that represents ownership.

        The key's create revision is the fencing token: it is higher than every earlier holder's.

        Returns:
            A callback to call if the client disconnects first, which cancels the wait.
        """

        def done(result: FirstPlace) -> None:
            reply(t.LockResponse(result.header, result.key))

        if self._backend.reject_if_unavailable(caller, reply):
            return nothing
        candidate = Candidate(
            self._waiters,
            request.name,
            request.lease,
            None,
            ErrorKind.MUTEX_SESSION_EXPIRED,
            caller,
            forward_errors(done, reply),
        )
        return self._waiters.begin("Lock", candidate, caller.timeout_seconds)

    def unlock(
        self, request: t.UnlockRequest, caller: CallContext, reply: Reply[t.UnlockResponse]
    ) -> None:
        """Delete the given key. It can be any key, and need not exist."""
        done = on_success(lambda result: reply(t.UnlockResponse(result.header)), reply)
        if not self._backend.reject_if_unavailable(caller, reply):
            self._kv.delete_range(t.DeleteRangeRequest(request.key), caller, done)
