"""``upgrade status`` lists the routes whose meaning differs in the previous release."""

import pytest
from msgspec.structs import replace

from kvstore.health.cluster_checks import OLDEST_VERSIONS
from kvstore.health.models import MemberHealth
from kvstore.tools.upgrade.cluster import Cluster
from kvstore.tools.upgrade.findings import Step
from kvstore.tools.upgrade.review import review
from kvstore.version import KVSTORE_VERSION
from tests.rules.changes.site import open_site

MEMBER = MemberHealth(
    id="1", name="n1", reachable=True, version=KVSTORE_VERSION, leader="1", state_format=9
)
DOCUMENTS = {
    "issuers/sso": "service: sso, path: /verify, groups: [employees]",
    "routes/site": "service: web, host: a.test, allow: {groups: [staff]}",
    "routes/slow": "service: web, host: a.test, path: /slow",
    "routes/hooks": "service: web, host: a.test, path: /hooks/*, allow: anyone",
    "routes/big": "service: web, host: a.test, path: /hooks/big",
    "routes/wiki": "service: wiki, host: b.test, allow: {groups: [employees]}",
    "routes/upload": "service: wiki, host: b.test, path: /upload",
    "routes/shop": "targets: [{service: shop, version: 1}], host: c.test, allow: anyone",
    "routes/checkout": "service: shop, host: c.test, path: /checkout",
    "routes/preview": "service: shop, host: d.test",
    "routes/gone": "host: e.test, respond: {status: 410}",
}
NARROWER = [f"narrower-route:{it}" for it in ("checkout/targets", "big/allow", "upload/allow")]


@pytest.mark.parametrize(
    ("step", "expected"),
    [(Step.GATEWAYS, NARROWER), (Step.ROLLBACK, [*NARROWER, "route-field:gone"])],
)
def test_only_the_routes_that_change_are_listed(step, expected):
    with open_site(lambda *_: (0, b"", "")) as site:
        for name, fields in DOCUMENTS.items():
            site.client.put(f"gateway/{name}".encode(), f"{{{fields}}}".encode())
        assert [each.id for each in review(Cluster(site.client, [MEMBER]), [step])] == expected


def test_rollback_lists_routes_after_finalizing():
    finalized = replace(MEMBER, state_format=max(OLDEST_VERSIONS))
    with open_site(lambda *_: (0, b"", "")) as site:
        site.client.put(b"gateway/routes/gone", f"{{{DOCUMENTS['routes/gone']}}}".encode())
        listed = review(Cluster(site.client, [finalized]), [Step.ROLLBACK])
    assert [each.id for each in listed] == ["route-field:gone"]


OTHER = {"other": "path: /other/*, service: site"}
CLOSED = "service: shop.cart, allow: {groups: [staff]}"


def hostless_findings(routes, services, instance=b"10.0.0.1:80"):
    with open_site(lambda *_: (0, b"", "")) as site:
        for name, fields in routes.items():
            site.client.put(f"gateway/routes/{name}".encode(), f"{{{fields}}}".encode())
        for name in services:
            site.client.put(f"services/{name}/a".encode(), instance)
        listed = review(Cluster(site.client, [MEMBER]), list(Step))
    return [each for each in listed if each.kind == "hostless-route"]


def test_route_without_host_is_listed_once_with_its_dotted_services():
    routes = OTHER | {"all": "service: shop.web"}
    of_all, of_other = hostless_findings(routes, ["shop.cart", "shop.web", "site", "users"])
    assert (of_all.id, of_other.id) == ("hostless-route:all", "hostless-route:other")
    assert of_all.step == Step.GATEWAYS
    assert of_all.result.is_blocking
    assert of_all.result.problem.endswith("services: shop.cart.")
    assert of_other.result.problem == (
        "Route other has no host, so it will take the requests for /other/* whose host is one of "
        "these services: shop.cart, shop.web."
    )
    assert "http://shop.cart.internal/" in of_other.result.advice
    assert of_other.result.command == "kvstore edit gateway/routes/other"


@pytest.mark.parametrize("own", [f"by_name: true, {CLOSED}", f"path: '/{{tenant}}/cart', {CLOSED}"])
def test_route_that_takes_the_calls_of_a_protected_service_is_listed(own):
    [finding] = hostless_findings(OTHER | {"own": own}, ["shop.cart"])
    assert finding.id == "hostless-route:other"


@pytest.mark.parametrize(
    ("routes", "service"),
    [
        pytest.param(OTHER, "cart", id="no dot"),
        pytest.param({"other": "host: a.test, service: site"}, "shop.cart", id="route with host"),
        pytest.param({"own": "path: /cart/*, service: shop.cart"}, "shop.cart", id="own route"),
        pytest.param({"own": "by_name: true, service: site"}, "shop.cart", id="route by name"),
        pytest.param(OTHER | {"own": f"host: a.test, {CLOSED}"}, "shop.cart", id="not callable"),
        pytest.param(
            OTHER | {"own": "host: shop.cart, service: shop.cart"}, "shop.cart", id="routed host"
        ),
    ],
)
def test_route_that_takes_no_calls_is_not_listed(routes, service):
    assert hostless_findings(routes, [service]) == []


def test_tcp_service_has_no_calls_to_take():
    instance = b'{"address": "10.0.0.1:5432", "protocol": "tcp"}'
    assert hostless_findings(OTHER, ["shop.db"], instance) == []
