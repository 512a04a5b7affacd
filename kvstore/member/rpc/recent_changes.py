"""The list of revisions since a time, limited to what the caller may read.

A page reveals no name, value or author of a key that the caller may not read. Only the volume of
other changes can show: it may end a page early, or add a reason why the page may be partial.
"""

from bisect import insort
from collections.abc import Iterable
from itertools import groupby
from operator import attrgetter, itemgetter
from typing import Final

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.member.rpc.records.rollouts import HISTORY, overlaps, rollout_in
from kvstore.member.rpc.rollouts.history import excerpts
from kvstore.member.rpc.visibility import Visibility
from kvstore.shared.runtime.json_log import timestamp
from kvstore.store.apply import StateMachine
from kvstore.store.auth.authorize import Identity, read_coverage
from kvstore.store.mvcc.recent_versions import RecentVersions, Step
from kvstore.types.health_rule import SHORT_HOSTS
from kvstore.types.prefixes import GATEWAYS
from kvstore.util.time_slicing import Budget, Sliced

PAGE_REVISIONS_MAX: Final = 1000
PAGE_KEYS_MAX: Final = 1000
"""A page ends once it has this many keys, so that it is quick to encode."""
SCANNED_REVISIONS_MAX: Final = 100_000
"""A page ends after reading this many revisions, listed or not, so that no request times out."""
REVISION_KEYS_MAX: Final = 100
EXCERPT_BYTES_MAX: Final = 256

_STEP: Final = 32
"""Skipped versions between budget checks."""
_WARNINGS: Final = {
    "forbidden": "only the keys that you may read are listed",
    "compacted": "changes before {oldest} are compacted, and listed only if they are still "
    f"current or a policy keeps them; {t.KEEP_HISTORY_ADVICE}",
    "leased": "changes of leased keys, such as registrations and locks, are not listed",
    "reserved": "changes of the cluster's own keys under __kvstore/ are not listed",
    "limit": "some revisions have more keys than are listed; the history of their prefix has all",
}


