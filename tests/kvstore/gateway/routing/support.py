"""Routing tables built from route documents."""

from __future__ import annotations

from kvstore.gateway.dry_run import build_request_head, build_table
from kvstore.gateway.errors import GatewayError
from kvstore.gateway.routing.table import RoutingTable

ALLOW = "allow: {groups: [staff]}"


def table_of(**routes: str) -> RoutingTable:
    """Return a table with these routes and one instance each of ``web`` and ``shop``."""
    stored = {f"gateway/routes/{name}".encode(): text.encode() for name, text in routes.items()}
    return build_table(stored | {b"services/web/1": b"a:1", b"services/shop/1": b"b:1"})


def status_of(table: RoutingTable, request: str, *headers: str, is_public: bool = False) -> int:
    """Return the gateway's own status for ``METHOD URL``, or 200 if the request is routed."""
    method, url = request.split()
    decision = table.decide(build_request_head(method, url, headers), 0, is_public=is_public)
    return decision.status if isinstance(decision, GatewayError) else 200
