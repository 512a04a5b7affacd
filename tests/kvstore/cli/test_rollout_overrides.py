"""Promotions by rollout of defaults that production overrides, on an in-memory server."""

import re
import shlex
import sys
import threading

import pytest

from kvstore.client import KvError
from kvstore.client.settings.config_feed import BaseConfigFeed
from kvstore.client.transport.sync_bridge import run as finish
from kvstore.rollouts import driver
from kvstore.rollouts.api import RolloutApi
from kvstore.tools.rollout import follower

pytest_plugins = ["kvstore.testing.fixtures"]

LAYERS = ["config/shop/", "config/shop-local/"]
PROMOTE = ("promote", "shop-staging", "shop", "--rollout", "--bake=0", "-m", "promote")


@pytest.fixture(autouse=True)
def shop(db, run, tmp_path, monkeypatch):
    """Define a service and its staging service, and run an instance that rejects the host bad."""
    for module in (driver, follower):
        monkeypatch.setattr(module, "POLL_SECONDS", 0.005)
    (file := tmp_path / "shop.yaml").write_text("port: 80\ndebug: true\nhost: a\n")
    for name in ("shop", "shop-staging"):
        assert run("service", "add", name)[0] == 0
        assert run("apply", str(file), "--prefix", f"config/{name}/", "--yes")[0] == 0
    db.put("config/shop-local/host", "prod")
    db.put("config/shop-local/debug", "false")
    feed = BaseConfigFeed(db.transport, LAYERS, instance="a")
    finish(feed.open())

    def follow():
        while view := finish(feed.next()):
            host = view.layers[1].get(b"host") or view.layers[0].get(b"host")
            finish(feed.rejected(view, "bad host") if host == b"bad" else feed.applied(view))

    thread = threading.Thread(target=follow)
    thread.start()
    while not any(each.revision for each in finish(RolloutApi(db.transport).status(b"")).instances):
        finish(db.transport.pause(0.005))
    yield
    finish(feed.close())
    thread.join()


@pytest.fixture
def follow_advice(run, monkeypatch):
    """Return a function that runs the edit that an error advises, and replaces some text in it."""

    def follow(error, old, new):
        script = (
            "import pathlib, re, sys; file = pathlib.Path(sys.argv[1]); "
            f"file.write_text(re.sub({old!r}, {new!r}, file.read_text()))"
        )
        monkeypatch.setenv("VISUAL", shlex.join([sys.executable, "-c", script]))
        arguments = shlex.split(re.findall("`kvstore (edit .*?)`", error)[0])
        return run(*arguments, *(["--bake=0"] if "--rollout" in arguments else []))

    return follow


def require_rollouts(run, *prefixes):
    for prefix in prefixes:
        assert run("policy", "set", prefix, "--require-rollout")[0] == 0


@pytest.mark.parametrize("protected", [[], LAYERS[:1]])
def test_overridden_default_is_rolled_out(db, run, protected):
    require_rollouts(run, *protected)
    db.put("config/shop-staging/host", "b")
    code, _, errors = run(*PROMOTE)
    assert code == 0, errors
    assert db.get("config/shop/host").value == b"b"

    db.delete("config/shop-staging/host")
    db.put("config/shop-staging/port", "81")
    code, _, errors = run(*PROMOTE)
    assert code == 0, errors
    assert (db.get("config/shop/host"), db.get("config/shop/port").value) == (None, b"81")
    assert run("del", "config/shop-local/host")[0] == (1 if protected else 0)


def test_untried_default_takes_effect_only_through_a_rollout(db, run, follow_advice):
    require_rollouts(run, "config/shop/")
    db.put("config/shop-staging/host", "bad")
    assert run(*PROMOTE)[0] == 0
    with pytest.raises(KvError, match="no instance has tried"):
        db.delete("config/shop-local/host")
    assert "no instance has tried" in run("del", "--prefix", "config/shop-local/", "--force")[2]
    error = run("del", "config/shop-local/host")[2]
    assert "a rejected the change: bad host" in follow_advice(error, "host: prod", "")[2]
    db.put("config/shop-local/host", "prod")
    assert run("del", "config/shop-local/debug")[0] == 0
    assert run("del", "config/shop-local/host")[0] == 1

    db.put("config/shop-staging/host", "good")
    assert run(*PROMOTE)[0] == 0
    code, _, errors = follow_advice(error, "host: prod", "{}")
    assert (code, db.get("config/shop-local/host")) == (0, None), errors
    db.put("config/shop-local/host", "prod")
    assert run("del", "config/shop-local/host")[0] == 0


def test_default_that_could_take_effect_untried_is_rejected(db, run):
    require_rollouts(run, "config/shop/")
    db.put("config/shop-staging/host", "bad")
    db.put("service-definitions/worker", '{"layers": ["config/shop/"]}')
    assert "but a new instance of a defined service would not" in run(*PROMOTE)[2]
    db.delete("service-definitions/worker")
    lease = run("lease", "grant", "600")[1].split()[1].decode()
    assert run("put", "config/shop-local/host", "prod", "--lease", lease)[0] == 0
    assert "but an override has a lease" in run(*PROMOTE)[2]
    assert db.get("config/shop/host").value == b"a"


@pytest.mark.parametrize("protected", [[], LAYERS[:1], LAYERS])
def test_advice_lets_an_override_keep_its_type(db, run, follow_advice, protected):
    require_rollouts(run, *protected)
    db.delete("config/shop-staging/debug")
    code, _, error = run(*PROMOTE)
    assert code == 1
    code, _, errors = follow_advice(error, "[\"']false[\"']", "false")
    assert code == 0, errors
    code, _, errors = run(*PROMOTE)
    assert (code, db.get("config/shop/debug")) == (0, None), errors
    with db.settings(dict, *LAYERS) as settings:
        assert settings.value["debug"] is False
