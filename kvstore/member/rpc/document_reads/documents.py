"""The merged documents of views. All but small ones are built on the validation threads."""

import hashlib
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from kvstore import types as t
from kvstore.documents.dotnet import DOTNET
from kvstore.documents.layers import Layer
from kvstore.errors import KvError
from kvstore.member.rpc.document_reads.views import SharedResult
from kvstore.member.rpc.prefix_reads import policies_of
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.schemas.checker import Checker, ViolationError
from kvstore.schemas.layer_cache import ResultKind
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.util.cycles import copy_of
from kvstore.util.time_slicing import Budget, Sliced
lazy from kvstore.documents.explanation import Explanation
lazy from kvstore.member.rpc.document_errors import DocumentConflictError
lazy from kvstore.schemas.document import (
    DOCUMENT_SECONDS,
    TOO_SLOW,
    InvalidDocument,
    build_document,
    explain_document,
    find_repeated_names,
)

SMALL_KEYS_MAX: Final = 512
SMALL_BYTES_MAX: Final = 16 * 1024
SMALL_SECONDS: Final = 0.002
"""A small document without a schema first gets this much CPU time on the event loop.

A thread rarely gets the GIL from a busy loop, and every delivery would wait for it.
"""
_ITEM_BYTES: Final = 400
_DECODED: Final = ResultKind[Layer]()


class Document(NamedTuple):
    """An encoded document with its hash, or the reason why the view has none."""

    body: bytes = b""
    digest: str = ""
    problem: KvError | None = None


