"""``upgrade status`` and ``doctor`` give the commands that define the observed readers."""

from unittest import mock

import pytest

from kvstore import types as t
from kvstore.cli.admin.upgrade_findings import unaccepted
from kvstore.health.models import MemberHealth
from kvstore.tools.doctor.document_checks import check_definitions
from kvstore.tools.undefined_readers import find_undefined
from kvstore.tools.upgrade import undefined_services
from kvstore.tools.upgrade.cluster import Cluster
from kvstore.tools.upgrade.findings import Step
from kvstore.tools.upgrade.review import review
from kvstore.version import PREVIOUS_VERSION

MEMBER = MemberHealth(
    id="1", name="n1", reachable=True, version=PREVIOUS_VERSION, leader="1", state_format=9
)


def findings(site):
    listed = review(Cluster(site.client, [MEMBER]), [Step.MEMBERS])
    return [each for each in listed if each.kind == "undefined-service"]


def test_command_covers_the_reader_which_blocks_only_for_a_day(site):
    site.db.apply("config/shop/", {"port": 80})
    for name in ("json", "env"):
        site.rest("GET", f"/v1/config?prefix=config/shop/&format={name}")
    (finding,) = findings(site)
    add = "service add shop --prefix config/shop/ --format env --format json"
    assert (finding.id, finding.result.command) == (
        "undefined-service:config/shop/",
        f"kvstore {add}",
    )
    assert unaccepted([finding], []) == [finding]
    with mock.patch.object(undefined_services, "RECENT_SECONDS", -60):
        assert (len(old := findings(site)), unaccepted(old, [])) == (1, [])
    assert f"kvstore {add}" in site.cli("doctor")
    site.cli(add)
    assert findings(site) == []


@pytest.mark.parametrize(
    ("layers", "format_name", "arguments"),
    [
        ("config/shop/", "json", ""),
        ("config/shop/ hosts/a/", "json", ""),
        ("config/shop/ hosts/a/", "", ""),
        ("config/shop/ (hidden)", "json", ""),
        ("config/shop/ hosts/a/", "env", "shop --format env"),
        ("hosts/a/ config/shop/", "", "shop-2 --prefix hosts/a/ --prefix config/shop/"),
        ("config/base/ my/app/", "", "app --prefix config/base/ --prefix my/app/"),
    ],
)
def test_definition_covers_its_layers_in_order_and_its_formats(
    site, layers, format_name, arguments
):
    site.db.put("config/shop/port", "80")
    site.db.put("my/app/port", "80")
    site.define("shop", "config/shop/", "hosts/{host}/")
    readers = [t.ConfigReader(prefixes=layers.encode().split(), format=format_name, required=True)]
    expected = [f"kvstore service add {arguments}"] if arguments else []
    assert [each.command for each in find_undefined(site.db, readers)] == expected
    assert [each.command for each in check_definitions(site.db, readers)] == expected


def test_command_keeps_an_empty_optional_layer_and_names_what_it_cannot_know(site):
    site.db.apply("config/shop/", {"port": 80})
    site.rest("GET", "/v1/config?prefix=config/shop/&prefix=extra/&optional=extra/&format=env")
    (finding,) = findings(site)
    assert finding.result.command.endswith("--prefix extra/ --optional extra/ --format env")
    assert "--env-separator" in repr(finding.result)
    site.cli(finding.result.command.removeprefix("kvstore "))
    site.rest("GET", "/v1/config?service=shop&format=env")


@pytest.mark.parametrize("options", ["", "--optional config/base/"])
def test_retired_service_is_not_defined_again(site, options):
    site.db.put("config/base/region", "eu")
    site.cli(f"service add shop {options}")
    site.cli("put config/shop/port 80")
    site.rest("GET", "/v1/config?service=shop&format=json")
    site.cli("del service-definitions/shop")
    assert "kvstore service add shop" in site.cli("doctor")
    for layer in ("config/shop/", "config/shop-local/", "secrets/shop/"):
        site.cli(f"del --prefix {layer}")
    assert "service add" not in site.cli("doctor")
    assert findings(site) == []


def test_hosts_share_one_definition(site):
    site.db.put("config/shop/port", "80")
    layers = [b"config/shop/", b"hosts/a/"], [b"config/shop/", b"hosts/b/"]
    readers = [t.ConfigReader(prefixes=each, format="json", required=True) for each in layers]
    (problem,) = check_definitions(site.db, readers)
    add = "service add shop --prefix config/shop/ --prefix 'hosts/{host}/' --format json"
    assert problem.command == f"kvstore {add}"
    site.cli(add)
    assert find_undefined(site.db, readers) == []


def test_doctor_names_the_format_that_a_definition_lacks(site):
    site.cli("service add shop --format yaml")
    site.cli("put config/shop/port 80")
    site.rest("GET", "/v1/config?service=shop&format=json")
    output = " ".join(site.cli("doctor").split())
    assert "its definition does not list: shop as json." in output
    assert "No service definition" not in output
    site.cli("service add shop --format json")
    assert "service add" not in site.cli("doctor")
