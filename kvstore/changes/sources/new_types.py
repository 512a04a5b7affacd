"""Gives types to the new keys of a folder or an export that have no ``# hint`` line.

A renamed file keeps its type, as with ``mv``. Any other ``true`` or ``false`` is typed as in a put.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from kvstore import types as t
from kvstore.changes.errors import is_too_large
from kvstore.changes.host import Host
from kvstore.changes.policies import Policies
from kvstore.documents.hints import BOOLEANS, Hint
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.source import SourceKeys
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
lazy from kvstore.client.lowlevel import is_unknown_call


async def new_hints(
    host: Host, source: SourceKeys, changes: Sequence[PlannedChange], policies: Policies
) -> dict[bytes, str]:
    """Return the hints to add to a source, by key without the prefix. Secrets get none."""
    start, decided = len(source.prefix), {*source.hints, *source.quoted}
    added = {
        each.key: each.value
        for each in changes
        if each.before is None and each.value and not each.hint
        if each.key[start:] not in decided and not policies.is_secret(each.key)
    }
    hints = dict(_renamed(added, changes))
    puts = [
        t.PutRequest(key, value)
        for key, value in added.items()
        if value in BOOLEANS and key not in hints
    ]
    hints |= {each.key: each.hint for each in (await _hints_of_puts(host, puts) if puts else ())}
    return {key[start:]: hint for key, hint in hints.items() if hint}


def _renamed(
    added: dict[bytes, bytes], changes: Sequence[PlannedChange]
) -> Iterator[tuple[bytes, str]]:
    """Yield each key that takes over a deleted key's value, with a hint unless that is in doubt."""
    old: defaultdict[bytes, list[Hint]] = defaultdict(list)
    for each in changes:
        if each.before is not None and each.value is None:
            hint = Hint.decode(each.old_hint)
            old[each.before.value].append(Hint(hint.kind, dotted=hint.dotted))
    new: defaultdict[bytes, list[bytes]] = defaultdict(list)
    for key, value in added.items():
        if value in old:
            new[value].append(key)
    for value, keys in new.items():
        hint, *others = set(old[value])
        # Any of the new keys can be a Boolean, but only a renamed one can be a number or a list.
        is_certain = not others and (len(keys) <= len(old[value]) or hint.kind == "boolean")
        for key in keys:
            yield key, hint.encode() if is_certain else ""


async def _hints_of_puts(host: Host, puts: list[t.PutRequest]) -> list[t.KeyHint]:
    """Ask a member which types some puts would record. If it cannot, the plan warns."""
    request = t.CheckRequest(puts, masking_only=True)
    try:
        return (await host.send(calls.CHECK, request, idempotent=True)).hints
    except KvError as error:
        is_denied = ErrorKind.PERMISSION_DENIED.matches(error)
        if not (is_denied or is_unknown_call(error) or is_too_large(error)):
            raise
        return []
