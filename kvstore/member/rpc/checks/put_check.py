"""Warnings about plain puts that make a stored file unreadable, or add a misread value to it.

Such puts succeed. Only the CLI, the console and ``doctor`` ask, so a put itself costs nothing more.
For a put, the check builds a small document from its key and the keys that can collide with it.
``doctor`` asks about folders instead, whose whole documents are built.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.documents.keys import CHECKED_PUTS_MAX
from kvstore.documents.layers import Layer
from kvstore.documents.lookalikes import apparent_type, lookalike_warnings
from kvstore.documents.whole_file import is_whole_file, whole_file_problem
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.new_booleans import inherits_type
from kvstore.member.rpc.checks.stored_files import Records, StoredFiles
from kvstore.member.rpc.checks.writes import Writes, findings_of
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.schemas.checker import PREFIX_SECONDS, Checker, key_text
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.util.prefixes import common_folder
lazy from kvstore.documents.output import COMMON_FORMATS, FORMATS
lazy from kvstore.documents.readability import breakages, layer_document
lazy from kvstore.member.rpc.checks.same_type import keeps_type
lazy from kvstore.schemas.document import document_shape

_SAMPLED_KEYS_MAX: Final = 256
"""How many of a file's keys are read to learn whether it has types."""
_REQUIRED_FORMATS: Final = ("properties",)
"""A failure of these counts even if the file itself is the cause."""


class _Comparison(NamedTuple):
    """A document, or a part of one, before and after plain puts. Its keys include the prefix.

    Attributes:
        key: The key of the put, or empty if ``doctor`` asks about the prefix.
        is_complete: Whether ``after`` has all keys of a file. Then any failure of
            ``_REQUIRED_FORMATS`` counts, whatever its cause.
    """

    prefix: bytes
    before: Mapping[bytes, bytes]
    after: Mapping[bytes, bytes]
    hints: Mapping[bytes, str]
    key: bytes = b""
    is_complete: bool = False


