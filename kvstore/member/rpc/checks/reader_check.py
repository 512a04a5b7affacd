"""Finds the readers that some writes or a policy would break or surprise.

Every reader is checked, but few documents are built:

1. A scalar that replaces one of its type cannot harm most readers (``same_type.py``).
2. Lists of layers that differ only in unrelated ones share one verdict (``changed_layers.py``). If
   that document is unreadable, each list is built whole, since another layer may repair it.
3. A member remembers verdicts by the versions of their keys, so a retry continues the work.
"""

import hashlib
from collections.abc import Awaitable, Callable, Collection, Hashable, Sequence
from functools import cached_property, partial
from typing import Final, NamedTuple

import msgspec

from kvstore import types as t
from kvstore.documents.dotnet import DOTNET
from kvstore.documents.layers import KIND_DESCRIPTIONS
from kvstore.member.rpc.checks.changed_layers import OMITTED, Layers
from kvstore.member.rpc.checks.retyping import keep_optional_types, keep_types
from kvstore.member.rpc.checks.turns import Turns
from kvstore.member.rpc.checks.writes import Writes, findings_of
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.visibility import HIDDEN
from kvstore.schemas.checker import key_text
from kvstore.shared.runtime.result_cache import ResultCache
from kvstore.util.quoting import NAMES_MAX, command, counted, some_of
from kvstore.util.time_slicing import Budget, Sliced
lazy from kvstore.documents.properties import PROPERTY_OF
lazy from kvstore.member.rpc.checks.deliberate_overrides import Losses, find_deliberate
lazy from kvstore.member.rpc.checks.overrides import Misfit
lazy from kvstore.member.rpc.checks.same_type import is_indifferent, keeps_type
lazy from kvstore.member.rpc.checks.verdicts import LAYOUT, LostValue, Verdict, Verdicts, format_of

VERDICTS_BYTES_MAX: Final = 16 * 1024 * 1024
"""The memory for verdicts, which holds about 10,000."""
WARNINGS_MAX: Final = 20
"""How many of the affected documents are described. All of them are checked."""

_STEP: Final = 64

type _Group = list[t.ConfigReader]
"""The readers that get the same response."""


class _Selection(NamedTuple):
    """A document: its layers, and its format with any separator."""

    layers: Layers
    format: str

    @classmethod
    def of(cls, reader: t.ConfigReader) -> _Selection:
        return cls(tuple(reader.prefixes), LAYOUT if reader.is_layout else format_of(reader))


class ReaderChecks:
    """The state that a member's checks of readers share."""

    def __init__(self, access: SystemAccess, documents: Documents, readers: CheckedReaders) -> None:
        self._access = access
        self._documents = documents
        self._readers = readers
        self._turns = Turns()
        self._verdicts: ResultCache[Verdict] = ResultCache(VERDICTS_BYTES_MAX)

    async def run(self, writes: Writes) -> list[t.Notice]:
        """Return a finding for each document that a change harms, and add to ``writes.retyped``.

        Raises:
            KvError: The member is overloaded, or the revision was compacted in the meantime.
        """
        if not writes.readers:
            return []
        check = _ReaderCheck(self._access, self._documents, self._turns, self._verdicts, writes)
        return await check.run(self._readers)


