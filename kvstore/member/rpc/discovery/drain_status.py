"""The DrainStatus RPC, which reads the gateways' status on behalf of a draining instance."""

from typing import Annotated, Final

import msgspec

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.omitted_keys import OmittedKeys, requests_in_flight
from kvstore.types.prefixes import GATEWAYS
from kvstore.util.time_slicing import Budget, Sliced

type _Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class _Status(msgspec.Struct):
    """The fields that drains need of a gateway's status (``discovery/gateway_status.py``)."""

    revisions: dict[str, _Count] = {}
    requests: dict[str, _Count] = {}
    dns_ttl: _Count = 0
    omitted: OmittedKeys | None = None


_decode: Final = msgspec.json.Decoder(_Status).decode


class DrainHandlers:
    """The handler for DrainStatus. It reveals nothing about other instances."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def drain_status(
        self,
        request: t.DrainStatusRequest,
        caller: CallContext,
        reply: Reply[t.DrainStatusResponse],
    ) -> None:
        """Report each gateway's progress for an instance whose key the caller may read."""
        backend = self._backend
        if not request.key:
            reply(ErrorKind.EMPTY_KEY.error())
            return

        def current() -> None:
            try:
                identity = backend.authorizer.authorize(request, caller)
            except KvError as error:
                reply(error)
                return
            budget = backend.round_robin.new_budget()
            work = self._report(request.key.decode(errors="replace"), budget)
            backend.run_sliced(work, budget, reply, identity)

        backend.read(caller, reply, current)

    def _report(self, key: str, budget: Budget) -> Sliced[t.DrainStatusResponse]:
        backend = self._backend
        request = t.RangeRequest(GATEWAYS, prefix_end(GATEWAYS))
        bytes_max = backend.config.response_bytes_max
        records = yield from backend.machine.store.range(request, budget, bytes_max)
        gateways = []
        for item in records.kvs:
            if budget.spent():
                yield
            try:
                status = _decode(item.value)
            except ValueError, RecursionError:
                continue
            applied = (each for prefix, each in status.revisions.items() if key.startswith(prefix))
            name = item.key.removeprefix(GATEWAYS).decode(errors="replace")
            requests = requests_in_flight(key, status.requests, status.omitted)
            gateways.append(t.GatewayDrain(name, max(applied, default=0), requests, status.dns_ttl))
        return t.DrainStatusResponse(backend.header(), gateways)
