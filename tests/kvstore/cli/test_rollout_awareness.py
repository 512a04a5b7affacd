"""Commands account for a rollout in progress, and for instances that disappear."""

import json
import threading

import pytest

import kvstore.types as t
from kvstore.cli.keys import get, kv
from kvstore.client import Client, KvError, op
from kvstore.client.lowlevel import run as finish
from kvstore.client.settings.config_feed import BaseConfigFeed
from kvstore.health.rollout_checks import check_rollouts
from kvstore.rollouts.api import RolloutApi
from kvstore.rollouts.messages import LINK_ADVICE
from kvstore.tools.gitops.apply_watch import ApplyLoop
from kvstore.tools.gitops.sources import SourcePoller
from kvstore.tools.rollout import rejections, wait
from kvstore.types import ChangeRequest, calls

pytest_plugins = ["kvstore.testing.fixtures"]

PAUSED = "the rollout of 'shop/' is paused"


def report(db, name, revision, session="1", **fields):
    request = t.ConfigReportRequest(t.Reporter([b"shop/"], name, session), revision, **fields)
    request.ttl = 300
    Client.of(db.transport).call(calls.CONFIG_REPORT, request)


@pytest.fixture
def paused(db):
    """Return a rollout of ``shop/rps`` that nothing drives."""
    revision = db.put("shop/rps", "1")
    report(db, "a", revision)
    change = t.RolloutChange(b"shop/rps", revision, value=b"2")
    rollout = t.Rollout(b"shop/", "0123abcd", [change], ["1"], 0, 1000)
    return finish(RolloutApi(db.transport).start(rollout)).rollout


@pytest.fixture
def instance(db):
    """Run an instance that accepts every change."""
    db.put("shop/rps", "1")
    feed = BaseConfigFeed(db.transport, ["shop/"], instance="a")

    def follow():
        while view := finish(feed.next()):
            finish(feed.applied(view))

    finish(feed.open())
    thread = threading.Thread(target=follow)
    thread.start()
    while not any(each.revision for each in finish(RolloutApi(db.transport).status(b"")).instances):
        finish(db.transport.pause(0.005))
    yield
    finish(feed.close())
    thread.join()


@pytest.fixture
def source(tmp_path):
    def write(**values):
        file = tmp_path / "shop.json"
        file.write_text(json.dumps({"prefix": "shop/", "keys": values}))
        return str(file)

    return write


@pytest.mark.usefixtures("paused")
def test_reverted_file_does_not_succeed_until_the_rollout_ends(run, db, source):
    commands = [["diff"], ["apply", "--yes"], ["apply", "--yes", "--wait"], ["rollout"]]
    for command in commands:
        code, output, errors = run(*command, source(rps="1"))
        assert (code, output, PAUSED in errors) == (1, b"", True), command
        assert "kvstore rollout abort shop/" in errors
    assert json.loads(run("diff", "-w=json", source(rps="1"))[1])["rollouts"][0]["id"] == "0123abcd"
    assert run("apply", "--yes", source(rps="1", other="1"))[0] == 1
    assert run("revert", "--prefix=shop/", "--to=2")[0] == 1
    with pytest.raises(KvError, match="nothing was written: the rollout of 'shop/'"):
        db.revert("shop/", 2)
    assert db.get("shop/other") is None
    run("rollout", "abort")
    assert [run(*command, source(rps="1"))[0] for command in commands] == [0] * 4


@pytest.mark.usefixtures("paused")
def test_apply_warns_about_a_rollout_that_it_leaves_alone_or_aborts(run, source):
    code, _, errors = run("apply", "--yes", source(other="1"))
    assert (code, PAUSED in errors) == (0, True)
    code, _, errors = run("apply", "--yes", source(rps="3"))
    assert (code, "aborts it" in errors) == (0, True)


