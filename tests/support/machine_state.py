"""Strategies for valid commands, and the observable state that they produce."""

from hypothesis import strategies as st

from kvstore.errors import KvError
from kvstore.store.apply import StateMachine
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.validation import check_txn
from kvstore.types import LeaseGrantRequest, LeaseId, RangeRequest, RangeResponse, TxnRequest
from kvstore.util.time_slicing import CountedBudget, finish
from tests.kvstore.store.apply.strategies import bodies

EVERYTHING = RangeRequest(b"\0", b"\0")


def proposable(body: object) -> bool:
    """Return whether the request would pass validation."""
    if isinstance(body, TxnRequest):
        try:
            check_txn(body, 128)
        except KvError:
            return False
    return True


# Start with some leases, since most lease commands need an existing one.
GRANTS = [LeaseGrantRequest(60, 1), LeaseGrantRequest(60, 2)]
commands = st.lists(bodies.filter(proposable), max_size=25).map(lambda more: GRANTS + more)


def everything_at(store: Store, revision: int) -> RangeResponse:
    request = RangeRequest(b"\0", b"\0", revision=revision)
    return finish(store.range(request, CountedBudget(1), 1 << 40), CountedBudget(1))


def surface(machine: StateMachine) -> tuple:
    """Return all observable state of a machine."""
    store = machine.store
    first = max(store.compacted_revision, 1)
    return (
        store.revision,
        store.compacted_revision,
        store.key_count,
        [
            finish(
                store.range(
                    RangeRequest(b"\0", b"\0", revision=revision), CountedBudget(1), 1 << 40
                ),
                CountedBudget(1),
            )
            for revision in range(first, store.revision + 1)
        ],
        store.log_slice(store.log_position(first), 1 << 30)[0],
        list(machine.lessor.export()),
        [machine.lessor.keys(LeaseId(row[0])) for row in machine.lessor.export()],
        machine.roster.members,
        machine.alarms,
        machine.cluster_version,
        machine.effects_hash,
        machine.applied_index,
        machine.applied_term,
        list(machine.origins.rows()),
    )
