"""The effects of a change on one document, found by building it with the code that serves it.

A verdict is the same for every caller. ``reader_check.py`` hides the parts that one may not see.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.documents.required_layers import has_keys
from kvstore.documents.variable_names import SEPARATOR, with_separator
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.checks.changed_layers import OMITTED, ChangedLayers, Layers
from kvstore.member.rpc.checks.overrides import Misfit, OverrideCheck
from kvstore.member.rpc.document_errors import DocumentConflictError
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.member.rpc.document_reads.snapshot import Values
from kvstore.schemas.checker import ViolationError

LAYOUT: Final = "layout"
"""The format of layers that are known only by their names. Only their overrides' types count."""
_TYPED_FORMATS: Final = ("json", "yaml", LAYOUT)
"""In the other formats, and in typed settings, the program parses the text itself."""


def format_of(reader: t.ConfigReader) -> str:
    """Return the format in which a reader merges its layers, with its separator."""
    return with_separator(reader.format, reader.env_separator or SEPARATOR)


class LostValue(NamedTuple):
    """A written value that another key overrides, and whether it differs from the stored one."""

    key: bytes
    overriding_key: bytes
    is_changed: bool


class Verdict(NamedTuple):
    """The effects of a change on some layers in one format.

    Attributes:
        problem: The error that a reader gets afterward, instead of the document.
        was_served: Whether it got the document before. This is known only with a ``problem``.
        emptied: The layers that lose all their keys, which is how a service is retired.
        surprises: The new overrides that drop list items, or apply in some formats only.
        lost: The written values that have no effect.
        mistyped: The written keys that no longer fit the type that they inherit.
        retyped: The hints that keep the overrides' types.
        optional_hints: The same, in a format without types. They serve only other readers.
        repeated: The keys of each name with two spellings. Only ``of_spellings`` finds them.
    """

    problem: str = ""
    was_served: bool = True
    emptied: Sequence[bytes] = ()
    surprises: Sequence[str] = ()
    lost: Sequence[LostValue] = ()
    mistyped: Mapping[bytes, Misfit] = frozendict()
    retyped: Mapping[bytes, str] = frozendict()
    optional_hints: Mapping[bytes, str] = frozendict()
    repeated: Sequence[tuple[bytes, ...]] = ()


class Verdicts:
    """Builds the documents of one change. It does not authorize.

    Args:
        checks_types: Whether puts must fit inherited types. A file or a patch may change them.
    """

    def __init__(
        self, documents: Documents, changed: ChangedLayers, client: str, *, checks_types: bool
    ) -> None:
        self._documents = documents
        self._changed = changed
        self._client = client
        self._checks_types = checks_types
        self._overrides = OverrideCheck(documents, client, changed.puts)

    async def of(self, layers: Layers, format_name: str) -> Verdict:
        """Compare the document before and after the change.

        Raises:
            KvError: The member is overloaded, or the revision was compacted in the meantime.
        """
        try:
            after = await self._changed.after(layers)
        except KvError as error:
            if not ErrorKind.RESPONSE_TOO_LARGE.matches(error):
                raise
            return Verdict(error.message, was_served=False)
        before = await self._changed.before(layers)
        emptied = emptied_layers(before, after)
        verdict = Verdict(emptied=emptied)
        if format_name in _TYPED_FORMATS:
            mistyped = await self._mistyped(before, after)
            retyped = await self._retyped(before, after, emptied)
            verdict = verdict._replace(mistyped=mistyped, retyped=retyped)
        elif _is_document(format_name):
            verdict = verdict._replace(optional_hints=await self._retyped(before, after, emptied))
        if format_name == LAYOUT:
            return verdict
        if problem := await self._problem(after, format_name, self._changed.policy):
            was_served = not await self._problem(before, format_name, None)
            verdict = verdict._replace(problem=problem, was_served=was_served)
        elif surprises := await self._merge_warnings(after, format_name):
            known = set(await self._merge_warnings(before, format_name))
            verdict = verdict._replace(surprises=[it for it in surprises if it not in known])
        return verdict._replace(lost=await self._lost(before, after, format_name))

    async def of_spellings(self, layers: Layers, format_name: str) -> Verdict:
        """Find the written names that have two spellings. A ``problem`` means they are unknown."""
        changed = self._changed
        try:
            after = await changed.after(layers)
            repeated = await self._documents.repeated_names(after.layers, format_name, self._client)
        except DocumentConflictError as error:
            return Verdict(error.message)
        except KvError as error:
            if not ErrorKind.RESPONSE_TOO_LARGE.matches(error):
                raise
            return Verdict()
        return Verdict(repeated=[it for it in repeated if not changed.puts.keys().isdisjoint(it)])

    async def _mistyped(self, before: Values, after: Values) -> dict[bytes, Misfit]:
        misfits = await self._overrides.find_mistyped(after.layers) if self._checks_types else {}
        known = await self._overrides.find_mistyped(before.layers) if misfits else {}
        return {key: each for key, each in misfits.items() if key not in known}

    async def _retyped(
        self, before: Values, after: Values, emptied: Sequence[bytes]
    ) -> dict[bytes, str]:
        # The overrides of a retired layer need no types.
        kept = [each for each in before.layers if each.prefix not in emptied]
        if not any(map(self._may_lose_type, [each for each in kept if each.items][:-1])):
            return {}
        return await self._overrides.find_untyped(kept, after.layers)

    def _may_lose_type(self, layer: t.ConfigLayer) -> bool:
        changed = self._changed
        return changed.is_changed(layer.prefix) and any(
            changed.deleted.covers_key(key := layer.prefix + item.key) or key in changed.puts
            for item in layer.items
        )

    async def _lost(self, before: Values, after: Values, format_name: str) -> list[LostValue]:
        overrides = await self._overrides.find(after.layers, format_name)
        earlier = await self._overrides.find(before.layers, format_name) if overrides else {}
        return [
            LostValue(name[0], each.overriding_key, earlier[name].value != each.value)
            for name, each in overrides.items()
            if name in earlier
        ]

    async def _merge_warnings(self, values: Values, format_name: str) -> list[str]:
        if not _is_document(format_name) or sum(bool(each.items) for each in values.layers) < 2:
            return []
        try:
            explanation = await self._documents.explain(values.layers, format_name, self._client)
        except DocumentConflictError:
            return []
        return explanation.warnings

    async def _problem(self, values: Values, format_name: str, proposed: t.Policy | None) -> str:
        """Return the error that a reader gets instead of some values, if any."""
        if values.violations:
            return ViolationError(values.violations).message
        if not _is_document(format_name):
            return ""
        view = t.ConfigViewResponse(layers=values.layers)
        document = await self._documents.build(
            view, format_name, self._client, as_json=False, proposed=proposed
        )
        return "" if document.problem is None else document.problem.message


def _is_document(format_name: str) -> bool:
    return format_name not in ("", t.FILES_FORMAT)


def emptied_layers(before: Values, after: Values) -> list[bytes]:
    """Return the layers that lose all their keys."""
    return [each for each in _empty_layers(after) if each not in _empty_layers(before)]


def _empty_layers(values: Values) -> list[bytes]:
    return [
        layer.prefix
        for layer in values.layers
        if layer.prefix != OMITTED and not has_keys((item.key, item.value) for item in layer.items)
    ]
