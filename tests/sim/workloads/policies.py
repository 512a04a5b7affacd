"""A workload that changes policies while clients write the keys, and their hints."""

import asyncio
import json
from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.client import op

if TYPE_CHECKING:
    import random

    from tests.sim.client import Client
    from tests.sim.world import World

PREFIXES = (b"policy/", b"policy/nested/")
KEYS = (b"policy/a", b"policy/b", b"policy/nested/c")
INTEGERS = json.dumps({"type": "object", "additionalProperties": {"type": "integer"}})
"""The only schema in use, which accepts only integers."""
RIVALS = 3
RUSH_SECONDS_MAX = 0.02
"""The approximate time that a policy change takes to commit."""


async def policies(world: World, client: Client) -> None:
    """Change policies. Each change races with writes that only some policies allow."""
    del world
    rivals = [client.another() for _ in range(RIVALS)]
    while await client.turn(0.0, 0.5):
        await asyncio.gather(client.call(_change(client.rng)), *map(_write_soon, rivals))


def _change(rng: random.Random) -> t.Record:
    prefix = rng.choices(PREFIXES, (3, 1))[0]
    if rng.random() < 0.1:
        forced = t.PolicyChangeRequest(t.PolicyAction.DELETE, t.Policy(prefix=prefix), force=True)
        return t.PolicyDeleteRequest(prefix) if rng.random() < 0.5 else forced
    if rng.random() < 0.2:
        update = t.Policy(prefix=prefix, require_message=rng.random() < 0.2)
        return t.PolicyChangeRequest(t.PolicyAction.UPDATE, update, ["require_message"])
    versions, seconds = rng.choice([(2, 0), (5, 0), (0, 2), (0, 60), (3, 4), (0, 0)])
    schema = rng.choice(["", INTEGERS])
    policy = t.Policy(
        prefix=prefix,
        schema=schema,
        keep_versions=versions,
        keep_seconds=seconds,
        require_message=rng.random() < 0.2,
    )
    if rng.random() < 0.2:
        return t.PolicySetRequest(policy, force=True)
    # Naming every rule also turns rules off.
    return t.PolicyChangeRequest(t.PolicyAction.SET, policy, list(t.POLICY_RULES), force=True)


async def _write_soon(rival: Client) -> None:
    rng = rival.rng
    await asyncio.sleep(rng.random() ** 2 * RUSH_SECONDS_MAX)
    key, other = rng.sample(KEYS, 2)
    value = rng.choice([b"", b"text "]) + rival.value()
    txn = t.TxnRequest(success=[op.put(key, value), op.delete(other)])
    hint = t.KeyHint(key, rng.choice(["", "number", f"string:{rival.value().decode()}"]))
    typed = t.BatchRequest(success=txn.success[: rng.randint(1, 2)], hints=[hint])
    writes: list[t.Record] = [t.PutRequest(key, value), txn, typed, t.DeleteRangeRequest(key)]
    message = rng.choice(["", f"reason {rival.value().decode()}"])
    await rival.call(rng.choices(writes, (5, 2, 2, 1))[0], message=message)
