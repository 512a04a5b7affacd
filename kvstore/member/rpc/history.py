"""The history RPCs: the past values of a key or prefix, and who changed what and when.

They cover the history that has not been compacted, and the versions that policies retain.
"""

from bisect import bisect_right
from functools import partial
from typing import Any, Final

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.type_markers import is_restored_as_hint
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.store.apply import StateMachine
from kvstore.store.auth.authorize import Identity, readable_below
from kvstore.store.mvcc.history import changes_at, version_at, versions_of, written_at
from kvstore.store.mvcc.keyrange import Area
from kvstore.store.mvcc.prefix_changes import PrefixChanges
from kvstore.store.mvcc.prefix_state import (
    check_coverage,
    is_unknown,
    keys_under,
    last_change_by,
    retaining_policies,
    value_at,
)
from kvstore.store.mvcc.retained import PastVersion
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.value_types import current_hint, had_markers, reverting_hint, type_and_hint
from kvstore.util.time_slicing import Budget, Sliced
lazy from kvstore.member.rpc.recent_changes import RecentChanges

VERSIONS_MAX: Final = 1000
"""Maximum versions per response, whatever the requested limit."""

REVERT_VERSIONS_MAX: Final = 4 * t.BATCH_CHANGES_MAX
"""Maximum versions of a revision to revert, including type markers and a rollout's candidates."""

REVISIONS_MAX: Final = 1000
"""Maximum revisions to look up in one request."""

KEYS_CHECKED_MAX: Final = 128
"""A caller sees a revision's attribution if it may read any of this many of the revision's keys."""

type _PrefixRead = t.PrefixHistoryRequest | t.PrefixStateRequest | t.RecentChangesRequest


