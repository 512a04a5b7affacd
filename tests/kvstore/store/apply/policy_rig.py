"""A state machine rig that validates nothing, but stamps writes as a member would."""

from typing import TYPE_CHECKING, Any

from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.store.commands import Body, ClusterVersion, WriteMetadata
from kvstore.store.mvcc.history import versions_of
from kvstore.types import CompactionRequest, Policy, PolicySetRequest, PutRequest
from kvstore.util.time_slicing import finish
from tests.kvstore.store.apply.support import Rig

if TYPE_CHECKING:
    from kvstore.errors import KvError
    from kvstore.types import Record


class PolicyRig(Rig):
    """A rig with a clock, in Unix milliseconds."""

    def __init__(self, steps: int = 1 << 60, state_format: int = FORMAT) -> None:
        super().__init__(steps)
        self.time = 1_000_000
        self.run(ClusterVersion("3.6.0", state_format))

    def write(self, body: Body, message: str = "", **options: Any) -> Record | KvError | None:
        metadata = WriteMetadata(self.machine.policies.revision, message)
        return self.ask(body, time=self.time, metadata=metadata, **options)

    def put(self, key: bytes, *values: bytes, message: str = "") -> None:
        for value in values:
            self.write(PutRequest(key, value), message)

    def set(self, prefix: bytes, **fields: Any) -> Record | KvError | None:
        return self.write(PolicySetRequest(Policy(prefix, **fields)))

    def compact(self) -> None:
        """Compact at the current revision, and sweep."""
        self.write(CompactionRequest(self.machine.store.revision))
        self.sweep()

    def sweep(self) -> None:
        finish(self.machine.store.sweep(self.budget), self.budget)

    def values(self, key: bytes) -> list[bytes | None]:
        """Return a key's history, with None for a deletion."""
        records = [past.record for past in versions_of(self.machine.store, key, 0, 1 << 20)]
        return [record.value if record.version else None for record in records]
