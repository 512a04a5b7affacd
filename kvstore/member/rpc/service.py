"""The facade through which every protocol calls the RPC handlers."""

from collections.abc import Sequence
from functools import partial

from kvstore.errors import KvError
from kvstore.member.node.node import Node
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.discovery.heartbeats import Heartbeats
from kvstore.member.rpc.fairness.interceptor import FairInterceptor
from kvstore.member.rpc.handlers import ServiceHandlers, create_handlers
from kvstore.member.rpc.interceptor import GetHandler, Interceptor
from kvstore.member.rpc.methods import RpcMethods
from kvstore.schemas.checker import Formats
from kvstore.store.apply import StateMachine
from kvstore.types.calls import CALLS
from kvstore.version import VERSION


class Service(RpcMethods):
    """The API of one node, with one attribute per RPC: ``service.put(request, caller, reply)``.

    ``reply`` is called exactly once, on the event loop, possibly before the handler returns. It
    receives a response with its header set, or a ``KvError``. Unary RPCs never raise client errors.

    Interceptors are applied once, here. The innermost one is always the fair scheduler's.

    Args:
        handlers: The node's handler objects.
        interceptors: Wrappers for the handlers, outermost first.

    Attributes:
        version: The etcd version that this server reports, strictly numeric.
        needs_details: Whether listeners must set ``CallContext.trace``.
    """

    def __init__(self, handlers: ServiceHandlers, interceptors: Sequence[Interceptor] = ()) -> None:
        super().__init__(handlers)
        chain = [*interceptors, FairInterceptor(handlers.backend, handlers.scheduler)]
        self.handlers = handlers
        self._backend = backend = handlers.backend
        self.cluster_id = backend.cluster_id
        self.member_id = backend.member_id
        self.version: str = VERSION
        self.needs_details = any(interceptor.needs_details for interceptor in chain)
        # Rows that share a method differ only in their path, so each method is wrapped once.
        for row in {row.method: row for row in CALLS}.values():
            handler = getattr(self, row.method)
            for interceptor in reversed(chain):
                handler = interceptor.wrap(row, handler)
            setattr(self, row.method, handler)
        self.get = _wrapped(handlers.kv.get, chain)

        # These are not RPCs, so interceptors do not see them.
        self.header, self.now = backend.header, backend.view.now
        self.authorizer, self.issuers = backend.authorizer, backend.authorizer.issuers
        self.types = handlers.checks.types
        self.gate = handlers.checks.gate
        handlers.rollouts.control.objections = partial(handlers.document_edits.objections, self)
        self.lanes = handlers.scheduler.lanes
        self.sending = handlers.scheduler.sending
        self.health = handlers.health.health
        self.checks = handlers.health.checks
        self.cluster_health = handlers.cluster.cluster_health
        self.when_leaderless = handlers.watch.when_leaderless
        self.catch_up = handlers.watch.catch_up
        lease = handlers.lease
        self.renewal_batches = backend.renewal_batches
        self.intake = lease.manager.overload.intake
        is_intercepted = self.lease_keep_alive != lease.lease_keep_alive
        leases = None if is_intercepted else lease.manager
        heartbeat_get = partial(handlers.kv.get, is_heartbeat=True)
        get, renewal_get = _wrapped(heartbeat_get, chain), _wrapped(heartbeat_get, interceptors)
        self.heartbeats = Heartbeats(backend, get, renewal_get, self.lease_keep_alive, leases)

    @property
    def machine(self) -> StateMachine:
        """This member's applied state."""
        return self._backend.machine

    @property
    def cluster_version(self) -> str:
        """The version that all members support, or "not_decided" until they agree on one."""
        return self.machine.cluster_version or "not_decided"

    @property
    def has_leader(self) -> bool:
        """False once an election should have produced a leader but has not."""
        return not self._backend.driver.is_leaderless

    def user_of(self, caller: CallContext) -> str:
        """Return the caller's user, token or subject, or "" if it is unauthenticated."""
        try:
            return self.authorizer.identify(caller, 0).name
        except KvError:
            return ""


def _wrapped(get: GetHandler, interceptors: Sequence[Interceptor]) -> GetHandler:
    for interceptor in reversed(interceptors):
        get = interceptor.wrap_get(get)
    return get


def of_node(node: Node, formats: Formats | None = None) -> Service:
    """Create the service of a running node, without interceptors.

    ``formats`` has the check for each value format that policies can require.
    """
    return Service(create_handlers(node, formats or {}))