@pytest.mark.usefixtures("paused")
def test_watch_applies_a_state_only_after_the_rollout(run, db, source, tmp_path, caplog):
    source(rps="1", other="1")
    states = SourcePoller(tmp_path / "shop.json", "", uncommitted=True, report=print)
    loop = ApplyLoop(db, states, ChangeRequest(prune=False))
    for _ in range(3):
        loop.poll()
    assert (db.get("shop/other"), PAUSED in caplog.text) == (None, True)
    run("rollout", "abort")
    loop.poll()
    assert db.get("shop/other").text == "1"


@pytest.mark.usefixtures("paused")
def test_readers_warn_on_standard_error(run, tmp_path):
    for command in (
        ["export", "shop/", str(tmp_path / "out")],
        ["history", "shop/rps"],
        ["history", "--prefix", "shop/"],
        ["tree", "shop/"],
    ):
        code, output, errors = run(*command)
        assert (code, b"rollout of" in output, PAUSED in errors) == (0, False, True), command
    assert run("tree", "other/")[2] == ""


@pytest.mark.usefixtures("paused")
def test_etcdctl_commands_warn_only_at_a_terminal_or_in_a_dry_run(run, monkeypatch):
    assert run("get", "shop/rps") == (0, b"shop/rps\n1\n", "")
    assert run("put", "shop/other", "1") == (0, b"OK\n", "")
    assert "aborts it" in run("del", "--prefix", "shop/", "--dry-run")[2]
    monkeypatch.setattr(get, "is_interactive", lambda: True)
    monkeypatch.setattr(kv, "is_interactive", lambda: True)
    assert PAUSED in run("get", "shop/rps")[2]
    assert run("put", "elsewhere", "1") == (0, b"OK\n", "")
    _, output, errors = run("put", "shop/rps", "3")
    assert (output, "aborts it" in errors) == (b"OK\n", True)


def test_instance_that_disappears_fails_the_wait_unless_it_returns(db, monkeypatch):
    monkeypatch.setattr(wait, "RETURN_SECONDS", 0.0)
    for name in "ab":
        report(db, name, 1)
    before = wait.require_instances(db, b"shop/")
    revision = db.put("shop/rps", "1")
    report(db, "a", revision)
    report(db, "b", 0, remove=True)
    with pytest.raises(wait.NotConfirmedError, match="not confirmed by b, which disappeared"):
        wait.wait_for_instances(db, b"shop/", [b"shop/rps"], revision, expected=before)
    report(db, "b", revision, session="2")
    names = wait.wait_for_instances(db, b"shop/", [b"shop/rps"], revision, expected=before)
    assert names == ["a", "b"]


def test_canary_of_an_aborted_rollout_has_not_applied_the_stored_values(run, db, paused):
    report(db, "a", paused.revision, rollout=paused.id)
    run("rollout", "abort")
    with pytest.raises(wait.NotConfirmedError, match="not applied within 0s by a"):
        wait.wait_for_instances(db, b"shop/", [], paused.revision, seconds=0)


@pytest.mark.usefixtures("paused")
def test_doctor_and_diff_report_rejecting_instances(run, db, source):
    report(db, "b", 2, error="the pool is too small")
    assert "1 instance rejected the stored values: b" in run("diff", source(rps="1"))[2]
    problems = check_rollouts(finish(RolloutApi(db.transport).status(b"")))
    assert [each.id for each in problems] == ["rollout-paused", "instances-rejecting"]


@pytest.mark.parametrize("action", [t.RolloutAction.ROLL_BACK, t.RolloutAction.ABORT])
def test_doctor_ignores_rejected_candidates_that_were_withdrawn(db, paused, action):
    def titles():
        problems = check_rollouts(finish(RolloutApi(db.transport).status(b"")))
        return [each.title for each in problems if each.severity != "info"]

    report(db, "a", paused.revision, rollout=paused.id, error="the pool is too small")
    ended = act(db, paused, action)
    assert titles() == []
    report(db, "a", ended.revision, error="the stored values fail too")
    assert titles() == ["The configuration was rejected by a"]


def rejection(run):
    return run("rollout", "status")[1].decode().splitlines()[-1].split("  ")[-1].strip()


