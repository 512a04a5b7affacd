"""Retained history, attribution and prefix sizes, against a model that keeps every write."""

from collections.abc import Generator
from itertools import chain, pairwise
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.client import op
from kvstore.errors import ErrorKind, KvError
from kvstore.store.apply import convert_to_new_cluster, hash_versions
from kvstore.store.commands import ClusterVersion
from kvstore.store.mvcc.history import changes_at
from kvstore.store.mvcc.revision_log import version_bytes
from kvstore.types import (
    OPEN_END,
    AlarmAction,
    AlarmRequest,
    AlarmType,
    CompactionRequest,
    DeleteRangeRequest,
    Policy,
    PolicyDeleteRequest,
    PolicySetRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.apply.policy_rig import PolicyRig
from tests.kvstore.store.apply.retention_model import Model, history_of
from tests.kvstore.store.apply.support import MEMBERS, captured, command
from tests.kvstore.store.mvcc.model import small_blocks

KEYS = [b"a/1", b"a/b/1", b"a/b/2", b"z"]
PREFIXES = [b"", b"a/", b"a/b/"]


keys, prefixes = st.sampled_from(KEYS), st.sampled_from(PREFIXES)
policies = st.builds(
    Policy, prefixes, keep_versions=st.integers(0, 3), keep_seconds=st.sampled_from([0, 4, 60])
)
writes = st.tuples(
    st.just("write"),
    st.dictionaries(keys, st.sampled_from([b"x", b"yy", None]), min_size=1, max_size=3),
    st.sampled_from(["", "why ✓"]),
    st.sampled_from([1, 1, 9]),
)
steps = st.one_of(
    writes,
    writes.map(tuple),
    st.tuples(st.just("compact"), st.integers(0, 3)),
    st.tuples(st.just("set"), policies),
    st.tuples(st.just("delete"), prefixes),
    st.tuples(st.sampled_from(["sweep", "reload"])),
)


def take(step: tuple[Any, ...], model: Model, rig: PolicyRig, other: PolicyRig) -> None:
    """Apply a step to the model and both rigs. Only the first rig sweeps and reloads."""

    def both(body: Any, message: str = "") -> bool:
        rig.time = other.time = rig.time + 1000
        other.write(body, message)
        return not isinstance(rig.write(body, message), KvError)

    match step:
        case "write", changes, message, repeats:
            ops = [op.delete(k) if v is None else op.put(k, v) for k, v in changes.items()]
            for _ in range(repeats):
                both(TxnRequest(success=ops), message)
                model.write(changes, rig.time, message)
        case "compact", back:
            if both(CompactionRequest(revision := max(model.revision - back, 0))):
                model.compacted = revision
                model.trim(rig.time)
        case "set", policy:
            assert both(PolicySetRequest(policy))
            model.policies[policy.prefix] = policy
            model.trim(rig.time)
        case "delete", prefix:
            assert both(PolicyDeleteRequest(prefix)) == (prefix in model.policies)
            if model.policies.pop(prefix, None):
                model.trim(rig.time)
        case ("sweep",):
            rig.sweep()
        case _:
            rig.machine = rig.reload(captured(rig.machine)).machine


def check(model: Model, rig: PolicyRig) -> None:
    store = rig.machine.store
    for key, expected in model.writes.items():
        assert history_of(store, key) == expected[model.dropped[key] :]
    records = store.log_slice(0, 1 << 20)[0]
    for prefix in model.policies:
        size = sum(version_bytes(record) for record in records if record.key.startswith(prefix))
        size += sum(past.size_bytes for batch in store.retained.under(prefix) for past in batch)
        assert store.policies.size_of(prefix) == size


def check_changes(model: Model, rig: PolicyRig) -> None:
    """Check that the changes of each revision are either complete or reported as compacted."""
    expected: dict[int, list[tuple[bytes, bytes | None]]] = {}
    for key, history in model.writes.items():
        for write, before in zip(history, [None, *history], strict=False):
            expected.setdefault(write.revision, []).append((key, before.value if before else None))
    for revision, replaced in expected.items():
        try:
            budget = CountedBudget(1)
            changes, _ = finish(changes_at(rig.machine.store, revision, 10, budget), budget)
        except KvError:
            assert revision <= model.compacted
        else:
            assert [(new.record.key, old and old.record.value) for new, old in changes] == replaced


@pytest.mark.long
@settings(max_examples=60)
@given(policies, st.lists(steps, min_size=8, max_size=25))
def test_history_matches_the_model(first: Policy, script: list[tuple[Any, ...]]) -> None:
    with small_blocks():
        model, rig, other = Model(KEYS), PolicyRig(steps=1), PolicyRig()
        for step in [("set", first), *script, ("compact", 0)]:
            take(step, model, rig, other)
            check(model, rig)
        check_changes(model, rig)
        assert captured(rig.machine) == captured(other.machine)
        other.sweep()
        loaded = rig.reload(captured(rig.machine)).machine
        assert other.machine.size_bytes == loaded.size_bytes


def usage(rig: PolicyRig) -> list[int]:
    return [rig.machine.size_bytes, *map(rig.machine.policies.size_of, PREFIXES)]


@settings(max_examples=60)
@given(
    st.sampled_from([4, 5]),
    st.lists(policies, max_size=2),
    st.lists(steps, max_size=15),
    st.lists(st.tuples(keys, st.sampled_from(["", "why" * 300])), max_size=4),
    st.integers(0, 3),
)
def test_deleting_and_compacting_never_increase_usage(
    state_format: int,
    initial: list[Policy],
    script: list[tuple[Any, ...]],
    deletes: list[tuple[bytes, str]],
    back: int,
) -> None:
    model, rig, other = Model(KEYS), PolicyRig(1, state_format), PolicyRig(1, state_format)
    for step in [*[("set", policy) for policy in initial], *script]:
        take(step, model, rig, other)
    store, observed = rig.machine.store, [usage(rig)]
    for key, message in deletes:
        rig.write(DeleteRangeRequest(key), message)
        observed.append(usage(rig))
    compaction = command(rig.next_index, CompactionRequest(store.revision - back), time=rig.time)
    work = rig.machine.apply(compaction, 0.0)
    slices = chain(work if isinstance(work, Generator) else (), [None], store.sweep(rig.budget))
    observed += [usage(rig) for _ in slices]
    for before, after in pairwise([*observed, usage(rig)]):
        assert all(new <= old for old, new in zip(before, after, strict=True))

    # Nothing is left over once the history is gone too.
    for policy in store.policies:
        rig.write(PolicyDeleteRequest(policy.prefix))
    rig.write(DeleteRangeRequest(b"a", OPEN_END), "why")
    rig.compact()
    assert rig.machine.size_bytes == 0


def test_memory_counts_the_overhead_that_quotas_do_not() -> None:
    rig = PolicyRig()
    rig.set(b"a/", keep_seconds=60)
    rig.put(b"a/k", b"v")
    rig.write(DeleteRangeRequest(b"a/k"))
    rig.put(b"z", b"")
    rig.compact()
    assert rig.machine.policies.size_of(b"a/") == 4 + 256
    assert rig.machine.memory_bytes - rig.machine.size_bytes == 256 + (3 + 512)


@pytest.mark.parametrize("prefix", [b"", b"gateway/"])
def test_gateway_status_is_retained_only_before_format_5(prefix: bytes) -> None:
    rig, status, route = PolicyRig(state_format=4), b"gateway/members/a/1", b"gateway/routes/a"
    rig.set(prefix, keep_seconds=60)
    rig.put(status, b"1", b"2")
    rig.compact()
    assert rig.values(status) == [b"1", b"2"]
    rig.run(ClusterVersion("3.6.0", 5))
    rig.put(route, b"1", b"2")
    rig.put(status, b"3", b"4")
    rig.compact()
    assert (rig.values(status), rig.values(route)) == ([b"4"], [b"1", b"2"])
    assert len(rig.machine.store.retained) == 1


def test_count_keeps_past_versions_and_the_deletion() -> None:
    rig = PolicyRig()
    rig.put(b"a/k", b"1", b"2")
    rig.set(b"a/", keep_versions=2)
    rig.put(b"a/k", b"3", b"4")
    rig.put(b"other", b"1", b"2")
    rig.compact()
    assert (rig.values(b"a/k"), rig.values(b"other")) == ([b"2", b"3", b"4"], [b"2"])
    rig.write(DeleteRangeRequest(b"a/k"))
    rig.compact()
    assert rig.values(b"a/k") == [b"3", b"4", None]


def test_duration_starts_when_a_version_is_replaced() -> None:
    rig = PolicyRig()
    rig.set(b"a/", keep_seconds=60)
    rig.put(b"a/k", b"old")
    rig.time += 3_600_000
    rig.put(b"a/k", b"new")
    for elapsed, expected in ((59_999, [b"old", b"new"]), (1, [b"new"])):
        rig.time += elapsed
        rig.put(b"other", b"")
        rig.compact()
        assert rig.values(b"a/k") == expected


def test_key_written_twice_in_one_revision_is_retained_once() -> None:
    rig = PolicyRig()
    rig.set(b"", keep_versions=9)
    rig.put(b"k", b"1")
    delete = RequestOp(request_delete_range=DeleteRangeRequest(b"a", OPEN_END))
    rig.write(TxnRequest(success=[delete, op.put(b"k", b"2")]))
    rig.put(b"k", b"3")
    rig.compact()
    assert rig.values(b"k") == [b"1", b"2", b"3"]


def test_etcd_api_sees_ordinary_compaction() -> None:
    hashes = []
    for keep_versions in (0, 5):
        rig = PolicyRig()
        rig.set(b"", keep_versions=keep_versions)
        rig.put(b"k", b"1", b"2", b"3")
        rig.compact()
        store = rig.machine.store
        with pytest.raises(KvError, match="compacted"):
            store.get(b"k", 3)
        assert [record.value for record in store.log_slice(0, 9)[0]] == [b"3"]
        hashes.append(finish(hash_versions(store, store.revision, rig.budget), rig.budget))
    assert hashes[0] == hashes[1]


def test_shortening_or_deleting_the_policy_frees_space_under_nospace() -> None:
    rig = PolicyRig()
    rig.set(b"a/", keep_seconds=3600)
    rig.put(b"a/k", *[bytes(100_000)] * 10)
    rig.compact()
    rig.write(AlarmRequest(AlarmAction.ACTIVATE, 7, AlarmType.NOSPACE))
    assert rig.write(PutRequest(b"a/k")) == ErrorKind.NO_SPACE.error()
    assert rig.machine.size_bytes // 100_000 == 10
    rig.set(b"a/", keep_versions=3)
    assert rig.machine.size_bytes // 100_000 == rig.machine.policies.size_of(b"a/") // 100_000 == 4
    rig.write(PolicyDeleteRequest(b"a/"))
    assert rig.machine.size_bytes // 100_000 == 1


def many_versions(steps: int = 1 << 60) -> PolicyRig:
    rig = PolicyRig(steps)
    rig.set(b"a/", keep_versions=2)
    for value in (b"1", b"2"):
        rig.write(TxnRequest(success=[op.put(b"a/%03d" % n, value) for n in range(200)]), "why")
    return rig


def test_history_is_complete_in_every_slice_of_a_compaction() -> None:
    rig = many_versions(steps=1)
    work: Any = rig.machine.apply(command(rig.next_index, CompactionRequest(3), time=1), 0.0)
    retained = [0]
    for _ in work:
        assert rig.values(b"a/000") == rig.values(b"a/199") == [b"1", b"2"]
        retained.append(len(rig.machine.store.retained))
        assert retained[-1] - retained[-2] <= 32
    assert retained[-1] == 200


def test_capture_is_unaffected_by_later_changes_to_retained_history() -> None:
    rig = many_versions()
    rig.compact()
    expected = b"".join(captured(rig.machine))
    chunks = rig.machine.capture().chunks()
    head = [next(chunks) for _ in range(5)]
    rig.write(DeleteRangeRequest(b"a/", b"a0"))
    rig.compact()
    head.append(next(chunks))
    rig.write(PolicyDeleteRequest(b"a/"))
    assert b"".join([*head, *chunks]) == expected


def test_restore_with_a_revision_bump_retains_history() -> None:
    rig = PolicyRig()
    rig.set(b"a/", keep_seconds=60)
    rig.put(b"a/k", b"1", b"2")
    convert_to_new_cluster(rig.machine, MEMBERS, {}, bump_revision=1000)
    rig.machine = rig.reload(captured(rig.machine)).machine
    assert rig.values(b"a/k") == [b"1", b"2"]


def test_replaced_store_frees_retained_history_in_slices() -> None:
    rig = many_versions()
    rig.compact()
    store = rig.machine.store
    finish(store.dismantle(CountedBudget(1)), CountedBudget(1))
    assert not store.retained


def test_listing_of_a_revision_continues_from_retained_history_after_a_compaction() -> None:
    rig = PolicyRig()
    rig.set(b"a/", keep_seconds=60)
    for key in (b"a/1", b"a/2"):
        rig.put(key, b"old")
    rig.write(DeleteRangeRequest(b"a/", b"a0"))
    store, budget = rig.machine.store, CountedBudget(1)
    listing = changes_at(store, store.revision, 10, budget)
    next(listing)
    rig.compact()
    changes, _ = finish(listing, budget)
    assert [old and old.record.value for _, old in changes] == [b"old", b"old"]
