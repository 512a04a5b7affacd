"""Hints follow key versions through compactions, retained history and snapshots."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.client import op
from kvstore.errors import StateError
from kvstore.store.commands import Kind, WriteMetadata, encode
from kvstore.store.mvcc.hints import hint_bytes
from kvstore.store.mvcc.history import versions_of
from kvstore.types import CompactionRequest, DeleteRangeRequest, TxnRequest
from tests.kvstore.store.apply.policy_rig import PolicyRig
from tests.kvstore.store.apply.support import captured

KEYS = (b"kept/a", b"kept/b", b"plain")
INHERIT, DELETE = "inherit", "delete"


def write(rig: PolicyRig, changes: dict[bytes, str]) -> None:
    writes = [op.delete(key) if it == DELETE else op.put(key, "1") for key, it in changes.items()]
    hints = tuple(item for item in changes.items() if item[1] != INHERIT)
    metadata = WriteMetadata(rig.machine.policies.revision, hints=hints)
    rig.ask(TxnRequest(success=writes), time=rig.time, metadata=metadata)


WRITES = st.dictionaries(
    st.sampled_from(KEYS), st.sampled_from([INHERIT, DELETE, "", "number", "json:a"]), min_size=1
)


@pytest.mark.long
@given(st.lists(WRITES | st.integers(0, 2), min_size=8, max_size=25))
def test_each_version_keeps_its_hint_with_or_without_sweeps_and_snapshots(steps):
    rigs = unswept, reloaded = PolicyRig(steps=1), PolicyRig()
    model = {key: {0: ""} for key in KEYS}
    for rig in rigs:
        rig.set(b"kept/", keep_versions=2)
    for step in steps:
        revision = unswept.machine.store.revision
        if isinstance(step, int):
            for rig in rigs:
                rig.write(CompactionRequest(revision - step))
            reloaded.machine = reloaded.reload(captured(reloaded.machine)).machine
        else:
            for rig in rigs:
                write(rig, step)
            for key, hint in step.items():
                last = model[key][max(model[key])]
                model[key][revision + 1] = {INHERIT: last, DELETE: ""}.get(hint, hint)
        store = reloaded.machine.store
        for record in (each.record for key in KEYS for each in versions_of(store, key, 0, 99)):
            assert store.hints.of(record) == model[record.key][record.mod_revision]
    assert b"".join(captured(unswept.machine)) == b"".join(captured(reloaded.machine))


@pytest.mark.parametrize("is_policy_first", [True, False])
def test_hint_counts_in_the_hash_and_in_quotas_until_it_is_compacted(is_policy_first):
    typed, plain = PolicyRig(), PolicyRig()

    def excess() -> set[int]:
        one, other = typed.machine, plain.machine
        in_prefix = one.policies.size_of(b"a") - other.policies.size_of(b"a")
        return {one.size_bytes - other.size_bytes, one.memory_bytes - other.memory_bytes, in_prefix}

    for rig, hint in ((typed, "number"), (plain, INHERIT)):
        if is_policy_first:
            rig.set(b"a")
        write(rig, {b"a": hint})
        write(rig, {b"a": hint})
        rig.set(b"a")
    assert typed.machine.effects_hash != plain.machine.effects_hash
    assert excess() == {hint_bytes("number")}
    for rig in (typed, plain):
        rig.write(DeleteRangeRequest(b"a"))
        rig.compact()
    assert excess() == {0}


def test_golden_bytes():
    def trailer(metadata: WriteMetadata) -> bytes:
        return encode(1, 1, 1, 0, Kind.TXN, TxnRequest(), metadata=metadata)[14:]

    assert trailer(WriteMetadata(1)) == b"\x01\xa0\xa0"
    assert trailer(WriteMetadata(hints=((b"a", "json"),))) == b"\0\xa0\xa0\x91\x92\xc4\x01a\xa4json"
    rig = PolicyRig()
    write(rig, {b"a": "json"})
    section, chunks = b"\x93\x0a\xa5hints\x91\x93\xc4\x01a\x02\xa4json", captured(rig.machine)
    chunks[chunks.index(section)] += msgspec.msgpack.encode([10, "hints", [[b"a", 1, "null"]]])
    with pytest.raises(StateError, match="hints are out of order"):
        rig.reload(chunks)
