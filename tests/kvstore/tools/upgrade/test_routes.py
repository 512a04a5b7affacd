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
