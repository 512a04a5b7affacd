"""Masks the secrets layer that a definition gets, with a secret policy on its prefix."""

from kvstore import types as t
from kvstore.changes.errors import is_rejection
from kvstore.changes.policies import Policies
from kvstore.changes.send import Send
from kvstore.changes.unmasked import masking_advice
from kvstore.client.lowlevel import is_unknown_call
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.prefixes import prefix_end


async def plan_masking(send: Send, layer: str) -> tuple[list[str], list[str]]:
    """Return the layer if it needs a secret policy and can get one, and any warning."""
    prefix = layer.encode()
    if (await Policies.read(send, prefix)).is_secret(prefix):
        return [], []
    try:
        obstacle = await _obstacle(send, prefix)
    except KvError as error:
        if is_unknown_call(error):
            return [], [f"{layer} is not masked, because this server has no policies"]
        if ErrorKind.PERMISSION_DENIED.matches(error):
            obstacle = "you may not set its policy"
        elif is_rejection(error):
            obstacle = f"its policy was rejected ({error.cause or error.message})"
        else:
            raise
    if obstacle:
        return [], [f"{layer} is not masked, because {obstacle}; {masking_advice(prefix)}"]
    return [layer], []


async def mask(send: Send, layer: str) -> None:
    """Mask a layer of a definition that was just stored. Its policy keeps its other rules."""
    prefix = layer.encode()
    try:
        await send(calls.POLICY_CHANGE, masking_request(prefix, dry_run=False), idempotent=True)
    except KvError as error:
        error.hint = f"the definition is stored, but not {layer}'s policy; {masking_advice(prefix)}"
        raise


async def _obstacle(send: Send, prefix: bytes) -> str:
    preview = await send(calls.POLICY_CHANGE, masking_request(prefix, dry_run=True))
    before, after = preview.previous, preview.policy
    if before and after and before.delegated and not after.delegated:
        return "that would take its policy from the admin who set it"
    # 'run --dir' gives a secret's file a private mode, which could lock out its readers.
    page = await send(calls.RANGE, t.RangeRequest(prefix, prefix_end(prefix), 2))
    has_keys = any(each.key != prefix or each.value for each in page.kvs)
    return "it already has keys, whose files would become private" if has_keys else ""


def masking_request(prefix: bytes, *, dry_run: bool) -> t.PolicyChangeRequest:
    """Return the request that makes a prefix secret, and keeps its other rules."""
    policy = t.Policy(prefix, secret=True)
    return t.PolicyChangeRequest(policy=policy, dry_run=dry_run, may_be_empty=True)
