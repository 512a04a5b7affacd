"""Finds the writes after which ``run`` cannot expand the variables of a defined service.

A reference can link any two keys, so the shortcuts of ``reader_check.py`` do not apply.
Values are not substituted, because a limit on their length would reveal that of a secret.
"""

import os
from collections.abc import Collection, Sequence
from functools import partial
from typing import Final

from kvstore import types as t
from kvstore.documents.layers import Layer
from kvstore.documents.variable_names import OPENING, SEPARATOR, variable_name
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.checks.writes import Writes, findings_of
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.visibility import HIDDEN
from kvstore.schemas.checker import key_text
from kvstore.schemas.time_limit import TimeLimit
from kvstore.types.definitions import Definition
lazy from kvstore.documents.flat_values import flat_values
lazy from kvstore.documents.keys import is_folder_marker
lazy from kvstore.documents.references import checked_references
lazy from kvstore.member.rpc.checks.same_type import is_plain_update
lazy from kvstore.member.rpc.checks.verdicts import emptied_layers
lazy from kvstore.member.rpc.document_errors import DocumentConflictError

_PROBLEM_LENGTH_MAX: Final = 1000

type _Layers = Sequence[t.ConfigLayer]


async def find_broken_references(
    access: SystemAccess, documents: Documents, readers: CheckedReaders, writes: Writes
) -> list[t.Notice]:
    """Return a finding for each service with ``expand`` whose references the writes break.

    Raises:
        KvError: The member is overloaded, or the revision was compacted in the meantime.
    """
    expanding = {(it.service, tuple(it.prefixes)): it for it in writes.readers if it.expand}
    if not expanding:
        return []
    definitions = await readers.definitions(writes.request.common_prefix)
    broken: dict[str, str] = {}
    for (service, layers), reader in expanding.items():
        if service in broken or service not in definitions or not writes.may_learn(layers):
            continue
        if not _may_change_references(access, writes, layers):
            continue
        if cause := await _cause(documents, writes, definitions[service], layers):
            name = writes.visibility.reader(reader).display_name
            source = " + ".join(map(key_text, writes.visibility.reader_layers(reader.prefixes)))
            broken[service] = (
                f"{name} reads {source} with --expand: with this change, reading it fails: {cause}"
            )
    return findings_of(list(broken.values()), t.NoticeKind.BROKEN_READER)


def _may_change_references(access: SystemAccess, writes: Writes, layers: Sequence[bytes]) -> bool:
    changed = writes.layers
    if writes.request.deletes:
        return any(map(changed.is_changed, layers))
    for key in changed.put_keys(layers):
        record = access.store.get(key)
        if record is None or not is_plain_update(key, record.value, changed.puts[key]):
            return True
    return False


async def _cause(
    documents: Documents, writes: Writes, definition: Definition, layers: tuple[bytes, ...]
) -> str:
    """Return why one list of layers can no longer be expanded, as the caller may see it."""
    try:
        after = await writes.layers.after(layers)
    except KvError as error:
        if not ErrorKind.RESPONSE_TOO_LARGE.matches(error):
            raise
        return ""
    if not any(OPENING in item.value for layer in after.layers for item in layer.items):
        return ""
    before = await writes.layers.before(layers)
    # Deleting a whole layer is how a service is retired.
    if emptied_layers(before, after):
        return ""
    readable = [each for each in after.layers if writes.visibility.may_read([each.prefix])]
    is_complete = len(layers) == len(definition.layers)

    def work(limit: TimeLimit) -> str:
        secrets = [item.value for layer in readable for item in layer.items if item.secret]
        stored = _variables(definition, before.layers, limit)
        problem_of = partial(
            _problem, definition, secrets, None if is_complete else stored or (), limit
        )
        problem = problem_of(_variables(definition, after.layers, limit))
        if not problem or stored is None or problem_of(stored):
            return ""
        is_visible = problem == problem_of(_variables(definition, readable, limit))
        return problem if is_visible else HIDDEN

    try:
        return await documents.compute(work, "env", writes.caller.address)
    except DocumentConflictError as error:
        raise KvError(Code.DEADLINE_EXCEEDED, error.message) from None


def _variables(definition: Definition, layers: _Layers, limit: TimeLimit) -> dict[str, str] | None:
    """Return the variables before expansion, or None if the layers cannot be merged."""
    decoded = []
    for layer in layers:
        values = {item.key: item.value for item in layer.items}
        hints = {item.key: item.hint for item in layer.items if item.hint}
        decoded.append(Layer.of(b"", values, hints, limit.tick))
    try:
        merged = flat_values(decoded, definition.env_separator or SEPARATOR, limit.tick)
    except ValueError:
        return None
    return {
        _name_of(definition, key): os.fsdecode(value)
        for key, value in sorted(merged.items())
        if not is_folder_marker(key, value)
    }


def _name_of(definition: Definition, key: bytes | str) -> str:
    separator = definition.env_separator or SEPARATOR
    return os.fsdecode(variable_name(os.fsencode(key), separator, keep_case=definition.keep_case))


def _problem(
    definition: Definition,
    secrets: Collection[bytes],
    shared_names: Collection[str] | None,
    limit: TimeLimit,
    variables: dict[str, str] | None,
) -> str:
    """Return the error of ``run`` about the references in some variables, if any.

    ``shared_names`` is given if the hosts' own layers are omitted. Those may set any other name.
    """

    def may_be_set(name: str) -> bool:
        return shared_names is not None and name not in shared_names

    try:
        name_of = partial(_name_of, definition)
        checked_references(variables or {}, name_of, secrets, may_be_set, limit.tick)
    except ValueError as error:
        return str(error)[:_PROBLEM_LENGTH_MAX]
    return ""
