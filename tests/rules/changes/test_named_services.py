"""A service's name gives every reader the same layers, also during an outage."""

import json
import socket
import threading
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

import pytest
from pydantic_settings import BaseSettings

import kvstore
from kvstore.client.pydantic_settings import KvstoreSettingsSource
from kvstore.client.settings import brief_read
from kvstore.client.settings.config_reporter import ReportSender
from kvstore.client.settings.turns import Turns
from kvstore.errors import ErrorKind, KvError
from kvstore.tools.teams import add_team
from tests.e2e.cluster import free_ports
from tests.rules.changes.site import RejectedError, Site

KEY = "service-definitions/shop"
LAYERS = "--prefix config/base/ --optional config/base/ --prefix config/shop/ --prefix hosts/{host}"


@dataclass
class Shop:
    color: str


def by_rest(site, host):
    return site.rest("GET", f"/v1/config?service=shop&format=json&host={host}")["color"]


def by_run(site, host):
    return site.cli(f"run --service shop --host {host} -- printenv COLOR").split()[0]


def by_run_file(site, host):
    site.cli(f"run --service shop --host {host} --file c.json -- cp c.json seen.json")
    return json.loads(Path("seen.json").read_bytes())["color"]


def by_render(site, host):
    return json.loads(site.cli(f"render --service shop --host {host} --format json -"))["color"]


def by_python(site, host, **options):
    def read(db):
        with db.settings(Shop, service="shop", host=host, **options) as settings:
            return settings.value.color

    return site.python(read)


class ShopSettings(BaseSettings):
    color: str


def by_pydantic(site, host):
    source = KvstoreSettingsSource(ShopSettings, service="shop", host=host, db=site.db)
    return site.python(lambda _: source()["color"])


readers = pytest.mark.parametrize(
    "read", [by_rest, by_run, by_run_file, by_render, by_python, by_pydantic]
)


@pytest.fixture
def shop(site, monkeypatch):
    monkeypatch.setattr(brief_read, "START_SECONDS", 60)
    site.db.put("config/shop/color", "red")
    site.db.put("hosts/web1/color", "blue")
    site.cli(f"service add shop {LAYERS}")
    return site


@readers
def test_name_gives_the_layers_of_a_host(shop, read):
    assert read(shop, "web1") == "blue"
    assert read(shop, "web2") == "red"
    with pytest.raises(RejectedError, match="invalid host name"):
        read(shop, "web1/x")


@readers
def test_lost_layer_is_an_error(shop, read):
    shop.client.delete(b"config/shop/color")
    with pytest.raises(RejectedError, match="there are no keys under config/shop/"):
        read(shop, "web1")


@readers
def test_undefined_service_gets_the_command(site, read):
    with pytest.raises(RejectedError, match=r"undefined service.*kvstore service add shop"):
        read(site, "web1")
    assert site.contents() == {}


def test_host_defaults_to_the_machine_except_on_a_member(shop, monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "web1")
    assert by_python(shop, None) == "blue"
    assert shop.cli("run --service shop -- printenv COLOR").startswith("blue")
    assert shop.rest("GET", "/v1/config?service=shop&format=json") == {"color": "red"}


def test_separator_applies_only_to_variables(shop):
    shop.db.put("config/shop/db/host", "db1")
    shop.cli("service add shop --env-separator __")
    assert b"DB__HOST" in shop.rest("GET", "/v1/config?service=shop&format=env")
    assert b"DB_HOST" in shop.rest("GET", "/v1/config?service=shop&format=env&env_separator=_")
    assert "DB__HOST" in shop.cli("render --service shop --format env -")
    assert "DB__HOST" in shop.cli("run --service shop -- env")
    assert "DB_HOST" in shop.cli("run --service shop --env-separator _ -- env")
    assert by_rest(shop, "web2") == by_render(shop, "web2") == by_run_file(shop, "web2")


@pytest.mark.parametrize(
    ("query", "problem"),
    [
        ("format=json", "'prefix' is missing.*service=shop"),
        ("service=shop&prefix=a/", "cannot be combined"),
        ("prefix=a/&host=web1", "requires 'service'"),
        ("service=", "invalid service name"),
        ("service=shop&format=json&stored", "'service'"),
    ],
)
def test_misplaced_parameter_is_rejected(shop, query, problem):
    with pytest.raises(RejectedError, match=f"400: .*{problem}"):
        shop.rest("GET", f"/v1/config?{query}")


def test_view_and_explanation_take_the_name(shop):
    view = shop.rest("GET", "/v1/config?service=shop&host=web1")
    prefixes = [layer["prefix"] for layer in view["layers"]]
    assert prefixes == ["config/base/", "config/shop/", "hosts/web1/"]
    assert "config/shop/color" in str(shop.rest("GET", "/v1/config?service=shop&explain"))


@pytest.mark.parametrize("delay_seconds", [0, 0.2])
def test_poll_on_a_revision_does_not_miss_a_new_definition(shop, delay_seconds):
    revision = shop.db.put("other/color", "green")
    change = threading.Timer(delay_seconds, shop.db.put, (KEY, '{"layers": ["other/"]}'))
    change.start()
    target = "/v1/config?service=shop&format=json&wait=500ms"
    document = shop.rest("GET", f"{target}&revision={revision}")
    change.join()
    document = document or shop.rest("GET", f"{target}&revision={revision}")
    assert document == {"color": "green"}