class PutCheck:
    """Compares puts with the keys on this member. It does not authorize the puts."""

    def __init__(self, backend: Backend, checker: Checker, readers: CheckedReaders) -> None:
        self._applier = backend.applier
        self._checker = checker
        self._readers = readers

    async def run(self, writes: Writes) -> list[t.Notice]:
        """Check the first ``CHECKED_PUTS_MAX`` plain puts and folders.

        A folder is also checked in the formats of its readers. Those of a put are built anyway.
        """
        puts = (
            [] if writes.request.is_planned else [it for it in writes.puts if not it.ignore_value]
        )
        puts += [t.PutRequest(each, ignore_value=True) for each in writes.request.folders]
        return findings_of(await self._warnings(puts, writes))

    async def _warnings(self, puts: Sequence[t.PutRequest], writes: Writes) -> list[str]:
        """Check puts, of which one with ``ignore_value`` stands for a folder."""
        store, client = self._applier.machine.store, writes.caller.address
        may_read, readers, hints = writes.may_read, writes.readers, writes.hints
        files, warnings = StoredFiles(store, may_read), []
        for put in puts[:CHECKED_PUTS_MAX]:
            if put.key.startswith(t.SYSTEM_PREFIX) or self._is_harmless(files, put, hints):
                continue
            is_typed = not apparent_type(put.value) or inherits_type(store, put.key, readers)
            if put.ignore_value:
                comparison = self._of_folder(files, put)
            else:
                comparison = self._of_put(files, put, is_typed=is_typed)
            if comparison is None:
                continue
            if put.key in hints:
                comparison = comparison._replace(
                    hints={**comparison.hints, put.key: hints[put.key]}
                )
            policies = dict.fromkeys(
                each for key in comparison.after for each in store.policies.with_enclosing(key, b"")
            )
            read = await self._formats_of(put.key) if put.ignore_value else set()
            check = partial(self._check, comparison, list(policies), read, is_typed=is_typed)
            try:
                warnings += await self._checker.run(client, check, PREFIX_SECONDS)
            except TimeLimitExceeded:
                problem = f"cannot check within {PREFIX_SECONDS:g} s whether it is readable"
                return [*warnings, f"{key_text(comparison.prefix or put.key)}: {problem}"]
        if warnings and len(puts) > CHECKED_PUTS_MAX:
            warnings.append(f"only the first {CHECKED_PUTS_MAX} of {len(puts)} puts were checked")
        return warnings

    async def _formats_of(self, layer: bytes) -> set[str]:
        """Return the formats in which services and instances read a layer."""
        return {each.format for each in await self._readers.under(layer) if layer in each.prefixes}

    def _is_harmless(
        self, files: StoredFiles, put: t.PutRequest, hints: Mapping[bytes, str]
    ) -> bool:
        """Check whether a put keeps its key's type, and no schema or other key bears on it."""
        store, key = self._applier.machine.store, put.key
        if put.ignore_value or not keeps_type(store, key, put.value, hints.get(key)):
            return False
        has_schema = any(each.schema for each in store.policies.with_enclosing(key, b""))
        return not has_schema and files.is_sole_source(key)

    def _of_put(
        self, files: StoredFiles, put: t.PutRequest, *, is_typed: bool
    ) -> _Comparison | None:
        key, records = put.key, files.around(put.key)
        if key.endswith(b"/") and not put.value:
            return None
        prefix = key if is_whole_file(key, put.value) else files.prefix_of(key)
        if not prefix:
            # Keys that never came from a file may have any names and values.
            if not (hinted := self._hints(records)):
                return None
            prefix = common_folder([key, *hinted])
        if not is_typed:
            records |= files.under(prefix, _SAMPLED_KEYS_MAX)
        records = {each: record for each, record in records.items() if each.startswith(prefix)}
        before = {each: record.value for each, record in records.items()}
        after = before | {key: put.value}
        return _Comparison(prefix, before, after, self._hints(records), key)

    def _of_folder(self, files: StoredFiles, put: t.PutRequest) -> _Comparison | None:
        folder, prefix = put.key, files.prefix_of(put.key)
        is_file = prefix == folder
        if not folder.endswith(b"/") or not (
            is_file or (not prefix and files.has_sections(folder))
        ):
            return None
        records = files.under(folder)
        hints, after = self._hints(records), {key: each.value for key, each in records.items()}
        if is_file:
            # A put inherits its key's hint, so only a first version is known to be the file's.
            before = {key: after[key] if records[key].version == 1 else b"" for key in hints}
            before[folder] = after.get(folder, b"")
        else:
            # Each subfolder is checked as a file of its own.
            before = {key: value for key, value in after.items() if b"/" in key[len(folder) :]}
        return _Comparison(folder, before, after, hints, is_complete=is_file)

    def _hints(self, records: Records) -> dict[bytes, str]:
        hints = self._applier.machine.store.hints
        return {key: hint for key, record in records.items() if (hint := hints.of(record))}

    def _check(
        self,
        comparison: _Comparison,
        policies: Sequence[t.Policy],
        read_formats: Collection[str],
        limit: TimeLimit,
        *,
        is_typed: bool,
    ) -> list[str]:
        prefix, before, after, hints, key, is_complete = comparison
        if before == after and not is_complete:
            return []
        # TypeCheck warns about a file that cannot be parsed.
        if key and key == prefix and whole_file_problem(after[key], limit.tick):
            return []

        def layer(values: Mapping[bytes, bytes]) -> Layer:
            own = {each[len(prefix) :]: hints[each] for each in values if each in hints}
            relative = {each[len(prefix) :]: value for each, value in values.items()}
            return Layer.of(prefix, relative, own, limit.tick)

        validator_of = partial(self._checker.validator, limit=limit)
        shape = document_shape(prefix, policies, validator_of, limit)
        document, broken, built = layer(after), [], None
        if is_complete:
            built = layer_document(document, shape, limit.tick)
            broken = breakages(layer({}), document, shape, limit.tick, _REQUIRED_FORMATS, built)
        if not broken and before != after:
            formats = [name for name in FORMATS if name in COMMON_FORMATS or name in read_formats]
            broken = breakages(layer(before), document, shape, limit.tick, formats, built)
        if not broken:
            return (
                [] if is_typed else lookalike_warnings(layer(before), document, shape, limit.tick)
            )
        problem = broken[0].describe(key_text(prefix) or "the document")
        return [f"{key_text(key)}: with this key, {problem}" if key else problem]
