"""The author of every authenticated write, in state formats 7 and 8."""

import pytest

from kvstore import types as t
from kvstore.client import op
from kvstore.store.apply.attribution import FORMAT_WITH_AUTHORS
from kvstore.store.auth.identity import SYSTEM, Identity, delegated
from kvstore.store.commands import Kind, LeaseExpire, encode_run
from kvstore.store.mvcc import revision_log
from kvstore.store.mvcc.revision_log import BLOCK_SLOTS, EXPIRY, Attribution, RevisionLog
from raft.codec import encode_entry
from raft.types import EntryKind, Index, Term
from tests.kvstore.store.apply.policy_rig import PolicyRig
from tests.kvstore.store.apply.snapshot_rows import rows_of
from tests.kvstore.store.apply.support import Rig, captured


def add_user(rig: Rig, name: str) -> None:
    rig.run(t.AuthUserAddRequest(name, options=t.UserAddOptions(no_password=True)), identity=SYSTEM)
    rig.run(t.AuthUserGrantRoleRequest(name, "root"), identity=SYSTEM)


def secured(state_format: int = FORMAT_WITH_AUTHORS) -> tuple[PolicyRig, Identity]:
    rig = PolicyRig(state_format=state_format)
    add_user(rig, "root")
    rig.run(t.AuthEnableRequest())
    return rig, Identity("root", rig.machine.auth.revision)


def put_run(rig: Rig, identity: Identity, keys: list[bytes]) -> None:
    index, puts = rig.next_index, [t.PutRequest(key) for key in keys]
    data = encode_run(
        9, 1, 64 * index, 64 * index, Kind.PUT, puts, identity.user, identity.revision
    )
    rig.machine.apply(encode_entry(Index(index), Term(1), EntryKind.COMMAND, data), 0.0)


def write_in_every_way(rig: PolicyRig, user: Identity) -> None:
    """Write nine revisions as a user, two by expiry, and one as a member."""
    put_run(rig, user, [b"a", b"b"])
    rig.write(t.DeleteRangeRequest(b"a", b"c"), identity=user)
    rig.write(t.TxnRequest(success=[op.put(b"a", b"")]), identity=delegated(user))
    for lease in (1, 2, 3):
        rig.write(t.LeaseGrantRequest(60, lease), identity=user)
        rig.write(t.PutRequest(b"leased/%d" % lease, lease=lease), identity=user)
    rig.write(t.PutRequest(b"leased/4", lease=3), identity=user)
    rig.write(t.LeaseRevokeRequest(1), identity=user)
    rig.write(LeaseExpire(1, [2, 3]), identity=SYSTEM)
    rig.write(t.PutRequest(t.SYSTEM_PREFIX + b"own"), identity=SYSTEM)


def users(rig: Rig) -> list[str | None]:
    store = rig.machine.store
    return [
        each.user if each else None
        for each in map(store.attribution_of, range(2, store.revision + 1))
    ]


@pytest.mark.parametrize(
    ("state_format", "expected"), [(7, [None] * 12), (8, [*["root"] * 9, EXPIRY, EXPIRY, None])]
)
def test_every_kind_of_write_has_an_author_from_format_8(
    state_format: int, expected: list[str | None]
) -> None:
    rig, root = secured(state_format)
    write_in_every_way(rig, root)
    assert users(rig) == users(rig.reload(captured(rig.machine))) == expected


def test_nothing_changes_without_authentication() -> None:
    results = []
    for state_format in (7, 8):
        rig = PolicyRig(state_format=state_format)
        rig.machine.effects_hash = 0
        write_in_every_way(rig, Identity("", 0))
        results.append((rig.machine.effects_hash, rows_of(captured(rig.machine))[1:]))
    assert results[0] == results[1]


def test_authors_are_hashed_but_count_against_no_quota() -> None:
    sizes, hashes = set(), set()
    for state_format in (7, 8):
        rig, root = secured(state_format)
        rig.machine.effects_hash = 0
        put_run(rig, root, [b"k"])
        hashes.add(rig.machine.effects_hash)
        write_in_every_way(rig, root)
        sizes.add((rig.machine.size_bytes, rig.machine.memory_bytes))
    assert (len(sizes), len(hashes)) == (1, 2)


def test_current_versions_keep_shared_authors_through_compaction_and_snapshots() -> None:
    rig, _ = secured()
    names = [f"user-{number}" for number in range(30)]
    for name in names:
        add_user(rig, name)
    expected = {}
    # The runs straddle blocks, most of which then become sparse.
    for number in range(2 * BLOCK_SLOTS // 50):
        name, key = names[number % len(names)], b"%d" % number
        put_run(rig, Identity(name, rig.machine.auth.revision), [key] * 60)
        expected[key] = name
        if not number % 40:
            rig.write(t.PutRequest(b"anonymous/" + key), identity=SYSTEM)
    assert users(rig.reload(captured(rig.machine))) == users(rig)
    rig.write(t.CompactionRequest(rig.machine.store.revision), identity=SYSTEM)
    rig.sweep()
    for store in (rig.machine.store, rig.reload(captured(rig.machine)).machine.store):
        records = filter(None, map(store.get, expected))
        authors = {each.key: store.attribution_of(each.mod_revision) for each in records}
        assert {key: each and each.author for key, each in authors.items()} == expected
        assert len(set(map(id, authors.values()))) == len(names)


def test_number_of_shared_attributions_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(revision_log, "SHARED_MAX", 2)
    log = RevisionLog()
    first, again, _, last = (log.shared(Attribution(name, "", "", 1)) for name in "aaba")
    assert first is again
    assert last is not first


def test_golden_rows_of_an_author_and_an_expiry() -> None:
    rig, root = secured()
    rig.write(t.LeaseGrantRequest(60, 1), identity=root)
    rig.write(t.PutRequest(b"k", lease=1), identity=root)
    rig.write(LeaseExpire(1, [1]), identity=SYSTEM)
    versions = captured(rig.machine)[-2]
    assert versions.hex().endswith("92" + "920294a4726f6f74a0a001" + "920394a100a0a001")
