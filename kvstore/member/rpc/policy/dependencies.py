"""The stored keys that can reject a policy change, so that it commits only if they still allow it.

A write that commits after the policy is validated against it. These reads cover the writes that
commit between the policy's own checks and its commit.
"""

from collections.abc import Awaitable, Callable

from kvstore import types as t
from kvstore.documents.embedded_secrets import possible_holders
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.read_set import ReadSet
from kvstore.store.mvcc.footprint import Detail, Footprint
from kvstore.types.definitions import DEFINITIONS
lazy from kvstore.documents.properties import loose_name
lazy from kvstore.member.rpc.checks.dependencies import area_of, combines_values, named_layers


def add_value_reads(
    reads: ReadSet,
    backend: Backend,
    policy: t.Policy,
    violations_of: Callable[[list[t.KeyValue]], Awaitable[list[t.Violation]]],
) -> None:
    """Add the values that a schema or a format was checked against."""

    async def recheck(keys: list[bytes]) -> bool:
        store = backend.machine.store
        records = list(filter(None, map(store.get, keys)))
        # The rules that span keys reject only plans, which delete keys or write typed ones.
        if policy.schema and len(records) < len(keys):
            return False
        if combines_values(policy.schema) and any(map(store.hints.of, records)):
            return False
        return not await violations_of(records)

    if policy.schema:
        reads.footprint.add_prefix(Detail.HINTS, policy.prefix)
    values = Footprint()
    values.add_prefix(Detail.VALUES, policy.prefix)
    reads.add_part(values, recheck)


async def add_secret_reads(
    reads: ReadSet,
    request: t.PolicyChangeRequest,
    readers_under: Callable[[bytes], Awaitable[list[t.ConfigReader]]],
) -> None:
    """Add the keys that could hold a new secret unmasked, or spell it differently."""
    assert request.policy is not None, "the change was planned"
    secret = request.policy.prefix
    for key in possible_holders(secret):
        reads.footprint.add(Detail.TYPES, key)
    if secret[-1:] in (b"", b"/"):
        return
    ending = loose_name(secret.rpartition(b"/")[2])

    async def recheck(keys: list[bytes]) -> bool:
        return not any(loose_name(key).endswith(ending) for key in keys)

    layers = {*each.prefixes for each in await readers_under(secret)}
    spellings = Footprint()
    for layer in sorted((layers | named_layers([secret]) | {area_of(secret)}) - {b""}):
        spellings.add_prefix(Detail.TYPES, layer)
    reads.footprint.add_prefix(Detail.VALUES, DEFINITIONS)
    reads.add_part(spellings, recheck)
