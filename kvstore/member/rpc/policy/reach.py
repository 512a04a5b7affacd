"""Names the keys that a new rule covers although its policy does not name them, or misses."""

from collections.abc import Iterator, Mapping
from contextlib import aclosing

from kvstore import types as t
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.prefix_reads import chunks, range_of
from kvstore.schemas.checker import key_text
from kvstore.types.definitions import HOST, Definition
from kvstore.util.quoting import command, some_of
lazy from kvstore.changes.layout import BASE_LAYER, main_layer, unpromoted_layers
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


def direct_layer_warnings(
    backend: Backend, prefix: bytes, definitions: Mapping[str, Definition]
) -> list[str]:
    """Name the other own layers of the services whose layer is about to require rollouts."""
    policies = backend.machine.policies
    direct: dict[bytes, None] = {}
    for name, definition in definitions.items():
        own = _own_folders(name, definition)
        others = [each for each in own if not each.startswith(prefix)]
        if len(others) < len(own):
            direct |= dict.fromkeys(it for it in others if policies.rollout_policy(it) is None)
    if not direct:
        return []
    advice = command("kvstore", "policy", "set", next(iter(direct)), "--require-rollout")
    return [
        f"Direct writes to {some_of(list(map(key_text, direct)))} still reach the same instances; "
        f"to require rollouts there too, set the rule on each, as in: {advice}"
    ]


def _own_folders(name: str, definition: Definition) -> list[bytes]:
    main = main_layer(name, definition)
    layers = [main, *unpromoted_layers(name, definition)] if main else definition.layers
    return [each.partition(HOST)[0].encode() for each in layers if each != BASE_LAYER]
