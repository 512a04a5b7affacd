"""The warnings that depend on which layers are an environment's own."""

import pytest

from kvstore import types as t
from kvstore.types import calls


@pytest.fixture
def services(site):
    site.db.put("config/base/host", "first")
    for name in ("shop", "shop-staging", "mail"):
        site.rest("PUT", f"/v1/service-definitions/{name}")
    return site


def write_base(site):
    return site.rest("PATCH", "/v1/config?prefix=config/base/", {"host": "second"})["warnings"]


@pytest.mark.parametrize(
    ("overrides", "forgotten"),
    [
        ("config/shop-staging-local/", ""),
        ("secrets/shop-staging/", ""),
        ("config/shop-local/", ""),
        ("config/shop-staging/", "config/shop-staging/"),
        ("config/mail-local/ config/shop-staging-local/", "config/mail-local/"),
        ("config/shop-local/ secrets/shop-staging/", "config/shop-local/ secrets/shop-staging/"),
    ],
)
def test_own_override_is_no_surprise_if_another_environment_gets_the_value(
    services, overrides, forgotten
):
    for layer in overrides.split():
        services.db.put(f"{layer}host", "own")
    named = sorted(each.rpartition("overridden by ")[2] for each in write_base(services))
    assert named == [f"{layer}host" for layer in forgotten.split()]


def test_deliberate_override_in_a_custom_layer_covers_the_running_instances(services):
    layers = ["config/base/", "apps/shop-eu/", "regions/eu/"]
    for layer in layers[1:]:
        services.db.put(f"{layer}name", "eu")
    services.db.put("regions/eu/host", "own")
    reporter = t.Reporter([each.encode() for each in layers], "a", "1")
    services.client.call(calls.CONFIG_REPORT, t.ConfigReportRequest(reporter, ttl=300))
    assert "overridden by regions/eu/host" in services.cli("put config/base/host third")
    definition = {"layers": layers, "promoted": "apps/shop-eu/"}
    services.rest("PUT", "/v1/service-definitions/shop-eu", definition)
    assert write_base(services) == []


def test_required_rollouts_name_the_own_layers_that_stay_directly_writable(services):
    output = services.cli("policy set config/shop/ --require-rollout")
    assert "Direct writes to config/shop-local/, secrets/shop/ still" in output
    assert "kvstore policy set config/shop-local/ --require-rollout" in output
    output = services.cli("policy set config/shop-local/ --min-bake 1m")
    assert "Direct writes to secrets/shop/ still" in output
    for prefix in ("secrets/shop/", "config/base/", "config/mail/port"):
        assert "Direct writes" not in services.cli(f"policy set {prefix} --require-rollout")
