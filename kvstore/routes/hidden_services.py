"""The services of a request that the user of ``explain`` may not read.

Such a service is missing from the user's routing table, so the table would report a 503 or a 404.
A placeholder stands for its instances, and the explanation states that assumption.
"""

from collections.abc import Callable, Iterable
from ipaddress import ip_address
from typing import Final

import msgspec

from kvstore.routes.explain import Explanation, PlannedCheck, route_targets
from kvstore.routes.path_normalization import PathError, parts_of, split_target
from kvstore.routes.services.instances import read_instance
from kvstore.routes.table.matchers import host_of
from kvstore.routes.table.routes import RouteTarget
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead
from kvstore.types.prefixes import SERVICES, prefix_end

type Readable = Callable[[bytes, bytes], bool]
"""Returns whether the user may read a range of keys."""

_PLACEHOLDER: Final = "hidden.invalid:80"
_NOT_FOUND: Final = 404


class HiddenServices:
    """Completes the routing table for one request, and then corrects its explanation."""

    def __init__(self, head: RequestHead, readable: Readable, *, is_public: bool) -> None:
        self._head = head
        self._readable = readable
        self._is_public = is_public
        self._host = host_of(head)

    def with_placeholders(self, table: RoutingTable) -> RoutingTable:
        """Return a table in which each hidden service that the request needs has an instance."""
        host = self._host.decode("latin-1")
        name = host.removesuffix(f".{table.services.suffix}")
        if called := table.called(self._host, ())[0] or (name if name != host else ""):
            table = self._add(table, [RouteTarget(called)])
        decision = table.decide(self._head, 0.0, is_public=self._is_public, address=None)
        targets = route_targets(table, decision.route, self._head, is_public=self._is_public)
        asked = [RouteTarget(each.service) for each in table.to_ask(decision)]
        return self._add(table, [*targets, *asked])

    def correct(self, explanation: Explanation) -> Explanation:
        """Name the hidden services in an explanation, and remove their placeholders."""
        refusal = explanation.refusal
        names = [explanation.service, *(share.service for share in explanation.shares)]
        if isinstance(explanation.auth_service, PlannedCheck):
            names.append(explanation.auth_service.service)
        is_unmatched = refusal is not None and refusal.status == _NOT_FOUND and not refusal.route
        may_be_call = is_unmatched and not self._is_public
        hidden = tuple(
            filter(self._is_hidden, dict.fromkeys(self._named() if may_be_call else names))
        )
        return msgspec.structs.replace(
            explanation,
            refusal=None if may_be_call and hidden else refusal,
            instances=tuple(it for it in explanation.instances if it.address != _PLACEHOLDER),
            hidden=hidden or msgspec.UNSET,
        )

    def _add(self, table: RoutingTable, targets: Iterable[RouteTarget]) -> RoutingTable:
        entries = {}
        for target in targets:
            if self._is_hidden(target.service):
                key = SERVICES + f"{target.service}/hidden-{target.version}".encode()
                value = msgspec.json.encode({"address": _PLACEHOLDER, "version": target.version})
                entries[key] = read_instance(key, value)
        return table.with_instances(entries) if entries else table

    def _is_hidden(self, service: str) -> bool:
        prefix = SERVICES + service.encode() + b"/"
        return bool(service) and not self._readable(prefix, prefix_end(prefix))

    def _named(self) -> list[str]:
        """Return the services that a call by name could mean: its host, or its first segment."""
        host = self._host.decode("latin-1")
        try:
            parts = parts_of(split_target(self._head.target)[0])
        except PathError:
            parts = []
        names = [each.decode(errors="replace") for each in parts[:1]]
        return names if _is_address(host) else [host, *names]


def _is_address(host: str) -> bool:
    try:
        ip_address(host.strip("[]"))
    except ValueError:
        return host == "localhost"
    return True