class RecentChanges:
    """One page for an authorized caller, who must hold a pin until it has been read."""

    def __init__(
        self, machine: StateMachine, identity: Identity, request: t.RecentChangesRequest
    ) -> None:
        store = machine.store
        start = request.revision if 0 < request.revision < store.revision else store.revision
        self._machine = machine
        self._request = request
        self._readable = read_coverage(machine.auth, identity)
        self._visibility = Visibility(machine.auth, identity)
        self._lists_all = request.all_keys or request.prefix.startswith(t.SYSTEM_PREFIX)
        self._versions = RecentVersions(
            store, request.since, start, request.prefix, all_keys=self._lists_all
        )
        self._oldest = f"revision {store.oldest_revision}"
        if time := store.time_of(store.oldest_revision):
            self._oldest += f" ({timestamp(time)})"
        self._skipped: set[str] = set()
        self._steps = 0

    def read(self, bytes_max: int, budget: Budget) -> Sliced[t.RecentChangesResponse]:
        """Return the page."""
        page, limit = t.RecentChangesResponse(), self._request.limit
        count = limit if 0 < limit < PAGE_REVISIONS_MAX else PAGE_REVISIONS_MAX
        key_count = size = 0
        for scanned, (revision, steps) in enumerate(groupby(self._versions, itemgetter(0))):
            if scanned == SCANNED_REVISIONS_MAX:
                page.next_revision = revision
                break
            summary = yield from self._summarize(steps, budget)
            if summary is None:
                continue
            if len(page.revisions) == count or key_count >= PAGE_KEYS_MAX or size > bytes_max:
                page.next_revision = revision
                break
            page.revisions.append(summary)
            key_count += len(summary.keys)
            size += _size_of(summary)
        self._explain(page)
        return page

    def _explain(self, page: t.RecentChangesResponse) -> None:
        """Add the reasons why a page is partial."""
        if self._visibility.may_read([self._request.prefix]):
            self._skipped |= self._versions.unread
        else:
            self._skipped.add("forbidden")
        if not self._versions.is_complete:
            self._skipped.add("compacted")
        if any(each.omitted_keys for each in page.revisions):
            self._skipped.add("limit")
        page.skipped = [reason for reason in _WARNINGS if reason in self._skipped]
        page.warnings = [_WARNINGS[reason].format(oldest=self._oldest) for reason in page.skipped]

    def _summarize(self, steps: Iterable[Step], budget: Budget) -> Sliced[t.RevisionSummary | None]:
        """Describe one revision, or return None if it has nothing to list."""
        summary: t.RevisionSummary | None = None
        listed: list[t.KeyValue] = []
        for _, record in steps:
            if record is not None and self._is_listed(record):
                summary = summary or self._heading(record)
                insort(listed, record, key=attrgetter("key"))
                if len(listed) > REVISION_KEYS_MAX:
                    listed.pop()
                    summary.omitted_keys += 1
            if record is not None and record.key.startswith(HISTORY):
                if (rollout := self._ended_rollout(record)) is not None:
                    summary = summary or self._heading(record)
                    self._add_rollout(summary, rollout)
                self._steps = _STEP
            self._steps += 1
            if record is None or self._steps >= _STEP:
                self._steps = 0
                if budget.spent():
                    yield
        if summary is None:
            return None
        for record in listed:
            summary.keys.append(self._written_key(record))
            if budget.spent():
                yield
        summary.keys.sort(key=attrgetter("key"))
        summary.omitted_keys += len(summary.keys[REVISION_KEYS_MAX:])
        del summary.keys[REVISION_KEYS_MAX:]
        return summary

    def _is_listed(self, record: t.KeyValue) -> bool:
        """Return whether to list a version, and note why a readable one is skipped."""
        key = record.key
        if not key.startswith(self._request.prefix) or not self._readable.covers_key(key):
            return False
        if not self._lists_all:
            if key == SHORT_HOSTS and not self._request.prefix.startswith(GATEWAYS):
                # It has no lease, but is status like the gateways' other keys.
                return False
            if key.startswith(t.SYSTEM_PREFIX):
                self._skipped.add("reserved")
                return False
            if self._is_leased(record):
                self._skipped.add("leased")
                return False
        return not self._versions.is_overwritten(record)

    def _is_leased(self, record: t.KeyValue) -> bool:
        """Return whether a change neither writes nor replaces a value without a lease."""
        if record.version and not record.lease:
            return False
        previous = self._versions.replaced(record)
        if previous is not None:
            return bool(previous.lease)
        return bool(record.lease) or self._heading(record).expired

    def _heading(self, record: t.KeyValue) -> t.RevisionSummary:
        """Describe a version's revision, without its keys."""
        past = self._versions.details(record)
        summary = t.RevisionSummary(record.mod_revision, past.time)
        if past.attribution is not None:
            summary.user, summary.expired = past.attribution.author, past.attribution.is_expiry
            summary.message, summary.commit = past.attribution.message, past.attribution.commit
        return summary

    def _written_key(self, record: t.KeyValue) -> t.ChangedKey:
        action = _action(existed=record.version != 1, deleted=not record.version)
        changed = t.ChangedKey(record.key, action, record.value)
        if (previous := self._versions.replaced(record)) is not None:
            changed.old_value, changed.has_old_value = previous.value, True
            hints = self._machine.store.hints
            old, new = (Hint.decode(hints.of(it)).kind or "string" for it in (previous, record))
            if record.version and old != new:
                changed.old_type, changed.type = old, new
        return self._for_display(changed)

    def _for_display(self, changed: t.ChangedKey) -> t.ChangedKey:
        """Mask or shorten the values of a change, and return it."""
        is_long = max(len(changed.old_value), len(changed.value)) > EXCERPT_BYTES_MAX
        if not self._request.reveal and t.is_secret_value(
            self._machine.policies, changed.key, changed.old_value, changed.value
        ):
            changed.masked, changed.truncated = True, False
            changed.value = b"" if changed.action == "deleted" else t.MASK
            changed.old_value = t.MASK if changed.has_old_value else b""
        elif is_long:
            values = excerpts(changed.old_value, changed.value, EXCERPT_BYTES_MAX)
            changed.old_value, changed.value = values
            changed.truncated = True
        return changed

    def _ended_rollout(self, record: t.KeyValue) -> t.Rollout | None:
        """Return the requested, readable part of the rollout in a new history entry, if any."""
        stored, previous = rollout_in(record, HISTORY), self._versions.replaced(record)
        # An immediate abort of a rollout that has already ended writes its entry again.
        if stored is None or (previous is not None and previous.value == record.value):
            return None
        rollout, prefix = self._visibility.rollout(stored.rollout), self._request.prefix
        rollout.changes = [each for each in rollout.changes if each.key.startswith(prefix)]
        if not (overlaps(rollout.prefix, [prefix]) and self._visibility.may_read([rollout.prefix])):
            rollout.omitted_changes = 0
        return rollout if rollout.changes or rollout.omitted_changes else None

    def _add_rollout(self, summary: t.RevisionSummary, rollout: t.Rollout) -> None:
        summary.rollout = t.RolloutEnding(
            rollout.id, rollout.state_name, rollout.reason, rollout.ended_by
        )
        if not rollout.is_withdrawn:
            return
        summary.user = rollout.user
        summary.message, summary.commit = rollout.message, rollout.commit
        summary.omitted_keys += rollout.omitted_changes
        summary.keys += [self._for_display(_tried_key(each)) for each in rollout.changes]


def _tried_key(change: t.RolloutChange) -> t.ChangedKey:
    existed = bool(change.base_revision)
    return t.ChangedKey(
        change.key,
        _action(existed=existed, deleted=change.deleted),
        change.value,
        change.old_value,
        has_old_value=existed,
        truncated=change.truncated,
        masked=change.masked,
    )


def _action(*, existed: bool, deleted: bool) -> str:
    if deleted:
        return "deleted"
    return "changed" if existed else "added"


def _size_of(summary: t.RevisionSummary) -> int:
    keys = sum(len(each.key) + len(each.value) + len(each.old_value) for each in summary.keys)
    reason = "" if summary.rollout is None else summary.rollout.reason
    return keys + len(summary.message) + len(summary.commit) + len(reason)
