"""The reference model agrees with the real state machine."""

from typing import TYPE_CHECKING, Any

from hypothesis import given

from kvstore.errors import ErrorKind, KvError
from kvstore.store.commands import LeaseExpire
from kvstore.types import DeleteRangeRequest, LeaseId, PutRequest, TxnRequest
from kvstore.util.time_slicing import CountedBudget, finish
from tests.checking.model import LeaseEnd, Request, execute, plain
from tests.checking.past import Past
from tests.kvstore.store.apply.support import Rig
from tests.support.machine_state import EVERYTHING, commands

if TYPE_CHECKING:
    from kvstore.store.commands import Body

NOT_MODELED = (ErrorKind.LEASE_NOT_FOUND.error(), ErrorKind.COMPACTED.error())
"""Lease existence and compaction are covered by other checkers."""
LEASES = (1, 2, 3)


class Pair:
    """A state machine and the model, run side by side."""

    def __init__(self) -> None:
        self.rig = Rig()
        self.past = Past({})
        self.revision = 1

    def run(self, body: Body) -> None:
        lessor = self.rig.machine.lessor
        there = [lease for lease in LEASES if lessor.exists(LeaseId(lease))]
        actual = self.rig.run(body).response
        ended = [lease for lease in there if not lessor.exists(LeaseId(lease))]
        if isinstance(body, LeaseExpire):
            # In the order in which they were requested.
            ended.sort(key=body.ids.index)
        for lease in ended:
            self._execute(LeaseEnd(lease))
        if isinstance(body, PutRequest | DeleteRangeRequest | TxnRequest):
            self._compare(body, actual)

    def _compare(self, body: PutRequest | DeleteRangeRequest | TxnRequest, actual: Any) -> None:
        if actual in NOT_MODELED:
            return
        try:
            expected = self._execute(body)
        except KvError as rejection:
            expected = rejection
        if not isinstance(actual, KvError) and not isinstance(expected, KvError):
            # The service, not the state machine, sets the response header.
            actual.header = expected.header
            actual = plain(actual)
        assert actual == expected

    def _execute(self, request: Request) -> Any:
        response, changes = execute(self.past, self.revision, request)
        if changes:
            self.revision += 1
            self.past.add(self.revision, changes)
            assert dict(self.rig.hub.published)[self.revision] == changes
        return response

    def check(self) -> None:
        """Check that both have the same state."""
        store = self.rig.machine.store
        assert store.revision == self.revision
        result = finish(store.range(EVERYTHING, CountedBudget(1), 1 << 40), CountedBudget(1))
        assert result.kvs == execute(self.past, self.revision, EVERYTHING)[0].kvs
        for lease in LEASES:
            assert self.rig.machine.lessor.keys(LeaseId(lease)) == self.past.keys_of(
                lease, self.revision
            )


@given(commands)
def test_model_matches_state_machine(bodies: list[Body]) -> None:
    pair = Pair()
    for body in bodies:
        pair.run(body)
        pair.check()
