"""Makes sure that a canary tries each change that requires a rollout, before it takes effect.

If every instance overrides a key, no canary can try its change, but the change has no effect yet
either. It may be committed, and its overrides can then be deleted only by a rollout.
"""

from collections.abc import Callable, Collection
from typing import NamedTuple

from kvstore import types as t
from kvstore.member.rpc.readers.definitions import DefinitionIndex
from kvstore.member.rpc.records.rollouts import mod_revision, text_of
from kvstore.member.rpc.records.untried import UNTRIED, hidden_by
from kvstore.member.rpc.rollouts import transactions
from kvstore.member.rpc.rollouts.status import StatusReader
from kvstore.member.rpc.system_access import SystemAccess

type _Layers = tuple[bytes, ...]


class Untried(NamedTuple):
    """A key that prevents a rollout.

    Attributes:
        subject: The key, for a message.
        exposure: If all instances override it, why its change could take effect nevertheless.
    """

    subject: str
    exposure: str = ""


class UntriedKeys:
    """Finds the changes that no canary tries. ``reader`` returns one that may read all keys."""

    def __init__(
        self, access: SystemAccess, definitions: DefinitionIndex, reader: Callable[[], StatusReader]
    ) -> None:
        self._access = access
        self._definitions = definitions
        self._reader = reader

    async def first(self, rollout: t.Rollout, *, only_canaries: bool = False) -> Untried | None:
        """Return a key that requires a rollout, and could take effect although nobody tries it."""
        policies = self._access.backend.machine.policies
        keys = [each.key for each in rollout.changes if policies.rollout_policy(each.key)]
        if not keys or _is_exempt(rollout):
            return None
        reader = self._reader()
        instances = await _instances(reader, rollout)
        running = {tuple(each.prefixes) for each in instances}
        trying = {tuple(e.prefixes) for e in instances if not only_canaries or e.has(rollout.id)}
        for key in keys:
            if any(reader.sees(layers, key) for layers in trying):
                continue
            subject = f"{text_of(key)}, which requires a rollout"
            is_read = any(key.startswith(layers) for layers in trying)
            if not is_read or any(reader.sees(layers, key) for layers in running):
                return Untried(subject)
            if exposure := await self._exposure(reader, running, key):
                return Untried(subject, exposure)
        return None

    async def records(self, rollout: t.Rollout) -> t.TxnRequest:
        """Return the conditions and writes with which a commit updates the ``UNTRIED`` records."""
        machine, txn = self._access.backend.machine, t.TxnRequest()
        deleted = {each.key for each in rollout.changes if each.deleted}
        # A deleted override passes its record on to a later one.
        protected = {key: hidden for key in sorted(deleted) if (hidden := hidden_by(machine, key))}
        txn.success += [transactions.delete(UNTRIED + key) for key in protected]
        protected |= {
            each.key: each.key
            for each in rollout.changes
            if machine.policies.rollout_policy(each.key)
        }
        if not protected or _is_exempt(rollout):
            return txn
        reader = self._reader()
        running = {tuple(each.prefixes) for each in await _instances(reader, rollout)}
        hiding = {
            override: hidden
            for key, hidden in protected.items()
            if not any(reader.sees(layers, key) for layers in running)
            for override in _overrides(reader, running, key)
            if override not in deleted
        }
        for override, hidden in hiding.items():
            revision = mod_revision(machine.store, override)
            txn.compare.append(transactions.unchanged(override, revision))
            txn.success.append(transactions.put(UNTRIED + override, hidden))
        return txn

    async def _exposure(
        self, reader: StatusReader, running: Collection[_Layers], key: bytes
    ) -> str:
        """Return how a key that all instances override could take effect without a rollout."""
        defined = (await self._definitions.under(key)).values()
        if any(reader.sees(tuple(each.layers_on("")), key) for each in defined):
            return "a new instance of a defined service would not"
        records = map(self._access.store.get, _overrides(reader, running, key))
        return "an override has a lease" if any(each and each.lease for each in records) else ""


def _is_exempt(rollout: t.Rollout) -> bool:
    return rollout.emergency or rollout.steps == [t.NO_STEPS]


async def _instances(reader: StatusReader, rollout: t.Rollout) -> list[t.InstanceReport]:
    return (await reader.status(t.RolloutStatusRequest(rollout.prefix))).instances


def _overrides(reader: StatusReader, running: Collection[_Layers], key: bytes) -> list[bytes]:
    return sorted({each for layers in running for each in reader.overrides(layers, key) if each})
