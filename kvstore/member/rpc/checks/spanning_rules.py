"""Checks of the schema rules that span keys, on the merged layers that instances read."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.dependencies import detail_of
from kvstore.member.rpc.prefix_reads import chunks, policies_of, range_of
from kvstore.member.rpc.read_set import ReadSet
from kvstore.member.rpc.records.rollouts import REPORTS, overlaps, report_in
from kvstore.schemas.checker import Checker
from kvstore.schemas.missing import already_missing
from kvstore.schemas.scope import PrefixValues
from kvstore.store.auth.delegation import policy_admins
from kvstore.store.mvcc.footprint import Footprint
from kvstore.store.mvcc.keyrange import KeyRanges, upper_bound
from kvstore.store.mvcc.policy_changes import ChangedKeys

PREFIX_KEYS_MAX: Final = 50_000
PREFIX_BYTES_MAX: Final = 32 * 1024 * 1024
"""The largest prefix whose rules that span keys can be checked, since it is parsed as a whole."""

_CHUNK_KEYS: Final = 256

type Layers = tuple[bytes, ...]
"""The prefixes that an instance reads. A later one overrides an earlier one."""


async def reported_layers(backend: Backend) -> list[Layers]:
    """Return the distinct lists of prefixes that running instances read."""
    lists: dict[Layers, None] = {}
    async for records in chunks(backend, REPORTS):
        reports = (report_in(record) for record in records if record.lease)
        lists.update((tuple(report.prefixes), None) for report in reports if report is not None)
    return list(lists)


def distinct(violations: Iterable[t.Violation]) -> list[t.Violation]:
    """Remove repeated violations, and keep the order."""
    return list({(v.key, v.location, v.rule, v.message): v for v in violations}.values())


def _describing(policies: Sequence[t.Policy], layers: Layers) -> list[t.Policy]:
    """Return the schemas' rules, without those that a nearer schema replaces in every layer."""
    schemas = t.schema_rules(policies)
    nearest = {t.accumulated_rules(layer, schemas).prefix for layer in layers}
    return [each for each in schemas if each.prefix in nearest or each.prefix.startswith(layers)]


class WriteViolations(NamedTuple):
    """The violations after some writes.

    Attributes:
        rejecting: Those for which the writes are rejected.
        lacked: The required properties that an existing layer already lacked, which only warn.
    """

    rejecting: list[t.Violation]
    lacked: list[t.Violation]


