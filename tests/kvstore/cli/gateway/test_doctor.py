"""``doctor`` reports a running gateway that cannot read a stored route."""

import json

from kvstore.client import Store
from kvstore.tools.doctor.route_checks import check_routes
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION

pytest_plugins = ["kvstore.testing.fixtures"]


def test_old_gateway_is_reported_only_with_a_route_that_it_cannot_read(db: Store) -> None:
    db.put("gateway/routes/site", "{host: a.test, service: web}")
    db.put("gateway/routes/hr", "{host: b.test, service: hr, allow: {addresses: [10.0.0.0/8]}}")
    db.put("gateway/members/new/1", json.dumps({"version": KVSTORE_VERSION}))
    assert list(check_routes(db)) == []
    db.put("gateway/members/old/1", json.dumps({"version": PREVIOUS_VERSION}))
    titles = [each.title for each in check_routes(db)]
    assert titles == ["The earlier release on gateway old cannot read route hr"]
    db.delete("gateway/routes/hr")
    assert list(check_routes(db)) == []