class Documents:
    """Builds documents from views that the caller has already been authorized to read."""

    def __init__(self, access: SystemAccess, checker: Checker, tasks: Tasks) -> None:
        self._access = access
        self._backend = access.backend
        self._checker = checker
        self._tasks = tasks
        self._parsed = access.layers.cache

    def start(
        self, view: t.ConfigViewResponse, format_name: str, client: str, *, as_json: bool
    ) -> SharedResult[Document]:
        """Start a ``build`` that several calls can wait for, and that outlives them."""
        return SharedResult(self._tasks, self.build(view, format_name, client, as_json=as_json))

    def build(
        self,
        view: t.ConfigViewResponse,
        format_name: str,
        client: str,
        *,
        as_json: bool,
        proposed: t.Policy | None = None,
    ) -> Coroutine[Any, Any, Document]:
        """Build a document with the current policies. Cancellation drops it if it has not started.

        Args:
            view: The values.
            format_name: One of ``FORMATS``.
            client: Identifies whose turn the work takes.
            as_json: Whether the body must be one JSON value, which is a string for other formats.
            proposed: A policy to apply as if it were set.
        """
        policies = policies_of(self._backend, tuple(each.prefix for each in view.layers), proposed)
        build = partial(self._build, view, policies, format_name, as_json=as_json)

        async def work() -> Document:
            if view.violations:
                return Document(problem=ViolationError(view.violations))
            if _is_small(view.layers) and not any(each.schema for each in policies):
                document = await self._access.sliced(partial(self._in_one_slice, build))
                if document is not None:
                    return document
            try:
                return await self._checker.run(client, build, DOCUMENT_SECONDS)
            except TimeLimitExceeded:
                return _failure(format_name, TOO_SLOW)

        return work()

    def _in_one_slice(
        self, build: Callable[[TimeLimit], Document], _: Budget
    ) -> Sliced[Document | None]:
        # Wait for a turn, because many builds may start in one loop iteration.
        yield
        with suppress(TimeLimitExceeded):
            return build(TimeLimit(SMALL_SECONDS, self._backend.round_robin.clock, pauses=False))
        return None

    async def explain(
        self,
        layers: Sequence[t.ConfigLayer],
        format_name: str,
        client: str,
        *,
        compares_formats: bool = True,
    ) -> Explanation:
        """Return the settings of a document. Raises ``KvError`` if its keys form none."""
        policies = policies_of(self._backend, tuple(each.prefix for each in layers), None)

        def work(limit: TimeLimit) -> Explanation:
            validator_of = partial(self._checker.validator, limit=limit)
            decoded = [self._decoded(each, limit) for each in layers]
            return explain_document(
                decoded,
                policies,
                format_name,
                validator_of,
                limit,
                self._parsed,
                compares_formats=compares_formats,
            )

        return await self.compute(work, format_name, client)

    async def repeated_names(
        self, layers: Sequence[t.ConfigLayer], format_name: str, client: str
    ) -> list[tuple[bytes, ...]]:
        """Return the keys of each name with two spellings. Raises ``KvError`` if that is slow."""
        policies = policies_of(self._backend, tuple(each.prefix for each in layers), None)

        def work(limit: TimeLimit) -> list[tuple[bytes, ...]]:
            validator_of = partial(self._checker.validator, limit=limit)
            decoded = [self._decoded(each, limit) for each in layers]
            return find_repeated_names(
                decoded, policies, format_name, validator_of, limit, self._parsed
            )

        return await self.compute(work, format_name, client)

    async def compute[T](self, work: Callable[[TimeLimit], T], format_name: str, client: str) -> T:
        """Run work on a document. Its ``ValueError`` becomes a ``DocumentConflictError``."""

        def guarded(limit: TimeLimit) -> T | KvError:
            try:
                return work(limit)
            except ValueError as error:
                return _unbuildable(format_name, str(error))

        try:
            result = await self._checker.run(client, guarded, DOCUMENT_SECONDS)
        except TimeLimitExceeded:
            raise _unbuildable(format_name, TOO_SLOW) from None
        if isinstance(result, KvError):
            raise copy_of(result)
        return result

    def _build(
        self,
        view: t.ConfigViewResponse,
        policies: list[t.Policy],
        format_name: str,
        limit: TimeLimit,
        *,
        as_json: bool,
    ) -> Document:
        layers = [self._decoded(each, limit) for each in view.layers]
        has_secrets = any(item.secret for layer in view.layers for item in layer.items)
        validator_of = partial(self._checker.validator, limit=limit)
        try:
            body = build_document(
                layers,
                policies,
                format_name,
                validator_of,
                limit,
                self._parsed,
                has_secrets=has_secrets,
            )
        except InvalidDocument as error:
            return Document(problem=ViolationError(error.violations))
        except ValueError as error:
            return _failure(format_name, str(error))
        digest = hashlib.blake2b(body, digest_size=16).hexdigest()
        if as_json:
            is_json = format_name in ("json", DOTNET)
            body = body[:-1] if is_json else msgspec.json.encode(body.decode())
        return Document(body, digest)

    def _decoded(self, layer: t.ConfigLayer, limit: TimeLimit) -> Layer:
        decoded = self._parsed.get(layer.prefix, _DECODED, layer)
        if decoded is not None:
            return decoded
        values, hints, size_bytes = {}, {}, len(layer.prefix)
        for item in layer.items:
            limit.tick()
            size_bytes += _ITEM_BYTES + len(item.key) + len(item.value) + len(item.hint)
            values[item.key] = item.value
            if item.hint:
                hints[item.key] = item.hint
        decoded = Layer.of(layer.prefix, values, hints, limit.tick)
        self._parsed.put(layer.prefix, _DECODED, layer, decoded, size_bytes)
        return decoded


def _is_small(layers: list[t.ConfigLayer]) -> bool:
    if sum(len(layer.items) for layer in layers) > SMALL_KEYS_MAX:
        return False
    return (
        sum([len(it.key) + len(it.value) for each in layers for it in each.items])
        <= SMALL_BYTES_MAX
    )


def _failure(format_name: str, reason: str) -> Document:
    return Document(problem=_unbuildable(format_name, reason))


def _unbuildable(format_name: str, reason: str) -> KvError:
    return DocumentConflictError(f"cannot build the {format_name} document: {reason[:1000]}")