class SpanningCheck:
    """Checks one revision of the local state, with some writes applied. It does not authorize.

    Every coroutine raises ``KvError`` if the validation threads are overloaded.

    Args:
        client: Identifies the client that the validation counts against.
        puts: The writes, which apply after ``deletes``.
        hints: The hints that the puts set.
        revision: The revision, or 0 for the current one.
        may_quote: Returns whether a violation may quote a key of another layer.
        lists: The layers of the running instances, if they were just listed.
    """

    def __init__(
        self,
        backend: Backend,
        checker: Checker,
        client: Hashable,
        *,
        puts: Sequence[t.PutRequest] = (),
        deletes: Sequence[t.DeleteRangeRequest] = (),
        hints: Mapping[bytes, str] | None = None,
        revision: int = 0,
        may_quote: Callable[[bytes], bool] = lambda _: True,
        lists: Sequence[Layers] = (),
    ) -> None:
        self._backend = backend
        self._checker = checker
        self._client = client
        self._puts = puts
        self._deletes = deletes
        self._new_hints = hints
        self._hints = dict(hints or {})
        self._deleted = KeyRanges()
        for delete in deletes:
            self._deleted.add(delete.key, upper_bound(delete.key, delete.range_end) or b"\xff" * 64)
        self._revision = revision or backend.machine.store.revision
        self._may_quote = may_quote
        self._values: dict[bytes, dict[bytes, bytes] | None] = {}
        self._results: dict[Hashable, list[t.Violation]] = {}
        self._lists = list(lists)

    async def of_layers(
        self, layers: Layers, proposed: t.Policy | None = None
    ) -> list[t.Violation]:
        """Return the violations in the values of an instance, as if a proposed policy were set."""
        violations = []
        for policy in _describing(policies_of(self._backend, layers, proposed), layers):
            violations += await self.of_policy(policy, layers)
        return violations

    async def unsupplied(
        self,
        violations: list[t.Violation],
        readers: Sequence[t.ConfigReader],
        proposed: t.Policy | None = None,
    ) -> list[t.Violation]:
        """Omit the missing properties that a reader gets from another of its layers."""
        lists = (tuple(each.prefixes) for each in readers if not each.is_layout)
        for layers in dict.fromkeys(each for each in lists if len(each) > 1):
            missing = [
                it for it in violations if it.rule == "required" and it.key.startswith(layers)
            ]
            if missing:
                merged = await self.of_layers(layers, proposed)
                violations = [each for each in violations if each not in missing or each in merged]
        return violations

    async def of_writes(
        self, readers: Callable[[], Awaitable[list[t.ConfigReader]]], changed: Sequence[bytes] = ()
    ) -> WriteViolations:
        """Return the violations under the written keys' policies, and new ones in other layers.

        ``readers`` lists the readers of the written keys, whose other layers may supply a property.
        With ``changed``, only the instances that read one of those keys are checked.
        """
        if not any(policy.schema for policy in self._backend.machine.policies):
            return WriteViolations([], [])
        ranges = [(put.key, b"") for put in self._puts]
        own = self._policies(ranges + [(each.key, each.range_end) for each in self._deletes])
        lists = self._lists = self._lists or await reported_layers(self._backend)
        before = SpanningCheck(
            self._backend,
            self._checker,
            self._client,
            revision=self._revision,
            may_quote=self._may_quote,
        )
        rejecting: list[t.Violation] = []
        lacked: list[t.Violation] = []

        async def add(policy: t.Policy, after: list[t.Violation], old: list[t.Violation]) -> None:
            exists = await before.has_keys(policy.prefix)
            tolerated = already_missing(after, old) if exists else []
            lacked.extend(tolerated)
            rejecting.extend(each for each in after if each not in tolerated)

        for policy in own:
            alone = await self.of_unread_keys(policy, lists)
            if alone and (after := await self.unsupplied(alone, await readers())):
                await add(policy, after, await before.of_unread_keys(policy, lists))
        written = {each for each in set().union(*lists) if self._is_written(each)}
        for layers in lists:
            if changed and not any(key.startswith(layers) for key in changed):
                continue
            for policy in self._policies(map(range_of, layers)) if written & set(layers) else ():
                if after := await self.of_policy(policy, layers):
                    old = await before.of_policy(policy, layers)
                    await add(policy, [it for it in after if policy in own or it not in old], old)
        return WriteViolations(distinct(rejecting), distinct(lacked))

    def add_reads(
        self,
        reads: ReadSet,
        readers: Callable[[], Awaitable[list[t.ConfigReader]]],
        known: list[t.Violation],
    ) -> None:
        """Add the prefixes that ``of_writes`` has read, where it found the ``known`` violations."""
        others = Footprint()
        for prefix in sorted(self._values):
            footprint = reads.footprint if self._is_written(prefix) else others
            footprint.add_prefix(detail_of(self._backend, prefix), prefix)
        again = partial(
            SpanningCheck,
            self._backend,
            self._checker,
            self._client,
            puts=self._puts,
            deletes=self._deletes,
            hints=self._new_hints,
            may_quote=self._may_quote,
            lists=self._lists,
        )

        async def recheck(keys: list[bytes]) -> bool:
            violations = await again().of_writes(readers, keys)
            return all(each in known for each in violations.rejecting)

        if any(others):
            reads.add_part(others, recheck)

    async def has_keys(self, prefix: bytes) -> bool:
        """Return whether a prefix has any key after the writes."""
        return await self._read(prefix) != {}

    async def of_unread_keys(self, policy: t.Policy, lists: Sequence[Layers]) -> list[t.Violation]:
        """Check a prefix on its own, and return the violations outside all of these layers."""
        read = tuple({layer: None for layers in lists for layer in layers})
        if policy.prefix.startswith(read):
            return []
        violations = await self.of_policy(policy, (policy.prefix,))
        return [each for each in violations if not (each.key + b"/").startswith(read)]

    async def of_policy(self, policy: t.Policy, layers: Layers) -> list[t.Violation]:
        """Check a policy, which need not be set yet, with the other layers merged into its keys."""
        violations = []
        for layer in dict.fromkeys(layers):
            if overlaps(policy.prefix, [layer]):
                violations += await self._of_layer(policy, layer, layers)
        return violations

    async def _of_layer(self, policy: t.Policy, layer: bytes, layers: Layers) -> list[t.Violation]:
        own = await self._read(policy.prefix)
        if own is None:
            message = (
                f"rules that span keys are checked for at most {PREFIX_KEYS_MAX} keys and "
                f"{PREFIX_BYTES_MAX >> 20} MiB; use several policies with longer prefixes"
            )
            return [t.Violation(policy.prefix, "", "size", message)]
        # The keys under ``target`` are merged with those at the same path of each other layer.
        target = max(policy.prefix, layer, key=len)
        path = target[len(layer) :]
        sources: dict[bytes, dict[bytes, bytes]] = {}
        for each in layers:
            values = own if each == layer else await self._read(each + path)
            if values is None or (each != layer and self._has_document_above(each, path)):
                # That layer may supply anything, so only the instance can tell.
                return []
            if policy.delegated and each != layer and self._is_hidden(policy, values):
                # Otherwise an admin could test guesses of those values with a schema.
                return []
            if values or each == layer:
                sources.pop(each + path, None)
                sources[each + path] = values
        # Layers that are empty, such as one per host, make no difference.
        name = policy, target, *sources
        if name not in self._results:
            self._results[name] = await self._merged(policy, target, sources)
        return self._results[name]

    async def _merged(
        self, policy: t.Policy, target: bytes, sources: dict[bytes, dict[bytes, bytes]]
    ) -> list[t.Violation]:
        policies = self._backend.machine.policies
        scopes, is_masked = [], False
        # An override has the names of the key that it replaces, unless it has its own hint.
        hints: dict[bytes, str] = {}
        for source, values in sources.items():
            scope = PrefixValues(policy, is_inherited=source != target)
            for position, (key, value) in enumerate(values.items(), 1):
                name = key
                if scope.is_inherited:
                    name = target + key[len(source) :]
                    is_masked = is_masked or not self._may_quote(key)
                rules = policies.rules(name) or policy
                is_nested = bool(rules.schema) and len(rules.prefix) > len(policy.prefix)
                if scope.is_inherited or not is_nested:
                    is_masked = is_masked or policies.is_secret(key)
                hints[name] = self._hints.get(key) or hints.get(name, "")
                scope.add(name, value, rules if is_nested else policy, hints[name])
                if not position % _CHUNK_KEYS:
                    await asyncio.sleep(0)
            scopes.append(scope)
        checked = replace(policy, secret=True) if is_masked else policy
        violations = await self._checker.check_layers(self._client, checked, scopes)
        if target == policy.prefix:
            return violations
        return [each for each in violations if (each.key + b"/").startswith(target)]

    async def _read(self, prefix: bytes) -> dict[bytes, bytes] | None:
        """Return the values under a prefix after the writes, or None if there are too many."""
        if prefix in self._values:
            return self._values[prefix]
        self._values[prefix] = None
        values: dict[bytes, bytes] = {}
        size = 0
        async for records in chunks(self._backend, prefix, self._revision):
            values.update(
                (each.key, each.value) for each in records if each.key not in self._deleted
            )
            for each in records:
                if hint := self._backend.machine.store.hints.of(each):
                    self._hints.setdefault(each.key, hint)
            size += sum(len(each.value) for each in records)
            if len(values) > PREFIX_KEYS_MAX or size > PREFIX_BYTES_MAX:
                return None
        for put in self._puts:
            if put.key.startswith(prefix) and not (put.ignore_value and put.key in values):
                values[put.key] = put.value
        if t.SYSTEM_PREFIX.startswith(prefix) or prefix.startswith(t.SYSTEM_PREFIX):
            values = {k: value for k, value in values.items() if not k.startswith(t.SYSTEM_PREFIX)}
        self._values[prefix] = values
        return values

    def _is_hidden(self, policy: t.Policy, values: Mapping[bytes, bytes]) -> bool:
        """Return whether a role that can change a policy may not read one of some values."""
        keys = sorted(values)
        admins = policy_admins(self._backend.machine.auth, policy.prefix)
        return not all(access.read.covers_all(keys) for access in admins)

    def _has_document_above(self, layer: bytes, path: bytes) -> bool:
        """Return whether a layer stores a level above a path as one value."""
        ends = [0, *(position for position, byte in enumerate(path) if byte == ord("/"))]
        for key in (layer + path[:end] for end in ends if path):
            record = self._backend.machine.store.get(key, self._revision)
            is_stored = record is not None and bool(record.value) and key not in self._deleted
            if is_stored or any(
                put.key == key and (put.value or put.ignore_value) for put in self._puts
            ):
                return True
        return False

    def _is_written(self, prefix: bytes) -> bool:
        keys = ChangedKeys([prefix])
        return any(put.key.startswith(prefix) for put in self._puts) or any(
            keys.overlaps(each.key, each.range_end) for each in self._deletes
        )

    def _policies(self, ranges: Iterable[tuple[bytes, bytes]]) -> list[t.Policy]:
        """Return the accumulated rules of each schema that applies to a key in some ranges."""
        table = self._backend.machine.policies
        nearest = {each.prefix for keys in ranges for each in table.overlapping(*keys)}
        described = {each.prefix for each in map(table.rules, nearest) if each and each.schema}
        return list(filter(None, map(table.rules, sorted(described))))