def test_explicit_prefixes_need_no_definition(site):
    site.db.put("a/color", "red")
    assert site.cli("run --service shop --prefix a/ -- printenv COLOR").startswith("red")
    Path("plain.j2").write_text("text")
    assert site.cli("render --service shop/1 plain.j2 -").startswith("text")
    with pytest.raises(RejectedError, match="--host applies"):
        site.cli("run --prefix a/ --host web1 -- true")


def test_worker_names_its_service_in_its_reports_and_does_not_register(shop):
    reports = []
    send = ReportSender._request

    async def record(sender, report, seconds):
        reports.append(report)
        return await send(sender, report, seconds)

    with mock.patch.object(ReportSender, "_request", record):
        shop.cli("run --service shop --min-uptime 0s -- sleep 0.5")
    assert {each.service for each in reports if not each.remove} == {"shop"}
    assert not list(shop.db.items("services/"))
    with pytest.raises(RejectedError, match="--zone describes an instance; add --address"):
        shop.cli("run --service shop --zone a -- true")


def test_service_of_workers_is_down_only_if_a_route_needs_it(shop):
    target = "/v1/instances/worker?prefix=config/shop/&session=s"
    shop.rest("PUT", target, {"revision": 1, "service": "shop"})
    assert "down" not in shop.cli("service list")
    shop.db.put("gateway/routes/shop", "{service: shop, host: shop.test}")
    assert "service shop is down" in shop.cli("service list")


def test_caches_keep_the_layers_for_an_outage(shop, run):
    command = "run --service shop --host web1 --cache run.cache --min-uptime 0s --"
    shop.cli(f"{command} sleep 0.5")
    by_python(shop, "web1", cache="python.cache")

    down = f"http://127.0.0.1:{free_ports(1)[0]}"
    assert run(f"--endpoints={down}", *command.split(), "printenv", "COLOR")[:2] == (0, b"blue\n")
    with kvstore.connect(down, timeout=1) as db:
        with db.settings(Shop, service="shop", host="web1", cache="python.cache") as settings:
            assert (settings.value, settings.is_cached) == (Shop("blue"), True)
        with pytest.raises(KvError):
            db.settings(Shop, service="blog", host="web1", cache="python.cache")

    shop.db.delete(KEY)
    shop.db.put("hosts/web1/color", "green")
    assert by_python(shop, "web1", cache="python.cache") == "green"


async def test_async_settings_take_the_name(shop):
    async with (
        kvstore.aconnect(shop.url) as db,
        db.settings(Shop, service="shop", host="web1") as settings,
    ):
        assert settings.value == Shop("blue")


def enable_authentication(site: Site) -> None:
    for name in ("root", "lead"):
        site.client.user_add(name, "pw")
    site.client.user_grant_role("root", "root")
    add_team(site.client, "shop", leads=["lead"])
    site.client.auth_enable()


def test_token_reads_its_own_host_and_registers(shop):
    with pytest.raises(RejectedError, match=r"reads hosts/\{host\}/.*--host.*--read hosts/"):
        shop.cli("token create shop --service shop")
    token, *notes = shop.cli("token create shop --service shop --host web1").splitlines()
    assert [each.strip() for each in notes if each.startswith("  ")] == [
        "read config/base/*",
        "read config/shop/*",
        "read hosts/web1/*",
        f"read {KEY}",
        "readwrite services/shop/*",
    ]
    other = shop.cli("token create other --read config/").split()[0]
    enable_authentication(shop)

    with kvstore.connect(shop.url, token=token) as db:
        db.put("services/shop/1", "10.0.0.7:80")
        with db.settings(Shop, service="shop", host="web1", cache="cache") as settings:
            assert settings.value == Shop("blue")
        with pytest.raises(KvError, match="permission denied"):
            db.settings(Shop, service="shop", host="web2")
    # A cache does not stand in for a permission.
    with kvstore.connect(shop.url, token=other) as db, pytest.raises(KvError) as denied:
        db.settings(Shop, service="shop", host="web1", cache="cache")
    assert ErrorKind.PERMISSION_DENIED.matches(denied.value)
    assert "--service shop" in denied.value.hint


def test_team_defines_a_service_and_creates_its_token(site):
    enable_authentication(site)
    site.cli("--user lead:pw service add shop.cart")
    site.cli("--user lead:pw put config/shop.cart/color red")
    token = site.cli("--user lead:pw token create shop.cart --service shop.cart").split()[0]
    target = "/v1/config?service=shop.cart&format=json"
    assert site.rest("GET", target, Authorization=f"Bearer {token}") == {"color": "red"}
    assert "shop.cart" in site.cli("--user lead:pw service list --definitions")
    with pytest.raises(RejectedError, match="permission denied"):
        site.cli("--user lead:pw service add blog.web")


def test_older_team_gets_its_definitions(site):
    add_team(site.client, "shop")
    before = site.client.role_get("team-shop").perm
    (own,) = (each for each in before if each.key == b"service-definitions/shop.")
    site.client.role_revoke_permission("team-shop", own.key, own.range_end)
    assert "service-definitions/shop.web " in site.cli("team add shop --upgrade")
    assert site.client.role_get("team-shop").perm == before


def test_hosts_name_one_program_so_that_the_previous_release_groups_them(shop):
    with mock.patch("kvstore.cli.programs.run.Turns", wraps=Turns) as turns:
        for host in ("web1", "web2"):
            shop.cli(f"run --service shop --host {host} -- echo {host}")
    first, second = (each.args[0] for each in turns.call_args_list)
    assert first == second
