"""Finds the written keys that override a secret of an earlier layer, and are not secret."""

import asyncio

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.changed_layers import Layers
from kvstore.member.rpc.checks.writes import Writes, findings_of
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.prefix_reads import policies_of
lazy from kvstore.changes.unmasked import describe_unmasked, unmasked_findings
lazy from kvstore.member.rpc.checks.overrides import OverrideCheck, Unmasked
lazy from kvstore.member.rpc.checks.verdicts import format_of


async def find_overridden_secrets(
    backend: Backend, documents: Documents, writes: Writes
) -> list[t.Notice]:
    """Reject each new such override, and warn about one that is already stored."""
    changed, policies = writes.layers, backend.machine.policies
    if not (policies and writes.readers):
        return []
    plain = {key for key, it in changed.puts.items() if not t.is_secret_value(policies, key, it)}
    check = OverrideCheck(documents, writes.caller.address, plain)
    selections: dict[tuple[Layers, str], None] = {}
    for count, reader in enumerate(writes.readers if plain else (), 1):
        layers = tuple(reader.prefixes)
        last = max((at for at, each in enumerate(layers) if changed.is_written(each)), default=0)
        is_exposed = any(each.secret for each in policies_of(backend, layers[:last], None))
        if is_exposed and writes.may_learn(layers):
            selections[await changed.related(layers), format_of(reader)] = None
        if not count % 256:
            await asyncio.sleep(0)
    created: dict[bytes, bytes] = {}
    rewritten: dict[bytes, bytes] = {}
    for layers, format_name in selections:
        before, after = await _unmasked(check, writes, layers, format_name)
        for name, secret in after.items():
            (rewritten if name in before else created)[name[0]] = writes.shown(secret)
    warnings = findings_of(describe_unmasked(rewritten, "overrides"))
    return unmasked_findings(created, "overrides") + warnings


async def _unmasked(
    check: OverrideCheck, writes: Writes, layers: Layers, format_name: str
) -> tuple[Unmasked, Unmasked]:
    """Return the written keys that expose a secret, before the change and after it."""
    try:
        values = await writes.layers.after(layers)
    except KvError as error:
        if not ErrorKind.RESPONSE_TOO_LARGE.matches(error):
            raise
        # No reader can get these layers. ``find_respelled`` still compares the keys' names.
        return {}, {}
    if not (after := await check.find_unmasked(values.layers, format_name)):
        return {}, {}
    values = await writes.layers.before(layers)
    return await check.find_unmasked(values.layers, format_name), after
