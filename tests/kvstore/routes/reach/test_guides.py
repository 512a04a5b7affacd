"""The routes of all guides work together."""

import re
from itertools import product
from pathlib import Path

from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.closings import closed_routes
from kvstore.routes.reach.conflicts import route_conflicts
from kvstore.routes.reach.cutoffs import find_cutoffs
from kvstore.routes.reach.openings import find_openings
from kvstore.routes.reach.prober import Prober
from kvstore.routes.reach.samples import Sample
from kvstore.routes.table.routes import GatewayRoute
from kvstore.routes.table.table import RoutingTable

DOCS = Path(__file__).parents[4] / "docs"
PAGES = [*sorted((DOCS / "gateway").glob("*.md"), reverse=True), DOCS / "how-do-i.md"]
DOCUMENT = re.compile(r"```yaml\n(.*?)```|(?:echo|printf) '([^']*)' > \S+\.yaml", re.DOTALL)


def routes_of(text: str) -> list[GatewayRoute]:
    """Return a page's routes. One for the same requests replaces an earlier one."""
    routes = []
    for block, line in DOCUMENT.findall(text):
        document = (block or line.replace("\\n", "\n")).encode()
        if b"service:" in document and b"user_header:" not in document:
            route = read_route("example", document)
            hosts = b"+".join(route.conditions.hosts).decode() or min(route.services)
            routes.append(
                read_route(re.sub(r"\W", "-", hosts + route.conditions.path.text), document)
            )
    return routes


def test_examples_can_be_applied_in_order_and_leave_no_protected_path_open() -> None:
    table = RoutingTable()
    for page in PAGES:
        text = page.read_text("utf-8")
        for route in routes_of(text):
            change = RouteChange(table, {route.name: route})
            assert find_openings(change) == ([], True), page.name
            assert list(closed_routes(change)) == [], page.name
            assert find_cutoffs(change) == ([], True), page.name
            if f"gateway delete {route.name.partition('-')[0]} --force`" not in text:
                table = table.with_routes({route.name: route})
    assert len(table.routes.by_name) >= 10
    assert route_conflicts(table) == []

    prober = Prober(table, ["cart"])
    hosts = {host for route in prober.routes.values() for host in route.conditions.hosts}
    prefixes = [(), (b"orders",), (b"shop",), (b"api",)]
    for host, prefix in product({*hosts, b"gateway", b"cart.internal"}, prefixes):
        access = prober.access(Sample(host, (*prefix, b"admin", b"refund"), b"POST", ()))
        if host == b"cart.internal":
            assert access is not None
            assert access.services == {"cart"}
        if access and access.destination == "service orders at /admin/refund":
            assert "group admins" in access.callers
