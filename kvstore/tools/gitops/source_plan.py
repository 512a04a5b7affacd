"""The engine's dry run of a folder or file, which leaves alone what only the files' side knows.

The engine sees neither Git nor an export's baseline. Their rules are applied to the changes of a
dry run. If they spare a key or name a removed one, which is rare, the dry run is repeated.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.client import RejectedError, Retry, run_change
from kvstore.changes.folders.file_warnings import missed_file_warning, whole_file_command
from kvstore.changes.plan import Plan
from kvstore.changes.sources.keys import keys_source
from kvstore.client import Store
from kvstore.documents.planning.baseline import Baseline, is_origin
from kvstore.documents.planning.safeguards import ignored_files
from kvstore.documents.planning.source import SourceKeys
from kvstore.errors import KvError, KvstoreError
from kvstore.tools.gitops.baseline import read_header, write_baseline
from kvstore.tools.gitops.drift import Drift, find_drift
from kvstore.tools.gitops.git import GitError
from kvstore.tools.gitops.past import read_listing
from kvstore.tools.gitops.removed_layers import removed_from_layers
from kvstore.tools.gitops.removed_secrets import removed_secrets
from kvstore.types.prefixes import check_all_keys

SUBJECT_LENGTH_MAX: Final = 200
"""Longer commit subjects are truncated, to stay within the server's limit for a message."""


class StaleSourceError(KvstoreError):
    """A plan would undo versions that its source has not seen."""


class SourcePlan(NamedTuple):
    """A dry run, with the changes by others that it keeps or would undo.

    Attributes:
        source: Has a baseline or a stamp only if that is of the plan's prefix and cluster.
        rejection: Why the engine would not make the changes.
        baseline: The baseline of the files, whichever prefix and cluster they were exported from.
    """

    request: t.ChangeRequest
    preview: t.ChangeResponse
    rejection: RejectedError | None
    plan: Plan
    source: SourceKeys
    location: Path
    drift: Drift
    baseline: Baseline | None

    def staleness(self) -> str:
        """Describe the versions that the source has not seen, or why they are unknown."""
        return self.drift.problem(self.source, str(self.location))

    def check(self) -> None:
        """Raise a ``StaleSourceError`` or a ``RejectedError`` if the plan must not be made."""
        if problem := self.staleness():
            # Its advice may be to force the plan, which would skip this rejection too.
            if self.rejection is not None:
                problem += f". Before you force it, see its other problem: {self.rejection}"
            raise StaleSourceError(f"nothing was written: {problem}")
        if self.rejection is not None:
            raise self.rejection

    def commit_request(self) -> t.ChangeRequest:
        """Return the request that checks and makes these changes, unless their keys changed."""
        return replace(self.request, dry_run=False, planned=self.preview.planned())

    def record(self, store: Store, warn: Callable[[str], None], *, is_applied: bool) -> None:
        """Update an export's baseline, so that these changes do not count as someone else's."""
        if self.source.baseline is not None:
            after = self.source.baseline.after(self.plan.changes, is_applied=is_applied)
        elif (with_edits := self._baseline_of_other_prefix(store)) is not None:
            after = with_edits
        else:
            return
        try:
            write_baseline(self.location, after)
        except OSError as error:
            warn(f"the next change from {self.location} may need --force: {error}")

    def _baseline_of_other_prefix(self, store: Store) -> Baseline | None:
        """Add this plan's edits to the baseline of another prefix in the same cluster, if any."""
        baseline = self.baseline
        if baseline is None:
            return None
        edits = baseline.edits_in(self.plan.changes, self.plan.prefix)
        if not edits:
            return None
        # The user may have no access to that prefix. Without a record, the check is only stricter.
        with suppress(KvError):
            if read_header(store, baseline.prefix).cluster_id == baseline.cluster_id:
                return baseline.after_sending_elsewhere(edits, read_listing(store, baseline.prefix))
        return None


def default_message(source: SourceKeys) -> str:
    """Return the subject of the source's Git commit."""
    return source.subject()[:SUBJECT_LENGTH_MAX]


def plan_source(
    store: Store,
    source: SourceKeys,
    location: Path,
    settings: t.ChangeRequest,
    retry: Retry | None = None,
) -> SourcePlan:
    """Preview the changes that make the store match a source.

    Args:
        store: The store, which is only read.
        source: The desired keys.
        location: Their folder or file.
        settings: The options of the request, and of its ``keys`` if it has that field.
        retry: Calls a function until a member responds.

    Raises:
        ConfigError: The source cannot be stored.
        KvError: The prefix cannot be read, or is empty without ``--all``.
    """
    try:
        return _plan(store, source, location, settings, retry)
    except GitError as error:
        if source.history is None:
            raise
        unreadable = source._replace(history=None, history_error=str(error))
    return _plan(store, unreadable, location, settings, retry)


