"""The merged documents of views, which are built on the validation threads."""

import hashlib
from functools import partial
from typing import NamedTuple

import msgspec

from kvstore import types as t
from kvstore.documents.layers import Layer
from kvstore.errors import Code, KvError
from kvstore.member.rpc.rollouts.access import SystemAccess
from kvstore.member.rpc.rollouts.views import SharedResult
from kvstore.member.rpc.spanning_rules import range_of
from kvstore.member.rpc.waiter import Tasks
from kvstore.shared.policy.checker import Checker, ViolationError
from kvstore.shared.policy.document import (
    DOCUMENT_SECONDS,
    TOO_SLOW,
    InvalidDocument,
    build_document,
)
from kvstore.shared.policy.time_limit import TimeLimit, TimeLimitExceeded


class Document(NamedTuple):
    """An encoded document with its hash, or the reason why the view has none."""

    body: bytes = b""
    digest: str = ""
    problem: KvError | None = None


class Documents:
    """Builds documents from views that the caller has already been authorized to read."""

    def __init__(self, access: SystemAccess, checker: Checker, tasks: Tasks) -> None:
        self._backend = access.backend
        self._checker = checker
        self._tasks = tasks

    def start(
        self, view: t.ConfigViewResponse, format_name: str, client: str, *, as_json: bool
    ) -> SharedResult[Document]:
        """Start to build a document with the current policies.

        Args:
            view: The values.
            format_name: One of ``FORMATS``.
            client: Identifies whose turn the work takes.
            as_json: Whether the body must be one JSON value, which is a string for other formats.
        """
        overlapping = self._backend.machine.policies.overlapping
        policies = {
            each.prefix: each
            for layer in view.layers
            for each in overlapping(*range_of(layer.prefix))
        }
        build = partial(self._build, view, list(policies.values()), format_name, as_json=as_json)

        async def work() -> Document:
            if view.violations:
                return Document(problem=ViolationError(view.violations))
            try:
                return await self._checker.run(client, build, DOCUMENT_SECONDS)
            except TimeLimitExceeded:
                return _failure(format_name, TOO_SLOW)

        return SharedResult(self._tasks, work())

    def _build(
        self,
        view: t.ConfigViewResponse,
        policies: list[t.Policy],
        format_name: str,
        limit: TimeLimit,
        *,
        as_json: bool,
    ) -> Document:
        layers, has_secrets = [], False
        for layer in view.layers:
            values, hints = {}, {}
            for item in layer.items:
                limit.tick()
                values[item.key] = item.value
                if item.hint:
                    hints[item.key] = item.hint
                has_secrets = has_secrets or item.secret
            layers.append(Layer.of(layer.prefix, values, hints, limit.tick))
        validator_of = partial(self._checker.validator, limit=limit)
        try:
            body = build_document(
                layers, policies, format_name, validator_of, limit, has_secrets=has_secrets
            )
        except InvalidDocument as error:
            return Document(problem=ViolationError(error.violations))
        except ValueError as error:
            return _failure(format_name, str(error))
        digest = hashlib.blake2b(body, digest_size=16).hexdigest()
        if as_json:
            body = body[:-1] if format_name == "json" else msgspec.json.encode(body.decode())
        return Document(body, digest)


def _failure(format_name: str, reason: str) -> Document:
    message = f"cannot build the {format_name} document: {reason[:1000]}"
    return Document(problem=KvError(Code.FAILED_PRECONDITION, message))
