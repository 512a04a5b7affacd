"""Explains a merged document, or compares two. The caller does not become a reader."""

from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore import types as t
from kvstore.documents.keys import completed_prefix
from kvstore.documents.output import FORMATS
from kvstore.errors import Code, KvError
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.document_reads.documents import Document, Documents
from kvstore.member.rpc.document_reads.past import read_past
from kvstore.member.rpc.document_reads.snapshot import FindViolations, Snapshot
from kvstore.member.rpc.document_reads.views import checked
from kvstore.member.rpc.history import HistoryHandlers
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.readers.instances import InstanceReaders
from kvstore.member.rpc.records.rollouts import ROLLOUTS
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.schemas.checker import key_text
from kvstore.schemas.time_limit import TimeLimit
from kvstore.util.time_slicing import Budget, Sliced
lazy from kvstore.documents.explanation import Explanation
lazy from kvstore.member.rpc.documents.origins import PropertyDescriber

_STEP: Final = 32


class _Views(NamedTuple):
    revision: int
    views: list[t.ConfigViewResponse]
    warnings: list[str]


class ExplainHandlers:
    """The handler of ``Documents/Explain``."""

    def __init__(
        self,
        access: SystemAccess,
        documents: Documents,
        instances: InstanceReaders,
        readers: CheckedReaders,
        find_violations: FindViolations,
        tasks: Tasks,
    ) -> None:
        self._access = access
        self._documents = documents
        self._instances = instances
        self._readers = readers
        self._find_violations = find_violations
        self._tasks = tasks

    def config_explain(
        self,
        request: t.ConfigExplainRequest,
        caller: CallContext,
        reply: Reply[t.ConfigExplainResponse],
    ) -> None:
        """List each property of a merged document with its origin, or compare two documents."""
        self._tasks.start(self._respond(request, caller), reply)

    async def _respond(
        self, request: t.ConfigExplainRequest, caller: CallContext
    ) -> t.ConfigExplainResponse:
        request, access = _completed(request), self._access
        await access.admit_current(request, caller)
        is_past = request.revision > 0 or request.time > 0
        origins: dict[bytes, t.ValueOrigin] = {}
        read = self._read_past if is_past else self._read_current
        revision, views, warnings = await read(request, caller, origins)
        explanations = [await self._explain(each, request.format, caller) for each in views]

        def describe(limit: TimeLimit) -> t.ConfigExplainResponse:
            describer = PropertyDescriber(origins, limit.tick)
            first, against = explanations[0].settings, explanations[-1].settings
            if request.against:
                differences = describer.differences(first, against, request.format)
                return t.ConfigExplainResponse(differences=list(differences))
            return t.ConfigExplainResponse(properties=list(map(describer.property_of, first)))

        response = await self._documents.compute(describe, request.format, caller.address)
        warnings += [it for each in explanations for it in each.warnings]
        response.warnings, response.is_past = list(dict.fromkeys(warnings)), is_past
        for layers in (request.prefixes, request.against):
            if layers[1:] and layers in await self._instances.file_layers(layers[-1]):
                response.warnings.append(
                    f"instances read {' + '.join(map(key_text, layers))} as files, which are not "
                    "merged as shown: each file comes whole from the last layer that has it"
                )
        if not is_past and await self._has_rollout([*request.prefixes, *request.against]):
            response.warnings.append("a rollout is in progress, so its canaries have other values")
        # Permissions may have been revoked in the meantime.
        await access.admit(request, caller)
        response.header, response.revision = access.backend.header(), revision
        return response

    async def _read_current(
        self, request: t.ConfigExplainRequest, _: CallContext, origins: dict[bytes, t.ValueOrigin]
    ) -> _Views:
        """Read the documents' current layers, and add their keys to ``origins``."""
        access, views = self._access, []
        selections = filter(None, (request.prefixes, request.against))
        snapshots = [Snapshot(access, prefixes) for prefixes in selections]
        for snapshot in snapshots:
            await snapshot.load_keys()
            origins |= await access.sliced(partial(self._origins, snapshot, reveal=request.reveal))
            values = await snapshot.values([], self._find_violations)
            views.append(t.ConfigViewResponse(layers=values.layers, violations=values.violations))
        return _Views(snapshots[0].revision, views, [])

    async def _read_past(
        self,
        request: t.ConfigExplainRequest,
        caller: CallContext,
        origins: dict[bytes, t.ValueOrigin],
    ) -> _Views:
        """Like ``_read_current``, but at the request's revision or time."""
        access, count = self._access, len(request.prefixes)
        history = HistoryHandlers(access.backend)
        past = await read_past(
            access.backend,
            lambda read: access.outcome(partial(history.prefix_state, read, caller)),
            [*request.prefixes, *request.against],
            request.revision,
            request.time,
        )
        for key, version in past.versions.items():
            origin = origins[key] = t.ValueOrigin(key, version.revision, version.time)
            origin.masked = not request.reveal and t.is_secret_value(
                access.store.policies, key, version.value
            )
            origin.user, origin.message = version.user, version.message
            origin.commit = version.commit
        selections = filter(None, (past.layers[:count], past.layers[count:]))
        views = [t.ConfigViewResponse(layers=layers) for layers in selections]
        return _Views(past.revision, views, past.warnings)

    async def _explain(
        self, view: t.ConfigViewResponse, format_name: str, caller: CallContext
    ) -> Explanation:
        """Explain a document even if readers get an error instead, which becomes a warning."""
        layers = view.layers
        settings, warnings = await self._documents.explain(layers, format_name, caller.address)
        for prefix in (each.prefix for each in layers if not each.items):
            if not any(prefix in each.optional for each in await self._readers.under(prefix)):
                warnings.append(f"{key_text(prefix)} has no keys")
        building = self._documents.start(view, format_name, caller.address, as_json=False)
        document: Document = await self._access.outcome(building.then)
        if document.problem is not None:
            source = " + ".join(key_text(each.prefix) for each in layers)
            reason = document.problem.message.removeprefix("kvstore: ")
            warnings.append(f"reading {source} fails: {reason}")
        return Explanation(settings, warnings)

    async def _has_rollout(self, prefixes: Sequence[bytes]) -> bool:
        rollouts = await self._access.rollouts(ROLLOUTS, list(prefixes))
        keys = (change.key for each in rollouts for change in each.rollout.changes)
        return any(key.startswith(tuple(prefixes)) for key in keys)

    def _origins(
        self, snapshot: Snapshot, budget: Budget, *, reveal: bool
    ) -> Sliced[dict[bytes, t.ValueOrigin]]:
        """Return who wrote each key and when, and whether to mask it."""
        origins = {}
        for count, record in enumerate(snapshot.stored_records(), 1):
            store, key, revision = self._access.store, record.key, record.mod_revision
            origin = origins[key] = t.ValueOrigin(key, revision, store.time_of(revision))
            origin.masked = not reveal and t.is_secret_value(store.policies, key, record.value)
            if (author := store.attribution_of(revision)) is not None:
                origin.user, origin.message = author.user, author.message
                origin.commit = author.commit
            if not count % _STEP and budget.spent():
                yield
        # A compaction in the meantime may have dropped authors.
        self._access.store.readable(snapshot.revision)
        return origins


def _completed(request: t.ConfigExplainRequest) -> t.ConfigExplainRequest:
    """Fill in the format and the prefixes' slashes. Raises ``KvError`` if either is invalid."""
    if request.format not in ("", *FORMATS):
        raise KvError(Code.INVALID_ARGUMENT, f"'format' must be one of {', '.join(FORMATS)}")
    checked(t.Reporter(request.prefixes))
    if request.against:
        checked(t.Reporter(request.against))
    return replace(
        request,
        prefixes=list(map(completed_prefix, request.prefixes)),
        against=list(map(completed_prefix, request.against)),
        format=request.format or "json",
    )
