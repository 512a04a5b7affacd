"""Names the keys that a new rule covers although its policy does not name them, or misses."""

from collections.abc import Iterator
from contextlib import aclosing

from kvstore import types as t
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.prefix_reads import chunks, range_of
from kvstore.schemas.checker import key_text
from kvstore.util.quoting import some_of
lazy from kvstore.changes.unmasked import describe_neighbors


async def neighbor_warnings(backend: Backend, prefix: bytes) -> list[str]:
    """Name the other stored keys that a secret policy on one key is about to cover."""
    if not prefix or prefix.endswith(b"/"):
        return []
    async with aclosing(chunks(backend, prefix)) as pages:
        keys = [each.key for each in await anext(pages)]
    text = describe_neighbors(prefix, keys, backend.machine.policies.is_secret)
    return [text] if text else []


def exemption_warnings(
    backend: Backend, policy: t.Policy | None, old: t.Policy | None
) -> Iterator[str]:
    """Name the nested policies that a new message requirement does not reach."""
    if policy is None:
        return
    old = old or t.Policy()
    overlapping = backend.machine.policies.overlapping(*range_of(policy.prefix))
    nested = [each for each in overlapping if len(each.prefix) > len(policy.prefix)]
    optional = [key_text(each.prefix) for each in nested if not each.require_message]
    if optional and policy.require_message and not old.require_message:
        yield (
            f"Messages stay optional under the nested policies on {some_of(optional)}; to require "
            "them there, run 'kvstore policy set PREFIX --require-message' for each."
        )
