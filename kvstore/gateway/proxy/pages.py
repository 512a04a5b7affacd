"""Protection of calls by name against web pages, which reach them through a visitor's browser.

Nobody has chosen to expose such a service. An ordinary route is that choice, so it is not checked.
"""

from typing import NamedTuple

from kvstore.gateway.proxy.forgery import text_headers
from kvstore.routes.errors import GatewayError
from kvstore.routes.table.matchers import host_of, shown
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.origins import is_link, rebindable_host, remote_origin
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.http.upgrades import offered_protocols


class PageRejection(NamedTuple):
    """The error for a page's request. One about its host name applies only on plain loopback."""

    error: GatewayError
    is_about_host: bool = False


def page_rejection(
    table: RoutingTable, decision: Decision, head: RequestHead
) -> PageRejection | None:
    """Reject a call by name that needs no credentials, if another site's page may have sent it."""
    route = table.routes.by_name.get(decision.route)
    if decision.policy.rules or (route and not route.is_by_name) or not _may_be_browser(head):
        return None
    headers, cors = text_headers(head), decision.policy.cors
    advice = (
        f"add a route for it, or one with service: {decision.service}, by_name: true and the "
        "page's origin in cors.origins."
    )
    is_upgrade = offered_protocols(head.headers, head.minor)
    is_safe = is_link(head.method.decode(), headers) and not is_upgrade
    site = None if is_safe else remote_origin(headers)
    if site is not None and not (cors and cors.allows(site.encode("latin-1"))):
        detail = f"A page on {shown(site.encode('latin-1'))} may not call this service by name; "
        return PageRejection(GatewayError(403, "Cross-origin request rejected", detail + advice))
    host = host_of(head)
    _, names_service = table.called(host, ())
    if names_service or rebindable_host(headers) is None:
        return None
    if cors and cors.allows(b"http://" + (head.first(b"host") or b"")):
        return None
    detail = f"Another site may own the name {shown(host)}. Use localhost for this service, or "
    return PageRejection(
        GatewayError(403, "Unknown host name", detail + advice), is_about_host=True
    )


def _may_be_browser(head: RequestHead) -> bool:
    """Spare the calls between services the conversion of their headers."""
    return any(
        name in (b"origin", b"sec-fetch-site") or (name == b"user-agent" and b"Mozilla/" in value)
        for name, value in head.headers
    )
