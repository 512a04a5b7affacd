"""Creates state machines, either empty or from a snapshot."""

from kvstore.store.apply import SnapshotLoader, StateLimits, StateMachine
from kvstore.store.apply.new_cluster import enable_initial_auth
from kvstore.store.apply.publisher import Publisher
from kvstore.store.auth.tokens import TokenSink
from kvstore.store.lease.lessor import Lessor
from kvstore.types import Member
from kvstore.util.time_slicing import Budget


class StateFactory:
    """Connects each new state machine to the components that outlive it.

    Args:
        quota_bytes: The storage quota, or 0 for none.
        budget: The time budget for one slice of a huge command or of loading.
    """

    def __init__(self, hub: Publisher, tokens: TokenSink, quota_bytes: int, budget: Budget) -> None:
        self._hub = hub
        self._tokens = tokens
        self._limits = StateLimits(quota_bytes=quota_bytes)
        self._budget = budget

    def empty(self, members: tuple[Member, ...], root_hash: str = "") -> StateMachine:
        """Return the state before the first entry of a cluster with these members."""
        lessor = Lessor(min_ttl_seconds=1)
        machine = StateMachine(
            list(members),
            hub=self._hub,
            lessor=lessor,
            limits=self._limits,
            budget=self._budget,
            tokens=self._tokens,
        )
        enable_initial_auth(machine, root_hash)
        return machine

    def revoke_tokens(self) -> None:
        """Revoke the tokens that replayed logins have issued, which may have expired long ago."""
        self._tokens.clear()

    def loader(self) -> SnapshotLoader:
        """Return a loader that builds a new state from a snapshot."""
        lessor = Lessor(min_ttl_seconds=1)
        return SnapshotLoader(self._hub, lessor, self._limits, self._budget, self._tokens)
