"""Tests for ``kvstore explain``."""

import json
import re

from kvstore.errors import Code, KvError

pytest_plugins = ["kvstore.testing.fixtures"]


def test_properties_are_listed_with_their_keys_and_escaped(run, db):
    db.apply("base/", {"port": 1, "a\x1b": "\x9b"})
    db.put("prod/port", "2")
    code, out, errors = run("explain", "base/", "prod/")
    assert (code, errors, out.decode().replace("\n", "").isprintable()) == (0, "", True)
    assert re.sub(r", \S+Z", "", out.decode()).splitlines()[:3] == [
        "port = 2 (number)",
        "  from prod/port, revision 3",
        "  overrides 1 (number) from base/port, revision 2",
    ]
    assert run("explain", "--prefix", "base/", "--prefix", "prod/")[1] == out
    assert json.loads(run("explain", "base", "-w", "json")[1])["properties"][0]["value"] == 1


def test_comparison_exits_as_diff_does(run, db):
    db.apply("a/", {"debug": False})
    db.apply("b/", {"debug": "false", "port": 1})
    assert run("explain", "a/", "b/", "--against", "b/") == (0, b"", "")
    code, out, _ = run("explain", "a/", "--against", "b/")
    assert code == 1
    assert out.decode().splitlines() == [
        "debug: different types",
        "< false (boolean) from a/debug",
        '> "false" (string) from b/debug',
        "port: only in b/",
        "> 1 (number) from b/port",
    ]
    db.put("b/port/number", "1")
    assert run("explain", "a/", "--against", "b/")[0] == run("explain")[0] == 2


def test_service_stands_for_the_layers_of_its_definition(run, db):
    db.apply("config/shop/", {"port": 1})
    db.apply("config/shop-staging/", {"port": 1, "debug": True})
    db.put("hosts/a/port", "2")
    run("service", "add", "shop", "--prefix=config/shop/", "--prefix=hosts/{host}/")
    run("service", "add", "shop-staging")
    shop = ("explain", "--service", "shop")
    assert run(*shop) == run("explain", "config/shop/")
    assert run(*shop, "--host", "a") == run("explain", "config/shop/", "hosts/a/")
    assert run(*shop, "--against", "config/shop/") == (0, b"", "")
    code, out, errors = run(*shop, "--against", "shop-staging")
    assert (code, out.splitlines()[0], errors) == (1, b"debug: only in shop-staging", "")
    code, _, errors = run(*shop, "--against", "shpo")
    assert (code, "kvstore service add shpo" in errors) == (2, True)
    assert run(*shop, "config/shop/")[0] == run("explain", "config/shop/", "--host=a")[0] == 2


def test_etcd_is_not_reported_as_a_missing_prefix(run, fake):
    fake.responses["config_explain"] = KvError(Code.NOT_FOUND, "Not Found")
    assert "does not support explain" in run("explain", "a/")[2]
    assert run("explain", "a/", "--against", "b/")[0] == 2
