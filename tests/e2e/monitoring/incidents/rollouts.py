"""Incidents of changes that do not reach their instances."""

import json

import kvstore.types as t
from kvstore.types import calls
from tests.e2e.monitoring.incidents import Script
from tests.e2e.monitoring.site import Site


def _report(site: Site, **fields: object) -> None:
    body = json.dumps({"revision": 1, **fields}).encode()
    assert site.rest("PUT", "instances/a?prefix=shop/&session=1", body) in (200, 201, 204)


def _start_rollout(site: Site, name: str, step: str, *, by_leader: bool) -> None:
    changes = [t.RolloutChange(b"shop/rps")]
    rollout = t.Rollout(b"shop/", name, changes, [step], 0, 1000, by_leader=by_leader)
    with site.client() as client:
        client.call(calls.ROLLOUT_START, t.RolloutStartRequest(rollout))


def _request_approval(site: Site) -> None:
    site.start(size=1, flags=["--bcrypt-cost=4"])
    site.enable_authentication()
    with site.client() as client:
        client.policy_set(t.Policy(b"shop/", require_approval=True))
    _start_rollout(site, "0123abcd", "none", by_leader=True)


def rollout_awaits_approval(site: Site) -> Script:
    _request_approval(site)
    yield
    site.run("rollout", "abort", "shop/", "-m", "not during the sale")


def rollout_is_rolled_back(site: Site) -> Script:
    _request_approval(site)
    ending = t.RolloutUpdateRequest(b"shop/", "0123abcd", t.RolloutAction.ROLL_BACK, "0" * 8)
    with site.client() as client:
        client.call(calls.ROLLOUT_UPDATE, ending)
    yield
    assert "shop/" in site.run("rollout", "list")
    _start_rollout(site, "4567abcd", "none", by_leader=True)
    site.run("rollout", "abort", "shop/")


def rollout_loses_its_command(site: Site) -> Script:
    site.start(size=1)
    _report(site)
    _start_rollout(site, "0123abcd", "1", by_leader=False)
    yield
    site.run("rollout", "abort", "shop/")


def _break_configuration(site: Site) -> None:
    """Store a value at revision 2, and delete it."""
    site.start(size=1)
    assert site.rest("PUT", "kv/shop/rps", b"10") == 201
    assert site.rest("DELETE", "kv/shop/rps") == 204


def instance_rejects_its_values(site: Site) -> Script:
    _break_configuration(site)

    def reload() -> None:
        _report(site, error="" if site.rest("GET", "kv/shop/rps") == 200 else "rps is required")

    site.traffic = reload
    yield
    site.run("revert", "--prefix", "shop/", "--to=2")


def document_is_unreadable(site: Site) -> Script:
    _break_configuration(site)
    site.traffic = lambda: site.rest("GET", "config?prefix=shop/&format=json")
    yield
    site.run("revert", "--prefix", "shop/", "--to=2")
