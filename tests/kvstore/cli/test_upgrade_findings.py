"""The list, the options and the exit codes of ``upgrade status``, for given findings."""

import contextlib
import json

import pytest

from kvstore.cli.admin import upgrade
from kvstore.testing import MemoryServer
from kvstore.tools.upgrade.findings import Affected, Finding, Step, Unchecked
from kvstore.tools.upgrade.review import CHECKS
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION
from tests.kvstore.cli.conftest import ask_in_memory
from tests.kvstore.health.support import a_member
from tests.support.upgrades import created_at

FINDINGS = [
    Finding("empty-layer", Step.MEMBERS, Affected("a:b/", "It is empty.", "Mark it", "mark")),
    Finding("private-key", Step.MEMBERS, Unchecked("", "no permission")),
    Finding("backup-key", Step.BACKUPS, Affected("", "No key.", "Create one")),
]


@pytest.fixture
def reviewed(fake, monkeypatch):
    """Return the cluster of each review."""
    clusters = []

    def given_findings(cluster, steps):
        clusters.append(cluster)
        return [each for each in FINDINGS if each.step in steps]

    members = [a_member(number, version=PREVIOUS_VERSION) for number in (1, 2, 3)]
    monkeypatch.setattr(upgrade, "_members", lambda _: members)
    monkeypatch.setattr("kvstore.cli.admin.upgrade_findings.review", given_findings)
    return clusters


def test_list_is_printed_before_the_next_step(reviewed, run):
    code, output, _ = run("upgrade", "status")
    assert code == 0
    assert (
        "Before you upgrade the members:\n"
        "- empty-layer:a:b/\n  It is empty.\n  Mark it:\n  $ mark\n"
        "- private-key\n  Unchecked: no permission\n\n"
        "Before you upgrade the backups:\n"
        "- backup-key\n  No key.\n  Create one.\n\n"
        "Next: "
    ) in output.decode()


def test_json_has_only_the_named_steps(reviewed, run):
    code, output, _ = run("upgrade", "status", "--before=members", "-w", "json")
    report = json.loads(output)
    assert code == 1
    assert report["affected"] == [
        {
            "id": "empty-layer:a:b/",
            "step": "members",
            "problem": "It is empty.",
            "fix": "Mark it: mark",
        }
    ]
    assert report["unchecked"] == [
        {"id": "private-key", "step": "members", "reason": "no permission"}
    ]


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("--before=gateways", 0),
        ("--before=gateways --before=backups", 1),
        ("--before=backups --accept=backup-key --accept=void-grant:gone", 0),
        ("--before=members --accept=empty-layer", 1),
        ("--before=members --accept=empty-layer --accept=private-key", 0),
        ("--before=members --accept=empty-layer:a:b/ --accept=private-key", 0),
        ("--before=members --accept=empty-layer:a --accept=private-key", 1),
    ],
)
def test_step_may_begin_once_every_item_is_accepted(reviewed, run, options, code):
    actual, output, _ = run("upgrade", "status", *options.split())
    assert actual == code
    assert (b"Do not upgrade" in output) == bool(code)


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--before=agents", "'agents' is not one of"),
        ("--accept=empty-layer", "--accept requires --before"),
        ("n1 --before=members", "only one of MEMBER and --before"),
    ],
)
def test_usage_errors(reviewed, run, options, error):
    code, _, message = run("upgrade", "status", *options.split())
    assert code == 2
    assert error in message


@pytest.mark.parametrize("form", ["simple", "json"])
def test_quorum_check_reviews_nothing(reviewed, run, form):
    assert run("upgrade", "status", "n1", "-w", form)[0] == 0
    assert reviewed == []


def test_unknown_kind_is_reported_and_accepts_nothing(reviewed, run, monkeypatch):
    monkeypatch.setitem(CHECKS, Step.BACKUPS, {"backup-key": lambda _: iter(())})
    assert run("upgrade", "status", "--before=backups", "--accept=backup-key")[::2] == (0, "")
    for step, expected in (("backups", 1), ("gateways", 0)):
        code, _, message = run("upgrade", "status", f"--before={step}", "--accept=backup-keys:a")
        assert code == expected
        assert "unknown kind 'backup-keys'" in message


def test_rollback_has_its_own_verdict(reviewed, run):
    assert run("upgrade", "status", "--before=rollback")[1].endswith(b"before you roll back\n")


def test_old_gateways_come_before_finalizing(run, monkeypatch):
    members = [a_member(1, version=KVSTORE_VERSION, state_format=8, newest_format=9)]
    monkeypatch.setattr(upgrade, "_members", lambda _: members)
    with contextlib.ExitStack() as stack:
        with created_at(8):
            store = stack.enter_context(stack.enter_context(MemoryServer()).connect())
            store.put("gateway/members/new/1", json.dumps({"version": KVSTORE_VERSION}))
        ask_in_memory(store, monkeypatch)
        assert b"Next: run 'kvstore upgrade finalize'" in run("upgrade", "status")[1]
        assert "warning" not in run("upgrade", "finalize", "--dry-run")[2]
        store.put("gateway/members/old/1", "{}")
        step = "upgrade the gateways that run an earlier release: old"
        assert f"Next: {step}\n" in run("upgrade", "status")[1].decode()
        assert json.loads(run("upgrade", "status", "-w", "json")[1])["next"] == step
        assert f"warning: first {step}\n" in run("upgrade", "finalize", "--dry-run")[2]