def _plan(
    store: Store, source: SourceKeys, location: Path, settings: t.ChangeRequest, retry: Retry | None
) -> SourcePlan:
    request = _request(source, settings)
    preview, rejection = _dry_run(store, request, retry)
    missing = [each.key for each in preview.changes if each.change == "deleted"]
    spared = with_ignored(source, [*missing, *preview.kept, *preview.kept_secrets])
    own = _without_foreign_origin(store, source, preview)
    removed = removed_secrets(store, own, preview.kept_secrets) if settings.prune else []
    if removed := removed + removed_from_layers(own, preview):
        spared = spared._replace(removed=removed)
    if spared is not source:
        request = _request(spared, settings)
        preview, rejection = _dry_run(store, request, retry)
    drift = Drift()
    # Filling an empty prefix is a restore.
    if not preview.is_filling:
        drift = find_drift(store, Plan.of_response(preview), own, force=settings.force)
    if drift.fixes:
        names = [key.removeprefix(source.prefix) for key in drift.fixes]
        request = _request(spared._replace(untouched=names), settings)
        preview, rejection = _dry_run(store, request, retry)
    plan = _with_file_advice(Plan.of_response(preview), source, is_rollout=settings.for_rollout)
    plan = plan._replace(notices=[*plan.notices, *drift.notices])
    return SourcePlan(request, preview, rejection, plan, own, location, drift, source.baseline)


def with_ignored(source: SourceKeys, stored: Iterable[bytes]) -> SourceKeys:
    """Return a source that skips the stored keys whose files Git would ignore."""
    names = {key.removeprefix(source.prefix) for key in stored} - source.values.keys()
    files = ignored_files(names, source.ignored)
    return source._replace(skipped=[*source.skipped, *files]) if files else source


def _request(source: SourceKeys, settings: t.ChangeRequest) -> t.ChangeRequest:
    given = settings.keys or t.KeysSource()
    all_keys = settings.all_keys or source.names_all_keys
    if settings.all_keys or (
        settings.prune and not (given.compare_only or source.is_prefix_inferred)
    ):
        check_all_keys(source.prefix, all_keys=all_keys, spelling="--all")
    types = given.types or ("always" if settings.force else "")
    keys = replace(
        keys_source(source), types=types, may_empty=given.may_empty, compare_only=given.compare_only
    )
    return replace(settings, prefix=source.prefix, keys=keys, all_keys=all_keys, dry_run=True)


def _dry_run(
    store: Store, request: t.ChangeRequest, retry: Retry | None
) -> tuple[t.ChangeResponse, RejectedError | None]:
    try:
        return run_change(store.transport, request, retry=retry), None
    except RejectedError as error:
        # Without a plan, there is nothing to show or to spare.
        if not error.response.base_revision:
            raise
        return error.response, error


def _without_foreign_origin(
    store: Store, source: SourceKeys, preview: t.ChangeResponse
) -> SourceKeys:
    """Drop the baseline or stamp of files that were exported from another prefix or cluster."""
    origin = source.baseline or source.stamp
    if origin is None or not (preview.changes or preview.kept_secrets):
        return source
    # The engine has no header if it runs in this process.
    header = preview.header or read_header(store, source.prefix)
    if not is_origin(origin, source.prefix, header.cluster_id):
        return source._replace(baseline=None, stamp=None)
    return source


def _with_file_advice(plan: Plan, source: SourceKeys, *, is_rollout: bool) -> Plan:
    """Give the command that stores a file whole, if the plan splits it by mistake."""
    missed = next((each for each in plan.notices if each.kind == t.NoticeKind.MISSED_FILE), None)
    if missed is None:
        return plan
    stored = [each.key for each in (*plan.kept_keys, *plan.changes) if each.value is None]
    command = whole_file_command(source, missed.key, stored, is_rollout=is_rollout)
    advised = replace(missed, text=missed_file_warning(missed.key, f"run: {command}"))
    notices = [advised if each is missed else each for each in plan.notices]
    # The other keys are the program's files, so pruning them must not be suggested.
    return plan._replace(notices=notices, kept_keys=())
