"""Warns before a policy or a write makes a file secret that its program then cannot read."""

from contextlib import aclosing
from itertools import islice

from kvstore import types as t
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.writes import Writes, findings_of
from kvstore.member.rpc.prefix_reads import chunks, range_of
from kvstore.member.rpc.records.rollouts import REPORTS, overlaps, report_in
from kvstore.store.auth.authorize import Identity, read_coverage, write_coverage
from kvstore.types.file_access import FOLDER_FILES_MAX
from kvstore.types.unreadable_files import HIDDEN_WORKERS_WARNING, secret_warnings, worker_warnings


async def secret_policy_warnings(
    backend: Backend, policy: t.Policy | None, identity: Identity
) -> list[str]:
    """Return the warnings for the existing keys that a policy makes secret."""
    if policy is None or not policy.secret:
        return []
    instances, _ = await _instances(backend, identity)
    layers = {layer for each in instances for layer in each.prefixes}
    keys: dict[bytes, None] = {}
    for layer in sorted(layers):
        if overlaps(policy.prefix, [layer]):
            prefix = max(layer, policy.prefix, key=len)
            keys |= dict.fromkeys(await _keys_under(backend, prefix))
    public = [key for key in keys if not backend.machine.store.policies.is_secret(key)]
    return secret_warnings(instances, list(keys)) + worker_warnings(instances, public)


async def find_secret_files(backend: Backend, writes: Writes) -> list[t.Notice]:
    """Find the secret keys that some writes create or change, and that a program cannot read."""
    store, puts, identity = backend.machine.store, writes.puts, writes.identity
    if not store.policies:
        return []
    written = (put.key for put in puts if not put.ignore_value)
    keys = list(islice(filter(store.policies.is_secret, written), FOLDER_FILES_MAX))
    if not keys:
        return []
    new_keys = [key for key in keys if store.get(key) is None]
    visible, hidden = await _instances(backend, identity)
    warnings = secret_warnings(visible, keys, new_keys)
    warnings += worker_warnings(visible, new_keys, new_keys)
    # No status repeats the workers' warning, so the writer must get it even without its details.
    writable = list(filter(write_coverage(backend.machine.auth, identity).covers_key, new_keys))
    if worker_warnings(hidden, writable, writable):
        warnings.append(HIDDEN_WORKERS_WARNING)
    return findings_of(warnings)


async def _instances(
    backend: Backend, identity: Identity
) -> tuple[list[t.InstanceReport], list[t.InstanceReport]]:
    """List the instances whose programs have another user.

    Returns:
        Those whose layers the caller may all read, and the others.
    """
    readable = read_coverage(backend.machine.auth, identity)
    visible, hidden = [], []
    async for records in chunks(backend, REPORTS):
        for report in (report_in(record) for record in records if record.lease):
            if report is None or not (report.file_access or report.worker_access):
                continue
            if all(readable.covers(*range_of(layer)) for layer in report.prefixes):
                visible.append(report)
            else:
                hidden.append(report)
    return visible, hidden


async def _keys_under(backend: Backend, prefix: bytes) -> list[bytes]:
    """List the keys under a prefix, up to a folder's limit."""
    keys: list[bytes] = []
    async with aclosing(chunks(backend, prefix)) as pages:
        async for records in pages:
            keys += [each.key for each in records]
            if len(keys) >= FOLDER_FILES_MAX:
                break
    return keys