def test_status_names_the_last_change_to_the_layers_of_a_rejecting_instance(run, db):
    db.put("shop/rps", "1")
    db.put("local/pool", "1")
    db.delete("local/pool")
    unrelated = db.put("gateways/a", "up")
    reporter = t.Reporter([b"shop/", b"local/"], "a", "1")
    client = Client.of(db.transport)
    client.call(calls.CONFIG_REPORT, t.ConfigReportRequest(reporter, unrelated, error="no pool"))
    db.put("shop/rps", "not judged yet")
    assert rejection(run) == f"rejected revision {unrelated - 1}: no pool (does not take turns)"

    client.call(calls.COMPACT, t.CompactionRequest(unrelated))
    assert rejection(run).startswith(f"rejected revision {unrelated} or earlier: no pool")


def test_status_does_not_blame_a_stored_change_for_rejected_candidates(run, db, paused):
    report(db, "a", paused.revision, rollout=paused.id, error="no pool")
    assert rejection(run).startswith(f"rejected revision {paused.revision}: no pool")


def test_status_limits_its_history_lookups(run, db, monkeypatch):
    monkeypatch.setattr(rejections, "LOOKUPS_MAX", 1)
    revision = db.put("shop/rps", "1")
    report(db, "a", revision, error="no pool")
    report(db, "b", revision + 1, error="no pool")
    assert rejection(run).startswith(f"rejected revision {revision + 1} or earlier: no pool")


def test_rollout_of_stored_values_fails_while_an_instance_rejects_them(run, db, source):
    revision = db.put("shop/rps", "1")
    report(db, "b", revision, error="the pool is too small")
    code, output, errors = run("rollout", source(rps="1"))
    assert (code, output) == (1, b"")
    assert "1 instance rejected the stored values: b" in errors
    report(db, "b", revision)
    assert run("rollout", source(rps="1")) == (0, b"nothing to change\n", "")


@pytest.mark.parametrize("arguments", ["--prefix=shop/ --to=2 --bake=0", "LAST --rollout --bake=0"])
@pytest.mark.usefixtures("instance")
def test_revert_is_rolled_out(run, db, arguments):
    last = db.txn(then=[op.put("shop/rps", "2"), op.put("shop/new", "2")]).revision
    code, output, _ = run("revert", *arguments.replace("LAST", str(last)).split(), "-m", "back")
    assert (code, b"the rollout of 'shop/' was committed" in output) == (0, True)
    assert [(item.key, item.text) for item in db.items("shop/")] == [("shop/rps", "1")]
    assert db.history("shop/rps")[-1].message == "back"


def test_python_client_starts_a_revert_that_the_leader_drives(db, caplog):
    then = db.put("shop/rps", "1")
    assert db.start_revert("shop/", then) is None
    report(db, "a", db.put("shop/rps", "2"))
    started = db.start_revert("shop/", then, steps=["1"], message="back")
    assert (
        f"will not be judged by traffic: a (no registration is known); {LINK_ADVICE}"
        in caplog.messages
    )
    (rollout,) = finish(RolloutApi(db.transport).review(b"shop/", reveal=True))
    assert (rollout.id, rollout.by_leader, rollout.message) == (started, True, "back")
    assert (rollout.changes[0].value, db.get("shop/rps").text) == (b"1", "2")
    assert not rollout.no_health
    act(db, rollout, t.RolloutAction.ABORT)
    db.start_revert("shop/", then, no_health=True)
    assert Client.of(db.transport).rollout_list()[0].no_health


def act(db, rollout, action):
    request = t.RolloutUpdateRequest(rollout.prefix, rollout.id, action, "d" * 8, reason="why")
    return finish(RolloutApi(db.transport).update(request))


