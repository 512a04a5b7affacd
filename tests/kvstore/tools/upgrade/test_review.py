"""The checks of ``upgrade status``, on an in-memory server with given health reports.

``tests/e2e/upgrades/test_upgrade_status.py`` has an example of each kind on the previous release.
"""

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from kvstore.client import Client, Store
from kvstore.health.member_checks import EARLY_COMPACTION
from kvstore.health.models import MemberHealth
from kvstore.testing import MemoryServer
from kvstore.tools.upgrade.cluster import BackupKey, Cluster
from kvstore.tools.upgrade.findings import Affected, Finding, Kind, Step, Unchecked, shell_word
from kvstore.tools.upgrade.review import CHECKS, review
from kvstore.types import Policy
from kvstore.version import KVSTORE_VERSION, PREVIOUS_VERSION

PRIVATE_KEY = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0c2VjcmV0c2VjcmV0"
DOWN = MemberHealth(id="2", name="n2")


def member(version: str = PREVIOUS_VERSION, **more: Any) -> MemberHealth:
    fields: dict[str, Any] = {"leader": "1", "state_format": 8, **more}
    return MemberHealth(id="1", name="n1", reachable=True, version=version, **fields)


@pytest.fixture
def db() -> Iterator[Store]:
    with MemoryServer() as server, server.connect() as store:
        yield store


def put(db: Store, key: str, value: str) -> None:
    """Write without the checks that the previous release lacks."""
    Client.of(db.transport).put(key, value)


def findings(db: Store, *members: MemberHealth, has_key: bool = False) -> list[Finding]:
    cluster = Cluster(Client.of(db.transport), members or [member()], BackupKey(has_key))
    return review(cluster, list(Step))


def ids(db: Store, *members: MemberHealth, has_key: bool = False) -> list[str]:
    return [each.id for each in findings(db, *members, has_key=has_key)]


def test_every_kind_has_a_check() -> None:
    assert {kind for checks in CHECKS.values() for kind in checks} == set(Kind)


def test_steps_that_are_done_are_quiet(db: Store) -> None:
    put(db, "tls/key", PRIVATE_KEY)
    put(db, "gateway/consumers/ann", "grops: []")
    key, consumer = "private-key:tls/key", "invalid-document:consumers/ann"
    upgraded, finalized = member(KVSTORE_VERSION), member(KVSTORE_VERSION, state_format=9)
    assert ids(db, upgraded, member()) == [key, consumer]
    assert ids(db, upgraded) == [consumer]
    assert ids(db, finalized, DOWN) == []

    put(db, "gateway/members/new/1", json.dumps({"version": KVSTORE_VERSION}))
    assert ids(db, upgraded) == []
    put(db, "gateway/members/old/1", "{}")
    assert ids(db, finalized) == [consumer]


def test_backups_are_checked_until_the_upgrade_is_finalized(db: Store) -> None:
    encrypted = member(KVSTORE_VERSION, encryption_key="7")
    assert ids(db, encrypted) == ["backup-key"]
    assert ids(db, encrypted, has_key=True) == []
    assert ids(db, member(KVSTORE_VERSION, encryption_key="7", state_format=9)) == []


def test_member_that_is_down_is_unchecked(db: Store) -> None:
    assert [(each.id, each.result) for each in findings(db, member(), DOWN)] == [
        ("early-compaction", Unchecked("", "there is no report of the size and quota of n2")),
        ("backup-key", Unchecked("", "there is no report of the encryption of n2")),
    ]


def test_nothing_passes_without_a_leader(db: Store) -> None:
    listed = findings(db, member(leader=""))
    inapplicable = {Kind.EARLY_COMPACTION, Kind.BACKUP_KEY, Kind.INHERITING_POLICY}
    assert {each.kind for each in listed} == set(Kind) - inapplicable
    assert {each.result for each in listed} == {
        Unchecked("", "a read failed: etcdserver: no leader")
    }