class HistoryHandlers:
    """Handlers for the history RPCs, which are extensions to etcd's API."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def history(
        self, request: t.HistoryRequest, caller: CallContext, reply: Reply[t.HistoryResponse]
    ) -> None:
        """List the versions of a key."""
        if not request.key:
            reply(ErrorKind.EMPTY_KEY.error())
            return
        here = partial(self._history_here, request, caller, reply)
        self._backend.read_for(request, caller, reply, here)

    def _history_here(
        self, request: t.HistoryRequest, caller: CallContext, reply: Reply[t.HistoryResponse]
    ) -> None:
        try:
            self._backend.authorizer.authorize(request, caller)
        except KvError as error:
            reply(error)
            return
        store = self._backend.machine.store
        count = _page_size(request.limit)
        versions = versions_of(store, request.key, request.after + 1, count + 1)
        has_markers = had_markers(store, request.key)
        page: list[t.KeyVersion] = []
        size = 0
        for past in versions[:count]:
            version = _version(store, past, reveal=request.reveal)
            if past.record.version and has_markers:
                version.type, version.hint = type_and_hint(store, past.record)
            size += _size_of(version)
            if page and size > self._backend.config.max_request_bytes:
                break
            page.append(version)
        more, skipped = len(versions) > len(page), _skipped_after(store, request.after)
        reply(t.HistoryResponse(self._backend.header(), page, more, skipped))

    def revisions(
        self, request: t.RevisionsRequest, caller: CallContext, reply: Reply[t.RevisionsResponse]
    ) -> None:
        """Get the newest and oldest readable revisions, and look others up by time or number."""
        backend = self._backend
        if len(request.revisions) > REVISIONS_MAX:
            message = f"kvstore: a request can look up at most {REVISIONS_MAX} revisions"
            reply(KvError(Code.INVALID_ARGUMENT, message))
            return

        def here() -> None:
            try:
                identity = backend.authorizer.authorize(request, caller)
                lookup = _RevisionLookup(backend, identity)
                response = lookup.respond(request)
            except KvError as error:
                reply(backend.with_compaction_hint(error))
                return
            if request.revisions or request.changes:
                budget = backend.round_robin.new_budget()
                work = lookup.complete(request, response, budget)
                backend.run_sliced(work, budget, reply, identity)
            else:
                response.header = backend.header()
                reply(response)

        backend.read_for(request, caller, reply, here)

    def prefix_history(
        self,
        request: t.PrefixHistoryRequest,
        caller: CallContext,
        reply: Reply[t.PrefixHistoryResponse],
    ) -> None:
        """List the changes under a prefix."""
        self._read_prefix(request, caller, reply)

    def prefix_state(
        self,
        request: t.PrefixStateRequest,
        caller: CallContext,
        reply: Reply[t.PrefixStateResponse],
    ) -> None:
        """Read the keys that a prefix had at a revision or time."""
        self._read_prefix(request, caller, reply)

    def recent_changes(
        self,
        request: t.RecentChangesRequest,
        caller: CallContext,
        reply: Reply[t.RecentChangesResponse],
    ) -> None:
        """List the revisions since a time."""
        self._read_prefix(request, caller, reply)

    def _page(self, request: _PrefixRead, identity: Identity, budget: Budget) -> Sliced[t.Record]:
        machine, bytes_max = self._backend.machine, self._backend.config.max_request_bytes
        pin = machine.store.pin()
        try:
            if isinstance(request, t.RecentChangesRequest):
                return (
                    yield from RecentChanges(machine, identity, request).read(bytes_max, budget)
                )
            if isinstance(request, t.PrefixHistoryRequest):
                return (yield from _history_page(machine, request, bytes_max, budget))
            return (yield from _state_page(machine.store, request, bytes_max, budget))
        finally:
            machine.store.unpin(pin)

    def _read_prefix(self, request: _PrefixRead, caller: CallContext, reply: Reply[Any]) -> None:
        backend = self._backend

        def here() -> None:
            try:
                identity = backend.authorizer.authorize(request, caller)
            except KvError as error:
                reply(error)
                return
            budget = backend.round_robin.new_budget()
            backend.run_sliced(self._page(request, identity, budget), budget, reply, identity)

        backend.read_for(request, caller, reply, here)


def _history_page(
    machine: StateMachine, request: t.PrefixHistoryRequest, bytes_max: int, budget: Budget
) -> Sliced[t.PrefixHistoryResponse]:
    store, count = machine.store, _page_size(request.limit)
    response = t.PrefixHistoryResponse(skipped=_skipped_after(store, 0))
    start = min(request.revision, store.revision) if request.revision > 0 else store.revision
    changes = PrefixChanges(store, request.prefix, start, request.from_key, count + 1)
    describe, size = partial(_version, store, reveal=request.reveal), 0
    for written in (yield from changes.read(budget)):
        record = written.record
        if len(response.changes) == count or size > bytes_max:
            response.next_revision, response.next_key = record.mod_revision, record.key
            break
        previous = version_at(store, record.key, record.mod_revision - 1)
        old = describe(previous) if previous is not None and previous.record.version else None
        new = describe(written)
        response.changes.append(t.KeyChange(record.key, new, old))
        size += len(record.key) + _size_of(new) + (_size_of(old) if old else 0)
        if budget.spent():
            yield
    return response


def _state_page(
    store: Store, request: t.PrefixStateRequest, bytes_max: int, budget: Budget
) -> Sliced[t.PrefixStateResponse]:
    now = store.revision
    revision = yield from _requested_revision(store, request, budget)
    time = max((each.time for each in written_at(store, revision, 1)), default=0)
    response, size = t.PrefixStateResponse(None, revision, time), 0
    describe = partial(_version, store, reveal=request.reveal)
    is_kept = partial(_is_kept_secret, store, request)
    if not request.from_key:
        response.warnings = yield from check_coverage(
            store, request.prefix, revision, request.time, budget, is_kept
        )
    for keys in keys_under(store, request.prefix, request.from_key):
        for key in keys:
            if request.for_revert and is_unknown(store, key, revision) and is_kept(key):
                continue
            past = value_at(store, key, revision)
            newest = max(now, store.oldest_revision)
            current = value_at(store, key, newest) if request.changes else None
            hint = "" if past is None else store.hints.of(past.record)
            if past is not None and request.for_revert:
                if (reverting := reverting_hint(store, past.record, revision)) is not None:
                    hint = reverting
                elif store.get(key) is None:
                    continue
            is_retyped = current is not None and hint != store.hints.of(current.record)
            if (past and past.record.value) == (
                current and current.record.value
            ) and not is_retyped:
                continue
            if len(response.keys) == _page_size(request.limit) or size > bytes_max:
                response.next_key = key
                break
            old = None if past is None else describe(past, hint=hint)
            new = None if current is None else describe(current)
            response.keys.append(t.PastKey(key, old, new))
            size += len(key) + sum(_size_of(each) for each in (old, new) if each is not None)
        if response.next_key:
            break
        if budget.spent():
            yield
    if revision < store.oldest_revision:
        # History may have been dropped since the first page was checked.
        retaining_policies(store, request.prefix, is_kept)
    return response


def _is_kept_secret(store: Store, request: t.PrefixStateRequest, key: bytes) -> bool:
    """Check whether a revert keeps a key: a present secret with a policy on a longer prefix."""
    if not request.for_revert or (record := store.get(key)) is None:
        return False
    if is_placeholder(record.value, Hint.decode(current_hint(store, key)).kind):
        return False
    covering = store.policies.with_enclosing(key, b"")
    return any(each.secret and len(each.prefix) > len(request.prefix) for each in covering)


def _requested_revision(store: Store, request: t.PrefixStateRequest, budget: Budget) -> Sliced[int]:
    if request.time <= 0:
        if request.revision > store.revision:
            raise ErrorKind.FUTURE_REVISION.error()
        return request.revision if request.revision > 0 else store.revision
    if request.revision:
        raise KvError(Code.INVALID_ARGUMENT, "kvstore: give a revision or a time, not both")
    if store.oldest_revision == 1 or store.revision_at(request.time) is not None:
        return _revision_at(store, request.time)
    revision = yield from last_change_by(store, request.prefix, request.time, budget)
    is_undated = revision > 1 and not any(each.time for each in written_at(store, revision, 1))
    if is_undated and store.first_time_after(request.time) is None:
        raise _undated()
    return revision


def _skipped_after(store: Store, revision: int) -> list[str]:
    return [] if store.has_all_after(revision) else ["compacted"]


def _page_size(limit: int) -> int:
    return min(limit, VERSIONS_MAX) if limit > 0 else VERSIONS_MAX


class _RevisionLookup:
    """Describes revisions to one caller, who may be allowed to read only some keys."""

    def __init__(self, backend: Backend, identity: Identity) -> None:
        self._backend = backend
        self._store = backend.machine.store
        self._areas: list[Area] = readable_below(backend.machine.auth, identity, b"")

    def respond(self, request: t.RevisionsRequest) -> t.RevisionsResponse:
        """Build the response, except for its header, ``revisions`` and ``changes``."""
        store = self._store
        current, oldest = self._describe(store.revision), self._describe(store.oldest_revision)
        response = t.RevisionsResponse(None, current, oldest)
        if request.time > 0:
            revision = _revision_at(store, request.time)
        elif request.revision > 0:
            revision = request.revision if request.changes else store.readable(request.revision)
        else:
            return response
        response.asked = self._describe(revision)
        return response

    def complete(
        self, request: t.RevisionsRequest, response: t.RevisionsResponse, budget: Budget
    ) -> Sliced[t.RevisionsResponse]:
        """Add the requested changes and revisions to the response, and return it."""
        pin = self._store.pin()
        try:
            if request.changes and response.asked is not None:
                yield from self._add_changes(request, response, response.asked.revision, budget)
            for revision in request.revisions:
                response.revisions.append(self._describe(revision))
                if budget.spent():
                    yield
        except KvError as error:
            raise self._backend.with_compaction_hint(error) from None
        finally:
            self._store.unpin(pin)
        return response

    def _describe(self, revision: int) -> t.RevisionTime:
        versions = written_at(self._store, revision, 1)
        if not versions:
            return t.RevisionTime(revision)
        time, attribution = versions[0].time, versions[0].attribution
        if attribution is not None and not self._may_read(versions[0]):
            versions = written_at(self._store, revision, KEYS_CHECKED_MAX)
        if attribution is None or not any(map(self._may_read, versions)):
            return t.RevisionTime(revision, time)
        return t.RevisionTime(
            revision,
            time,
            attribution.author,
            attribution.message,
            attribution.commit,
            attribution.is_expiry,
        )

    def _add_changes(
        self,
        request: t.RevisionsRequest,
        response: t.RevisionsResponse,
        revision: int,
        budget: Budget,
    ) -> Sliced[None]:
        store, compacted = self._store, self._store.compacted_revision
        count = REVERT_VERSIONS_MAX if request.for_revert else VERSIONS_MAX
        changes, response.more = yield from changes_at(store, revision, count, budget)
        readable = {new.record.key: (new, old) for new, old in changes if self._may_read(new)}
        hidden = [new.record.key for new, _ in changes if new.record.key not in readable]
        # A rollout's commit also writes reserved keys, on which its author has no permission.
        if hidden and not (readable and all(key.startswith(t.SYSTEM_PREFIX) for key in hidden)):
            raise ErrorKind.PERMISSION_DENIED.error()
        describe, size = partial(_version, store, reveal=request.reveal), 0
        for key, (written, previous) in readable.items():
            hint = ""
            if request.for_revert and previous is not None:
                if is_restored_as_hint(key, previous.record.value, readable):
                    continue
                hint = reverting_hint(store, previous.record, revision - 1) or ""
            new, old = (
                describe(written),
                None if previous is None else describe(previous, hint=hint),
            )
            size += len(key) + _size_of(new) + (_size_of(old) if old else 0)
            if size > self._backend.config.response_bytes_max:
                response.more = True
                break
            response.changes.append(t.KeyChange(key, new, old))
            if budget.spent():
                yield
        if store.compacted_revision != compacted:
            # This raises if the versions, and so their hints, were dropped in the meantime.
            yield from changes_at(store, revision, count, budget)

    def _may_read(self, version: PastVersion) -> bool:
        key = version.record.key
        position = bisect_right(self._areas, key, key=lambda area: area[0])
        if not position:
            return False
        high = self._areas[position - 1][1]
        return high is None or key < high


def _revision_at(store: Store, time: int) -> int:
    revision = store.revision_at(time)
    if revision is not None:
        return revision
    if store.oldest_revision > 1:
        raise ErrorKind.COMPACTED.error()
    raise _undated()


def _undated() -> KvError:
    return KvError(
        Code.OUT_OF_RANGE,
        "kvstore: the revision at that time is unknown",
        hint="it predates timestamp support on all members; use a revision instead",
    )


def _version(store: Store, past: PastVersion, *, reveal: bool, hint: str = "") -> t.KeyVersion:
    record = past.record
    version = t.KeyVersion(
        record.mod_revision,
        past.time,
        record.value,
        deleted=not record.version,
        version=record.version,
        create_revision=record.create_revision,
        lease=record.lease,
    )
    if hint := hint or store.hints.of(record):
        version.hint, version.type = hint, Hint.decode(hint).kind
    if past.attribution is not None:
        version.user = past.attribution.author
        version.expired = past.attribution.is_expiry
        version.message = past.attribution.message
        version.commit = past.attribution.commit
    if (
        record.version
        and not reveal
        and t.is_secret_value(store.policies, record.key, record.value)
    ):
        version.value, version.masked = t.MASK, True
    return version


def _size_of(version: t.KeyVersion) -> int:
    return len(version.value) + len(version.message) + len(version.commit) + len(version.hint)
