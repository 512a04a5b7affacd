"""``kvstore rollout`` and the wait of ``apply --wait``, on an in-memory server."""

import json
import threading

import pytest

from kvstore.client.settings.config_feed import BaseConfigFeed
from kvstore.client.transport.sync_bridge import run as finish
from kvstore.rollouts import driver
from kvstore.rollouts.api import RolloutApi
from kvstore.rollouts.messages import LINK_ADVICE
from kvstore.tools.rollout import follower, wait
from kvstore.tools.rollout.check import ShellCheck
from kvstore.tools.rollout.wait import NotConfirmedError, wait_for_instances

pytest_plugins = ["kvstore.testing.fixtures"]


@pytest.fixture
def instance(db, monkeypatch):
    """Return a function that starts an instance. It rejects ``bad``, and ignores ``slow``."""
    for module in (driver, follower, wait):
        monkeypatch.setattr(module, "POLL_SECONDS", 0.005)
    db.put("shop/rps", "1")
    started = []

    def follow(feed):
        while view := finish(feed.next()):
            value = view.layers[0].get(b"rps")
            if value == b"bad":
                finish(feed.rejected(view, "rps is \x1bbad"))
            elif value != b"slow":
                finish(feed.applied(view))

    def start(name, prefix="shop/"):
        feed = BaseConfigFeed(db.transport, [prefix], instance=name)
        finish(feed.open())
        started.append((feed, threading.Thread(target=follow, args=(feed,))))
        started[-1][1].start()
        api = RolloutApi(db.transport)
        while not any(e.name == name and e.revision for e in finish(api.status(b"")).instances):
            finish(db.transport.pause(0.005))

    yield start
    for feed, thread in started:
        finish(feed.close())
        thread.join()


@pytest.fixture
def source(tmp_path):
    def write(value):
        file = tmp_path / "shop.yaml"
        file.write_text(f"prefix: shop/\nkeys:\n  rps: '{value}'\n")
        return str(file)

    return write


def test_rollout_commits_or_reports_the_reason(db, run, instance, source):
    assert "no instance reports under 'shop/'" in run("rollout", source(2))[2]
    instance("other", "shop/db/")
    assert "no instance under 'shop/' uses the changed keys" in run("rollout", source(2))[2]
    instance("a")
    assert run("rollout", "--dry-run", source(2))[1].endswith(b"affecting 1 of 2 instances\n")

    code, _, errors = run("rollout", source("bad"))
    assert code == 1
    assert "was rolled back: a rejected the change: rps is \\x1bbad" in errors
    code, _, errors = run("rollout", "--bake", "0", "--check", "exit 3", source(2))
    assert (code, "the check exited with status 3" in errors) == (1, True)

    db.put("shop/old", "1")
    code, output, _ = run("rollout", "--prune", source(2), "--bake=0", "-m", "höher")
    last = db.history("shop/rps")[-1]
    assert (code, last.message) == (0, "höher")
    assert output.endswith(b"was committed as revision %d\n" % last.revision)
    assert [(item.key, item.value) for item in db.items("shop/")] == [("shop/rps", b"2")]
    assert run("rollout", source(2))[1] == b"nothing to change\n"
    assert "no rollout is in progress; the rollout" in run("rollout", "abort")[2]
    for arguments, expected in (([], 1), (["shop/"], 0)):
        code, _, errors = run("rollout", "resume", *arguments)
        assert code == expected
        assert "no rollout is in progress; start one with" in errors
        assert "The last one ended at " in errors


def test_start_warns_about_canaries_that_will_not_be_judged(db, run, instance, source):
    instance("a")
    warning = (
        f"warning: will not be judged by traffic: a (no registration is known); {LINK_ADVICE}\n"
    )
    assert run("rollout", "--dry-run", source(2))[::2] == (0, warning)
    assert run("rollout", "--dry-run", "--no-health", source(2))[::2] == (0, "")
    for options in ([], ["--dry-run"], ["--detach"]):
        code, _, errors = run("rollout", "--require-traffic", source(2), *options)
        assert (code, "--require-traffic cannot be met: a (no registration" in errors) == (1, True)
    assert finish(RolloutApi(db.transport).status(b"")).rollouts == []
    assert run("rollout", "--bake=0", source(2))[::2] == (0, warning)
    assert (
        "not judged by traffic: a"
        in finish(RolloutApi(db.transport).status(b"")).rollouts[0].unjudged
    )


def test_interrupted_rollout_pauses_and_never_stores_its_check(
    db, run, instance, source, monkeypatch
):
    def interrupt(*_):
        raise KeyboardInterrupt

    instance("a")
    monkeypatch.setattr(ShellCheck, "start", interrupt)
    code, _, errors = run("rollout", source("sesame"), "--bake=0", "--check", "probe --token=xyz")
    assert (code, "kvstore rollout resume shop/" in errors) == (130, True)
    assert not any(b"probe" in item.value for item in db.items())
    text, document = run("rollout", "status")[1], run("rollout", "status", "-w", "json")[1]
    assert text.startswith(b"the rollout of 'shop/' is paused at step 1 of 3 (1,25%,100%), on 1")
    assert text.endswith(b"(canary)\n")
    assert json.loads(document)["rollouts"][0]["changes"] == [{"key": "shop/rps", "deleted": False}]
    assert b"sesame" not in text + document
    assert "is in progress" in run("rollout", source(3))[2]
    assert "pass --check COMMAND again" in run("rollout", "resume")[2]
    assert run("rollout", "resume", "--no-check", "shop/")[0] == 0
    assert db.get("shop/rps").value == b"sesame"

    run("rollout", source(3), "--check", "true")
    _, output, errors = run("rollout", "abort", "--now")
    assert (output.startswith(b"the rollout of 'shop/' was aborted"), errors) == (True, "")
    assert db.get("shop/rps").value == b"sesame"


@pytest.mark.parametrize(
    "option",
    ["--steps=0", "--steps=101%", "--steps=100%,1", "--steps=2,2", "--bake=nan", "--timeout=0"],
)
def test_invalid_options_are_usage_errors(fake, run, option):
    assert run("rollout", "missing", option)[0] == 2


def test_wait_names_the_instances_that_reject_or_lag(db, instance):
    with pytest.raises(NotConfirmedError, match="no instance reports"):
        wait_for_instances(db, b"shop/", [b"shop/rps"], 2)
    instance("a")
    instance("unaffected", "shop/db/")
    assert wait_for_instances(db, b"shop/", [b"shop/rps"], db.put("shop/rps", "2")) == ["a"]
    assert wait_for_instances(db, b"shop/", [], 0) == ["a", "unaffected"]
    with pytest.raises(NotConfirmedError, match=r"rejected by a \(rps is") as raised:
        wait_for_instances(db, b"shop/", [b"shop/rps"], db.put("shop/rps", "bad"))
    assert raised.value.rejected == {"a": "rps is \x1bbad"}
    with pytest.raises(NotConfirmedError, match="not applied within 0s by a"):
        wait_for_instances(db, b"shop/", [b"shop/rps"], db.put("shop/rps", "slow"), seconds=0)