class _ReaderCheck:
    """The check of one change."""

    def __init__(
        self,
        access: SystemAccess,
        documents: Documents,
        turns: Turns,
        cache: ResultCache[Verdict],
        writes: Writes,
    ) -> None:
        self._access = access
        self._turns = turns
        self._cache = cache
        self._writes = writes
        self._changed = changed = writes.layers
        self._visibility = writes.visibility
        request, machine = writes.request, access.backend.machine
        self._verdicts = Verdicts(
            documents, changed, writes.caller.address, checks_types=not request.is_planned
        )
        self._known: dict[_Selection, Verdict] = {}
        digest = hashlib.blake2b(msgspec.msgpack.encode((request, changed.policy))).digest()
        # A delegated schema applies only to the layers that its admins may read.
        self._inputs: Hashable = digest, machine.policies.revision, machine.auth.revision

    async def run(self, readers: CheckedReaders) -> list[t.Notice]:
        groups = await self._access.sliced(self._affected)
        groups = await self._access.sliced(partial(self._at_risk, groups))
        broken: list[str] = []
        warnings: list[str] = []
        mistyped: dict[bytes, Misfit] = {}
        retyped: dict[bytes, str] = {}
        optional_hints: dict[bytes, str] = {}
        # By each shared document that is known to break a reader: those that were not built.
        skipped: dict[_Selection, int] = {}
        lost: list[tuple[_Group, Sequence[LostValue]]] = []
        for group in groups:
            whole = _Selection.of(group[0])
            shared = whole._replace(layers=await self._changed.related(whole.layers))
            if shared in skipped:
                skipped[shared] += len(group)
                continue
            verdict, source = await self._verdict(shared), shared
            if await self._may_confirm_guess(shared):
                verdict = Verdict(HIDDEN, emptied=verdict.emptied)
            elif verdict.problem:
                verdict, source = await self._verdict(whole), whole
            mistyped |= verdict.mistyped
            retyped |= verdict.retyped
            if any(each.service for each in group):
                optional_hints |= verdict.optional_hints
            if group[0].is_layout:
                continue
            cause = await self._cause(verdict, source) if verdict.problem else ""
            if verdict.lost and not (verdict.problem and verdict.was_served):
                lost.append((group, verdict.lost))
            if not (effect := self._effect(group[0], verdict, source.layers, cause)):
                continue
            line = f"{self._subject(group)}: {effect}"
            # Deleting a whole layer is how a service is retired.
            is_broken = verdict.problem and verdict.was_served and not verdict.emptied
            if is_broken and self._changed.policy is None:
                broken.append(line)
                skipped[shared] = 0
            else:
                warnings.append(line)
        if lost:
            definitions = await readers.definitions(self._writes.request.common_prefix)
            deliberate = await self._access.sliced(partial(find_deliberate, definitions, lost))
            warnings += self._describe_lost(lost, deliberate)
        if others := sum(skipped.values()):
            warnings.append(f"{counted(others, 'other reader')} of these keys may break too")
        misfits = [self._describe_misfit(*each) for each in list(mistyped.items())[:NAMES_MAX]]
        if (more := len(warnings) - WARNINGS_MAX) > 0:
            warnings[WARNINGS_MAX:] = [f"this affects {counted(more, 'more document')}"]
        optional_hints = {key: it for key, it in optional_hints.items() if key not in retyped}
        return [
            *findings_of(misfits, t.NoticeKind.WRONG_TYPE),
            *await keep_types(self._access, self._writes, retyped),
            *await keep_optional_types(self._access, self._writes, optional_hints),
            *findings_of(broken, t.NoticeKind.BROKEN_READER),
            *findings_of(warnings),
        ]

    async def _verdict(self, selection: _Selection) -> Verdict:
        if selection.format == LAYOUT and len(set(selection.layers) - {OMITTED}) < 2:
            return Verdict()
        if selection not in self._known:
            self._known[selection] = await self._cached(selection, self._verdicts.of)
        return self._known[selection]

    async def _cached(
        self, selection: _Selection, find: Callable[[Layers, str], Awaitable[Verdict]]
    ) -> Verdict:
        name = selection, find.__name__, self._inputs
        version = await self._changed.version(selection.layers)
        if (verdict := self._cache.get(name, version)) is None:
            async with self._turns.turn(selection.layers):
                verdict = await find(*selection)
            self._cache.put(name, version, verdict, len(repr((selection, verdict))))
        return verdict

    async def _cause(self, verdict: Verdict, built: _Selection) -> str:
        """Return a document's problem, if the layers that the caller may read have it alone."""
        may_read = self._visibility.may_read
        layers = tuple(it if it == OMITTED or may_read([it]) else OMITTED for it in built.layers)
        if layers != built.layers:
            verdict = await self._verdict(built._replace(layers=layers))
        is_known = verdict.problem and verdict.was_served
        return verdict.problem.removeprefix("kvstore: ") if is_known else HIDDEN

    def _affected(self, budget: Budget) -> Sliced[list[_Group]]:
        """Return the readers of the changed layers about which the caller may learn."""
        groups: dict[object, _Group] = {}
        for count, reader in enumerate(self._writes.readers, 1):
            if not count % _STEP and budget.spent():
                yield
            layers = reader.prefixes
            response = _Selection.of(reader), *_required(reader)
            if response in groups or (
                any(map(self._changed.is_changed, layers)) and self._writes.may_learn(layers)
            ):
                groups.setdefault(response, []).append(reader)
        return list(groups.values())

    def _at_risk(self, groups: list[_Group], budget: Budget) -> Sliced[list[_Group]]:
        """Omit the readers that the change cannot harm, whatever their documents hold."""
        changed = self._changed
        if changed.policy or self._writes.request.deletes or not groups:
            return groups
        for key, value in changed.puts.items():
            if budget.spent():
                yield
            if not keeps_type(self._access.store, key, value, changed.hints.get(key)):
                return groups
        at_risk = []
        for group in groups:
            if budget.spent():
                yield
            keys = changed.put_keys(group[0].prefixes)
            if not is_indifferent(self._access.backend, group[0], keys):
                at_risk.append(group)
        return at_risk

    async def _may_confirm_guess(self, selection: _Selection) -> bool:
        """Return whether a written name is a second spelling of one that the caller may not read.

        Some formats accept two spellings only while their values are equal, so assume they differ.
        """
        if selection.format != DOTNET and selection.format not in PROPERTY_OF:
            return False
        puts, may_read = self._changed.puts, self._writes.may_read
        if not puts or self._visibility.may_read(it for it in selection.layers if it != OMITTED):
            return False
        verdict = await self._cached(selection, self._verdicts.of_spellings)
        others = (key for keys in verdict.repeated for key in keys if key not in puts)
        return bool(verdict.problem) or not all(map(may_read, others))

    def _subject(self, group: _Group) -> str:
        first = group[0]
        source = " + ".join(map(key_text, self._visibility.reader_layers(first.prefixes)))
        is_one_format = all(each.format == first.format for each in group)
        if is_one_format and first.format == t.FILES_FORMAT:
            source += " as files"
        elif is_one_format and first.format:
            source += f" in {first.format} format"
        names = some_of([self._visibility.reader(each).display_name for each in group])
        return f"{names} {'read' if group[1:] else 'reads'} {source}"

    def _effect(self, reader: t.ConfigReader, verdict: Verdict, built: Layers, cause: str) -> str:
        """Describe any harm to a reader, from the verdict about some of its layers."""
        may_read = self._visibility.may_read(each for each in built if each != OMITTED)
        emptied = [each for each in verdict.emptied if self._visibility.may_read([each])]
        if missing := [each for each in verdict.emptied if each in _required(reader)]:
            shown = [each for each in missing if each in emptied]
            reason = _describe_emptied(shown) if shown else HIDDEN
            return f"with this change, reading it fails: {reason}"
        if verdict.problem and verdict.was_served:
            return f"with this change, reading it fails: {cause}"
        if unexpected := [it for it in emptied if (it, *reader.prefixes) not in self._optional]:
            return f"with this change, {some_of(list(map(key_text, unexpected)))} has no keys"
        return _describe_merge(verdict.surprises, may_read=may_read)

    @cached_property
    def _optional(self) -> set[Layers]:
        """Each optional layer, followed by all layers of its service. A report names none."""
        return {(it, *each.prefixes) for each in self._writes.readers for it in each.optional}

    def _describe_lost(self, lost: Losses, deliberate: Collection[LostValue]) -> list[str]:
        """Describe the overrides once for each list of layers, whatever its readers' formats."""
        writes = self._writes
        readers: dict[tuple[Layers, str], dict[str, t.ConfigReader]] = {}
        for group, values in lost:
            # A value that the caller may not read counts as changed, or it could test guesses.
            changed = (each for each in values if each.is_changed or not writes.may_read(each.key))
            keys = (writes.shown(each.overriding_key) for each in changed if each not in deliberate)
            if names := list(map(key_text, dict.fromkeys(keys))):
                same = readers.setdefault((tuple(group[0].prefixes), some_of(names)), {})
                same.update((each.display_name, each) for each in group)
        return [
            f"{self._subject(list(same.values()))}: a changed value has no effect there, because "
            f"it is overridden by {overrides}"
            for (_, overrides), same in readers.items()
        ]

    def _describe_misfit(self, key: bytes, misfit: Misfit) -> str:
        return (
            f"{key_text(key)}: the value is not {KIND_DESCRIPTIONS[misfit.kind]}, unlike "
            f"{key_text(self._writes.shown(misfit.overridden_key))}, which it overrides, so "
            "documents have it as a string; correct it, or apply a file with the new type"
        )


def _required(reader: t.ConfigReader) -> list[bytes]:
    """Return the layers that are known to need keys. A report does not say which do."""
    return [each for each in reader.prefixes if reader.service and each not in reader.optional]


def _describe_emptied(prefixes: list[bytes]) -> str:
    """Say what follows when required layers lose their keys, and how to empty them on purpose."""
    commands = " && ".join(command("kvstore", "put", each, "") for each in prefixes)
    return (
        f"there are no keys under {', '.join(map(key_text, prefixes))}, so agents keep serving "
        "their old copy, with the deleted values. That is expected if the service is retired; "
        f"if it still runs, mark the layer as empty after the deletion: {commands}"
    )


def _describe_merge(warnings: Sequence[str], *, may_read: bool) -> str:
    if not warnings:
        return ""
    if not may_read:
        return f"with this change, an override may lose values: {HIDDEN}"
    more = f" (and {len(warnings) - 1} more; see 'kvstore explain')" if warnings[1:] else ""
    return f"with this change, {warnings[0]}{more}"
