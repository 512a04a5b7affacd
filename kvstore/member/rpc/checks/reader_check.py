"""Finds the readers that some writes or a policy would break or surprise.

The check builds each reader's response before and after the change, with the code that serves it.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

from kvstore import types as t
from kvstore.changes.unmasked import describe_unmasked, unmasked_findings
from kvstore.documents.hints import HINT_LENGTH_MAX
from kvstore.documents.required_layers import has_keys
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.checks.overrides import OverrideCheck, Unmasked, describe_overrides
from kvstore.member.rpc.checks.same_type import is_indifferent, keeps_type
from kvstore.member.rpc.checks.turns import Turns
from kvstore.member.rpc.checks.writes import findings_of
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.document_errors import DocumentConflictError
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.document_reads.snapshot import (
    ActiveRollout,
    Changes,
    Snapshot,
    Values,
)
from kvstore.member.rpc.prefix_reads import policies_of, range_of
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.visibility import HIDDEN, Visibility
from kvstore.schemas.checker import ViolationError, key_text
from kvstore.shared.runtime.result_cache import ResultCache
from kvstore.store.auth.authorize import Identity, read_coverage, write_coverage
from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.util.quoting import NAMES_MAX, command, counted, some_of
from kvstore.util.time_slicing import Budget, Sliced

SELECTIONS_MAX: Final = 64
"""How many combinations of layers and format one check builds, the most recently read first."""
CHECK_SECONDS_MAX: Final = 2.0
"""A check starts on no further combination after this long."""

SHARED_BYTES_MAX: Final = 4 * 1024 * 1024
"""The memory in which a check keeps values for the other formats of the same layers."""

_STEP: Final = 64
_ITEM_BYTES: Final = 200
_TYPED_FORMATS: Final = ("json", "yaml")
"""In the other formats, and in typed settings, the program parses the text itself."""

type ViewViolations = Callable[..., Awaitable[list[t.Violation]]]
"""A ``FindViolations`` that also takes a ``proposed`` policy."""


class ReaderCheck:
    """The check of one authorized change: a request's writes, or a policy that is not set yet."""

    def __init__(
        self,
        access: SystemAccess,
        documents: Documents,
        find_violations: ViewViolations,
        change: t.CheckRequest | t.Policy,
        caller: CallContext,
        identity: Identity,
    ) -> None:
        self._access = access
        self._documents = documents
        self._find_violations = find_violations
        self._client = caller.address
        self._policy = change if isinstance(change, t.Policy) else None
        request = t.CheckRequest() if isinstance(change, t.Policy) else change
        self._puts = {put.key: put.value for put in request.puts if not put.ignore_value}
        self._hints = {each.key: each.hint[:HINT_LENGTH_MAX] for each in request.hints}
        # A plan comes from a file or a patch, which may change a type.
        self._checks_types = not request.is_planned
        deleted = [(each.key, each.range_end) for each in request.deletes]
        written = [(key, b"") for key in self._puts]
        if self._policy is not None:
            written.append(range_of(self._policy.prefix))
        self._only_puts = self._policy is None and not deleted
        self._deleted, self._changed = Coverage(deleted), Coverage(deleted + written)
        auth = access.backend.machine.auth
        self._visibility = Visibility(read_coverage(auth, identity))
        self._overrides = OverrideCheck(documents, self._visibility, self._client, self._puts)
        self._outcomes: ResultCache[tuple[Snapshot, Values]] = ResultCache(SHARED_BYTES_MAX)
        writable = write_coverage(auth, identity)
        self._may_write = all(writable.covers(*each) for each in deleted + written)

    async def run(self, readers: Sequence[t.ConfigReader], turns: Turns) -> list[t.Notice]:
        """Return one finding for each combination of layers and format that the change harms."""
        groups = await self._access.sliced(partial(self._affected, readers))
        deadline = self._access.backend.loop.time() + CHECK_SECONDS_MAX
        warnings = await self._access.sliced(partial(self._hidden_overrides, groups))
        groups = await self._access.sliced(partial(self._at_risk, groups))
        broken: list[str] = []
        created: dict[bytes, bytes] = {}
        rewritten: dict[bytes, bytes] = {}
        mistyped: dict[bytes, str] = {}
        for position, group in enumerate(groups):
            first = group[0]
            async with turns.turn(tuple(first.prefixes), deadline) as has_turn:
                if position == SELECTIONS_MAX or not has_turn:
                    count = sum(map(len, groups[position:]))
                    skipped = counted(count, "more reader" if position else "reader")
                    warnings.append(f"{skipped} not checked; 'kvstore readers' lists them")
                    break
                effect, is_broken = await self._effect(first)
                before, after = await self._unmasked(first)
                mistyped |= await self._mistyped(first)
            if effect:
                layers = self._visibility.reader_layers(first.prefixes)
                source = " + ".join(map(key_text, layers))
                if first.format == t.FILES_FORMAT:
                    source += " as files"
                elif first.format:
                    source += f" in {first.format} format"
                names = some_of([each.display_name for each in group])
                verb = "read" if group[1:] else "reads"
                line = f"{names} {verb} {source}: {effect}"
                if is_broken and self._policy is None:
                    broken.append(line + self._forget_advice(group))
                else:
                    warnings.append(line)
            for name, secret in after.items():
                (rewritten if name in before else created)[name[0]] = secret
        return [
            *findings_of(list(mistyped.values())[:NAMES_MAX], t.NoticeKind.WRONG_TYPE),
            *findings_of(broken, t.NoticeKind.BROKEN_READER),
            *unmasked_findings(created, "overrides"),
            *findings_of(describe_unmasked(rewritten, "overrides") + warnings),
        ]

    def _forget_advice(self, group: list[t.ConfigReader]) -> str:
        """Give the command that forgets some readers, unless one of them is running."""
        if any(each.is_instance for each in group):
            return ""
        layer = next(each for each in group[0].prefixes if self._changed.within(prefix_area(each)))
        words: list[str | bytes] = ["kvstore", "readers", layer]
        for address in [*dict.fromkeys(each.address for each in group)][:NAMES_MAX]:
            words += ["--forget", address]
        return f". To forget a reader that is gone, run '{command(*words)}'"

    def _may_override_secret(self, reader: t.ConfigReader) -> bool:
        earlier = policies_of(self._access.backend, tuple(reader.prefixes[:-1]), None)
        return any(policy.secret for policy in earlier)

    async def _unmasked(self, reader: t.ConfigReader) -> tuple[Unmasked, Unmasked]:
        """Return the written keys that expose a reader's secrets, before the change and after."""
        if not self._may_override_secret(reader):
            return {}, {}
        try:
            snapshot, after = await self._outcome(tuple(reader.prefixes))
            found = await self._overrides.find_unmasked(after.layers, reader.format)
            policies = self._access.backend.machine.policies
            unmasked = {
                (key, path): secret
                for (key, path), secret in found.items()
                if not t.is_secret_value(policies, key, self._puts[key])
            }
            if not unmasked:
                return {}, {}
            before = await self._values(snapshot, {}, {})
            return await self._overrides.find_unmasked(before.layers, reader.format), unmasked
        except KvError as error:
            if ErrorKind.STOPPED.matches(error):
                raise
            # ``_effect`` reports the layers that cannot be checked.
            return {}, {}

    async def _mistyped(self, reader: t.ConfigReader) -> dict[bytes, str]:
        """Describe the puts that no longer fit the type that their keys inherit for a reader."""
        if not self._checks_types or reader.format not in _TYPED_FORMATS:
            return {}
        try:
            snapshot, after = await self._outcome(tuple(reader.prefixes))
            if not (mistyped := await self._overrides.find_mistyped(after.layers, reader.format)):
                return {}
            before = await self._values(snapshot, {}, {})
            known = await self._overrides.find_mistyped(before.layers, reader.format)
        except KvError as error:
            if ErrorKind.STOPPED.matches(error):
                raise
            return {}
        return {key: line for key, line in mistyped.items() if key not in known}

    def _affected(
        self, readers: Sequence[t.ConfigReader], budget: Budget
    ) -> Sliced[list[list[t.ConfigReader]]]:
        """Return the readers of the changed layers, grouped by the response that they get."""
        groups: dict[object, list[t.ConfigReader]] = {}
        for count, reader in enumerate(readers, 1):
            if not count % _STEP and budget.spent():
                yield
            selection = tuple(reader.prefixes), reader.format, reader.required
            if selection in groups or self._concerns(reader.prefixes):
                groups.setdefault(selection, []).append(reader)
        return list(groups.values())

    def _at_risk(
        self, groups: list[list[t.ConfigReader]], budget: Budget
    ) -> Sliced[list[list[t.ConfigReader]]]:
        """Omit the readers that the change cannot harm, whatever their documents hold."""
        if not (self._only_puts and groups):
            return groups
        for key, value in self._puts.items():
            if budget.spent():
                yield
            if not keeps_type(self._access.store, key, value, self._hints.get(key)):
                return groups
        at_risk = []
        for group in groups:
            if budget.spent():
                yield
            is_safe = is_indifferent(self._access.backend, group[0], self._puts)
            if not is_safe or self._may_override_secret(group[0]):
                at_risk.append(group)
        return at_risk

    def _hidden_overrides(
        self, groups: list[list[t.ConfigReader]], budget: Budget
    ) -> Sliced[list[str]]:
        """Warn if a layer that the caller may not read could override a changed key."""
        replaced, hidden = [], 0
        for count, (key, value) in enumerate(self._puts.items(), 1):
            if not count % _STEP and budget.spent():
                yield
            may_read = self._visibility.may_read([key])
            record = self._access.store.get(key) if may_read else None
            if record is not None and record.value != value:
                replaced.append(key)
        for group in groups[:SELECTIONS_MAX]:
            if budget.spent():
                yield
            # Hiding a layer of secrets from those who write the others is its purpose.
            layers = [each for each in group[0].prefixes if not self._is_hidden_secret(each)]
            if self._overrides.is_partial(layers, replaced):
                hidden += len(group)
        if not hidden:
            return []
        readers = counted(hidden, "reader")
        return [f"overrides not checked for {readers} with layers that you may not read"]

    def _is_hidden_secret(self, layer: bytes) -> bool:
        is_secret = self._access.backend.machine.policies.is_secret(layer)
        return is_secret and not self._visibility.may_read([layer])

    def _concerns(self, layers: Sequence[bytes]) -> bool:
        """Return whether the writes change one of some layers, and the caller may learn of it."""
        changed = [each for each in layers if self._changed.within(prefix_area(each))]
        # Even without its reason, a warning reveals something about the keys of a hidden layer.
        may_learn = self._may_write or self._visibility.may_read(layers)
        return may_learn and self._visibility.lists(b"", changed)

    async def _effect(self, reader: t.ConfigReader) -> tuple[str, bool]:
        """Describe any harm to a reader, and return whether it loses its document."""
        may_read = self._visibility.may_read(reader.prefixes)
        try:
            snapshot, after = await self._outcome(tuple(reader.prefixes))
            problem, empty = await self._problem(reader, after, self._policy), _empty_layers(after)
            surprises = [] if problem else await self._merge_warnings(reader, after)
            overrides = await self._overrides.find(after.layers, reader.format)
            if not (problem or empty or surprises or overrides):
                return "", False
            before = await self._values(snapshot, {}, {})
            known = set(await self._merge_warnings(reader, before) if surprises else ())
            earlier = await self._overrides.find(before.layers, reader.format) if overrides else {}
            was_served = not await self._problem(reader, before)
        except KvError as error:
            if ErrorKind.STOPPED.matches(error):
                raise
            return f"cannot check this change: {error.message if may_read else HIDDEN}", False
        emptied = [
            each
            for each in empty
            if each not in _empty_layers(before) and self._visibility.may_read([each])
        ]
        if problem and was_served:
            if reader.required and emptied:
                reason = _describe_emptied(emptied)
            elif may_read:
                reason = problem.removeprefix("kvstore: ")
            else:
                reason = HIDDEN
            # Deleting a whole layer is how a service is retired.
            is_retired = any(each not in _empty_layers(before) for each in empty)
            return f"with this change, reading it fails: {reason}", not is_retired
        if emptied:
            return f"with this change, {some_of(list(map(key_text, emptied)))} has no keys", False
        new = [each for each in surprises if each not in known]
        effects = _describe_merge(new, may_read=may_read), describe_overrides(earlier, overrides)
        return "; ".join(filter(None, effects)), False

    async def _outcome(self, prefixes: tuple[bytes, ...]) -> tuple[Snapshot, Values]:
        """Return the stored keys of some layers, and their values after the change."""
        if known := self._outcomes.get(prefixes, None):
            return known
        snapshot = Snapshot(self._access, prefixes)
        await snapshot.load_keys()
        changes = await self._access.sliced(partial(self._changes, snapshot))
        after = await self._values(snapshot, changes, self._hints, self._policy)
        size_bytes = _ITEM_BYTES * sum(len(layer.items) for layer in after.layers)
        self._outcomes.put(prefixes, None, (snapshot, after), snapshot.size_bytes + size_bytes)
        return snapshot, after

    async def _merge_warnings(self, reader: t.ConfigReader, values: Values) -> list[str]:
        """Describe the overrides that drop list items, or that apply in some formats only."""
        if not _reads_document(reader) or len(values.layers) < 2:
            return []
        try:
            explanation = await self._documents.explain(values.layers, reader.format, self._client)
        except DocumentConflictError:
            return []
        return explanation.warnings

    def _changes(self, snapshot: Snapshot, budget: Budget) -> Sliced[Changes]:
        changes: Changes = {}
        for count, key in enumerate(snapshot.stored_keys(), 1):
            if not count % _STEP and budget.spent():
                yield
            if self._deleted.covers_key(key):
                changes[key] = None
        return changes | self._puts

    async def _values(
        self,
        snapshot: Snapshot,
        changes: Changes,
        hints: dict[bytes, str],
        proposed: t.Policy | None = None,
    ) -> Values:
        candidates = [ActiveRollout("", frozenset(), changes, hints)]
        find_violations = partial(self._find_violations, proposed=proposed)
        return await snapshot.values(candidates, find_violations)

    async def _problem(
        self, reader: t.ConfigReader, values: Values, proposed: t.Policy | None = None
    ) -> str:
        """Return the error that a reader gets instead of some values, if any."""
        if reader.required and (empty := _empty_layers(values)):
            return f"there are no keys under {', '.join(map(key_text, empty))}"
        if values.violations:
            return ViolationError(values.violations).message
        if not _reads_document(reader):
            return ""
        view = t.ConfigViewResponse(layers=values.layers)
        document = await self._documents.build(
            view, reader.format, self._client, as_json=False, proposed=proposed
        )
        return "" if document.problem is None else document.problem.message


def _reads_document(reader: t.ConfigReader) -> bool:
    return reader.format not in ("", t.FILES_FORMAT)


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


def _empty_layers(values: Values) -> list[bytes]:
    return [
        layer.prefix
        for layer in values.layers
        if not has_keys((item.key, item.value) for item in layer.items)
    ]
