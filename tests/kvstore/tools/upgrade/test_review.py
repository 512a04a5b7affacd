"""The review of ``upgrade status``, with given checks and health reports."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from kvstore.client import Client, Store
from kvstore.errors import ErrorKind
from kvstore.health.models import MemberHealth
from kvstore.testing import MemoryServer
from kvstore.tools.upgrade.cluster import Cluster, skipped_keys
from kvstore.tools.upgrade.findings import Affected, Finding, Result, Step, Unchecked
from kvstore.tools.upgrade.review import CHECKS, default_steps, review
from kvstore.types import SKIPPED_FORBIDDEN, Policy
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION

PREVIOUS_FORMAT = 9
NEW_FORMAT = 10
DOWN = MemberHealth(id="2", name="n2")


def member(version: str = PREVIOUS_VERSION, **more: Any) -> MemberHealth:
    fields: dict[str, Any] = {"leader": "1", "state_format": PREVIOUS_FORMAT, **more}
    return MemberHealth(id="1", name="n1", reachable=True, version=version, **fields)


@pytest.fixture
def db() -> Iterator[Store]:
    with MemoryServer() as server, server.connect() as store:
        yield store


def stored_items(cluster: Cluster) -> Iterator[Result]:
    for item in cluster.store.items("items/"):
        yield Affected(item.key, "It will break.", "Delete it")


@pytest.fixture(autouse=True)
def checks(db: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give each step one check, named after it, that finds one item."""
    db.put("items/a", "")
    for step in Step:
        monkeypatch.setitem(CHECKS, step, {f"{step}-item": stored_items})


def findings(db: Store, *members: MemberHealth) -> list[Finding]:
    return review(Cluster(Client.of(db.transport), members), list(Step))


def steps(db: Store, *members: MemberHealth) -> str:
    return " ".join(each.step for each in findings(db, *members))


def test_only_the_named_steps_are_checked_in_their_order(db: Store) -> None:
    cluster = Cluster(Client.of(db.transport), [member()])
    listed = review(cluster, [Step.PROGRAMS, Step.MEMBERS])
    assert [each.id for each in listed] == ["members-item:items/a", "programs-item:items/a"]


@pytest.mark.parametrize("state_format", [8, PREVIOUS_FORMAT])
def test_steps_that_are_done_are_quiet(db: Store, state_format: int) -> None:
    old, new = member(state_format=state_format), member(KVSTORE_VERSION, state_format=state_format)
    assert steps(db, old) == "members gateways backups programs"
    assert steps(db, new, old) == "members gateways backups programs rollback"
    assert steps(db, new) == "gateways backups programs teams rollback"
    db.put("gateway/members/new/1", json.dumps({"version": KVSTORE_VERSION}))
    assert steps(db, new) == "backups programs teams rollback"


@pytest.mark.parametrize("state_format", [NEW_FORMAT, NEW_FORMAT + 1])
def test_finalizing_leaves_only_old_gateways_teams_and_rollback(
    db: Store, state_format: int
) -> None:
    finalized = member(KVSTORE_VERSION, state_format=state_format)
    assert Step.ROLLBACK in default_steps([member(KVSTORE_VERSION)])
    assert Step.ROLLBACK not in default_steps([finalized])
    assert steps(db, finalized, DOWN) == "rollback"
    db.put("gateway/members/old/1", json.dumps({"version": PREVIOUS_VERSION}))
    assert steps(db, finalized) == "gateways teams rollback"


def test_nothing_passes_without_a_leader(db: Store) -> None:
    results = [each.result for each in findings(db, member(leader=""))]
    assert results == [Unchecked("", "a read failed: etcdserver: no leader")] * 4


def test_what_the_user_may_not_read_is_unchecked(db: Store) -> None:
    def denied(_: Cluster) -> Iterator[Result]:
        yield from skipped_keys([])
        yield from skipped_keys([SKIPPED_FORBIDDEN])
        raise ErrorKind.PERMISSION_DENIED.error()

    CHECKS[Step.MEMBERS] = {"denied": denied}
    listed = review(Cluster(Client.of(db.transport), [member()]), [Step.MEMBERS])
    assert [each.result for each in listed] == [
        Unchecked("", "this user may not read all keys; run the command as root"),
        Unchecked("", "this user may not read what it needs; run the command as root"),
    ]


def test_fix_has_the_options_that_policies_require(db: Store) -> None:
    client = Client.of(db.transport)
    client.policy_set(Policy(b"staged/", require_rollout=True))
    cluster = Cluster(client, [member()])
    assert cluster.write_command("put", b"plain/", "") == "kvstore put plain/ ''"
    assert cluster.write_command("put", b"staged/a/", "") == (
        "kvstore put staged/a/ '' --emergency -m 'Prepare the upgrade'"
    )