@pytest.mark.parametrize(
    ("fields", "is_listed"),
    [
        ({"db_quota_bytes": 100}, True),
        ({"db_quota_bytes": 101}, False),
        ({"db_quota_bytes": 1000, "memory_capacity_bytes": 100}, True),
        ({"db_quota_bytes": 100, "settings": (EARLY_COMPACTION,)}, False),
        ({"db_quota_bytes": 100, "role": "replica"}, False),
        ({}, False),
    ],
)
def test_early_compaction(db: Store, fields: dict[str, Any], is_listed: bool) -> None:
    assert ids(db, member(db_size_bytes=85, **fields)) == ["early-compaction"] * is_listed


def test_invalid_route_counts_as_its_last_valid_version(db: Store) -> None:
    put(db, "gateway/routes/health", "service: shop\nhost: a.test\npath: /health")
    put(db, "gateway/routes/shop", "service: shop\nhost: a.test\nallow: {groups: [staff]}")
    put(db, "gateway/routes/shop", "service: shop\nhost: a.test\nallow: 5")
    assert ids(db) == ["inherited-rule:health"]


def test_route_without_a_host_is_listed_only_beside_another_service(db: Store) -> None:
    put(db, "gateway/routes/docs", "service: docs\npath: /docs/*\nheaders: {x-key: hunter2}")
    put(db, "services/docs/1", '{"address": "10.0.0.1:80"}')
    assert ids(db) == []
    put(db, "services/cart/1", '{"address": "10.0.0.2:80"}')
    (finding,) = findings(db)
    assert isinstance(finding.result, Affected)
    assert finding.result.problem.endswith("such as cart.internal/docs/*.")


def test_policy_that_inherits_no_constraint_is_not_listed(db: Store) -> None:
    client = Client.of(db.transport)
    client.policy_set(Policy(b"open/", schema="{ }", check_formats=True))
    client.policy_set(Policy(b"open/db/", keep_versions=5))
    assert ids(db) == []


def test_inherited_rules_are_listed_while_a_rollback_is_possible(db: Store) -> None:
    client = Client.of(db.transport)
    client.policy_set(Policy(b"app/db/", keep_versions=5))
    client.policy_set(Policy(b"app/", schema='{"required": []}', secret=True))
    assert [each.step for each in findings(db)] == [Step.MEMBERS]
    assert findings(db, member(KVSTORE_VERSION, state_format=9)) == []
    (finding,) = findings(db, member(KVSTORE_VERSION))
    assert (finding.step, finding.id) == (Step.ROLLBACK, "inheriting-policy:app/db/")
    assert isinstance(finding.result, Affected)
    assert "only inherits the schema of app/, masking" in finding.result.problem
    assert finding.result.command == "kvstore policy set app/db/ --secret"


def test_private_key_gets_a_policy_only_if_that_changes_nothing_else(db: Store) -> None:
    for key in ("alone", "key", "noted/key", "typed/key"):
        put(db, key, PRIVATE_KEY)
    put(db, "keycloak", "public")
    Client.of(db.transport).policy_set(Policy(b"typed/", schema='{"type": "object"}'))
    Client.of(db.transport).policy_set(Policy(b"noted/", require_message=True))
    results = [each.result for each in findings(db, member(), member(KVSTORE_VERSION))]
    assert {each.subject: each.command for each in results if isinstance(each, Affected)} == {
        "alone": "kvstore policy set alone --secret",
        "key": "",
        "noted/key": "kvstore policy set noted/key --secret --require-message",
        "typed/key": "",
    }


def test_fix_has_the_options_that_policies_require(db: Store) -> None:
    client = Client.of(db.transport)
    client.policy_set(Policy(b"staged/", require_rollout=True))
    cluster = Cluster(client, [member()], BackupKey())
    assert cluster.write_command("put", b"plain/", "") == "kvstore put plain/ ''"
    assert cluster.write_command("put", b"staged/a/", "") == (
        "kvstore put staged/a/ '' --emergency -m 'Prepare the upgrade'"
    )


@pytest.mark.parametrize("key", [b"a/b", b"it's $HOME", b"\x1b[2J\n'\\", b"\xffa", "é".encode()])
def test_any_key_is_one_printable_shell_word(key: bytes) -> None:
    word = shell_word(key)
    assert word.isprintable()
    assert subprocess.check_output(["bash", "-c", f"printf %s {word}"]) == key