def test_finished_rollouts_are_reported_newest_first(db, run, paused):
    run("rollout", "abort", "shop/")
    change = t.RolloutChange(b"shop/db/port", value=b"1")
    newer = t.Rollout(b"shop/db/", "4567abcd", [change], ["1"], 0, 1000)
    act(db, finish(RolloutApi(db.transport).start(newer)).rollout, t.RolloutAction.ABORT)
    assert "the rollout of 'shop/db/'" in run("rollout", "abort", "shop/")[2]
    assert run("rollout", "status", "shop/")[1].startswith(b"the rollout of 'shop/db/'")
    # A pipeline that resumes its own rollout gets that one's result.
    assert "the rollout of 'shop/' " in run("rollout", "resume", "shop/")[2]


@pytest.mark.parametrize(("revision", "notes"), [(0, []), (2, ["restarting"])])
def test_first_start_is_not_a_restart(revision, notes):
    assert t.InstanceReport(revision=revision, reload="restart", turn=t.TURN_DOWN).notes() == notes


def test_abort_of_another_key_does_not_describe_a_neighbor(run, paused):
    assert run("rollout", "abort", "shop/other")[2] == "Error: no rollout is in progress\n"


def test_status_omits_failures_from_before_the_rollout():
    health = t.InstanceHealth(requests=50, failures=48, traffic=t.Traffic())
    instance = t.InstanceReport(reload="live", health=health)
    assert instance.notes() == ["48 of 50 requests failed"]
    health.earlier_traffic = t.Traffic(100)
    assert instance.notes() == []


def test_warning_distinguishes_an_ended_rollout_from_one_in_progress(db, run, paused, source):
    report(db, "a", paused.revision, reload="restart", turn="down", rollout=paused.id)
    report(db, "b", paused.revision, rollout="abcd0123")
    act(db, paused, t.RolloutAction.ROLL_BACK)
    code, _, errors = run("rollout", source(rps="3"), "--dry-run")
    assert code == 0
    assert "are on a; it has ended, and the return to the stable values is still in" in errors
    assert "'kvstore rollout status' no longer shows 'still has the candidates'" in errors
    assert "are on b; a canary of two rollouts rolls both back" in errors


@pytest.mark.parametrize("action", [t.RolloutAction.COMMIT, t.RolloutAction.ROLL_BACK])
def test_commands_work_while_instances_still_take_turns(db, run, paused, tmp_path, action):
    turns = {"reload": "restart", "rollout": paused.id}
    report(db, "a", paused.revision, turn="down", **turns)
    report(db, "b", paused.revision, turn="wanted", **turns)
    ended = act(db, paused, action)
    is_committed = action is t.RolloutAction.COMMIT
    outcome = "was committed" if is_committed else "was rolled back: why"
    status = run("rollout", "status")[1].decode()
    assert (outcome in status, "(waiting for its turn)" in status) == (True, True)
    assert ("(still has the candidates)" in status) != is_committed
    for command, code in (
        (["list"], 0),
        (["resume"], 1),
        (["resume", "shop/"], int(not is_committed)),
        (["approve", "--yes"], 1),
        (["abort"], int(is_committed)),
        (["abort", "--now"], int(is_committed)),
    ):
        result = run("rollout", *command)
        assert (result[0], outcome in result[1].decode() + result[2]) == (code, True), command
    assert len(Client.of(db.transport).rollout_list()) == 1
    (listed,) = finish(RolloutApi(db.transport).status(b"")).rollouts
    assert (listed.state, listed.immediate) == (ended.state, not is_committed)

    (file := tmp_path / "shop.yaml").write_text("prefix: shop/\nkeys:\n  rps: '3'\n")
    undo = ["revert", str(ended.revision)] if is_committed else ["put", "shop/rps", "4"]
    for command in (["rollout", str(file)], ["put", "shop/rps", "3"], undo):
        code, _, errors = run(*command, "--detach")
        assert (code, "another rollout's candidates are on a, b;" in errors) == (0, True), command
        assert run("rollout", "abort")[1].endswith(b"was aborted: no reason was given\n")
    assert run("diff", str(file))[0] == 1
    assert run("apply", str(file), "--yes")[0] == run("diff", str(file))[0] == 0
