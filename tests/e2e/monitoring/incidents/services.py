"""Incidents of services that lose their instances."""

from tests.e2e.monitoring.incidents import Script
from tests.e2e.monitoring.site import Site


def last_instance_expires(site: Site) -> Script:
    site.start(size=1)
    assert site.rest("PUT", "services/billing/a?ttl=2s", b"127.0.0.1:1") == 201
    yield
    site.run("del", "--prefix", "services/billing/")
