"""Messages for the call that plans, checks and commits a change (``kvstore/changes/engine.py``)."""

from kvstore.types.base import Int64, Record, ResponseHeader, masked
from kvstore.types.batch import BatchRequest, KeyHint
from kvstore.types.browsing import KeyVersion
from kvstore.types.kv import TxnResponse
from kvstore.types.notices import Notice
from kvstore.types.policy import Policy, Violation
from kvstore.types.prefix_history import PastKey
from kvstore.types.reports import InstanceReport
from kvstore.types.rollout import Rollout


class DocumentSource(Record):
    """A configuration file or a patch. The fields are those of ``ConfigApplyRequest``."""

    document: bytes = b""
    format: str = ""
    profile: str = ""
    patch: bool = False
    stored: bool = False
    keep: bool = False
    whole: bool = False

    def __repr__(self) -> str:
        return masked(self, "document")


class SourceKey(Record):
    """One key of a ``KeysSource``.

    Attributes:
        name: The key, without the prefix.
        hint: Its type and position, if the source has them.
        is_quoted: Whether the value is in quotes, and so meant as a string.
        content: The bytes of its file, if normalization has made the value differ from them.
        mode: The permissions of its file, or 0 if they are unknown.
    """

    name: bytes = b""
    value: bytes = b""
    hint: str = ""
    is_quoted: bool = False
    content: bytes = b""
    mode: Int64 = 0

    def __repr__(self) -> str:
        return masked(self, "value", "content")


class SkippedPath(Record):
    """A file or folder that a source did not read, and whose keys are therefore not pruned."""

    path: bytes = b""
    reason: str = ""
    may_be_folder: bool = False


class KeysSource(Record):
    """The keys that a prefix should have, as read from a folder, a file or a commit.

    Attributes:
        untouched: The names that are neither written nor deleted, whatever the source has.
        removed: The names that were removed from the source. A prune deletes even such a secret,
            and may empty the layer of such a name.
        warnings: The problems that did not prevent reading the source.
        is_prefix_inferred: Whether the prefix is only what the keys have in common.
        has_masks: Whether the source has the mask in place of secret values.
        has_types: Whether it decides the types of its keys, even of those without a hint.
        split_file: The path of the single configuration file that the keys come from, if any.
        types: By default, unchanged keys get the types that they lack. ``always`` also records
            their positions, and ``none`` removes the types.
        may_empty: Allow a prune to delete every key.
        compare_only: Plan as if the caller could write every key, and do not check for a message
            or for rollouts, which depend on how and when the change is made.
    """

    keys: list[SourceKey] = []
    skipped: list[SkippedPath] = []
    untouched: list[bytes] = []
    warnings: list[str] = []
    is_prefix_inferred: bool = False
    has_masks: bool = False
    has_types: bool = False
    split_file: bytes = b""
    types: str = ""
    may_empty: bool = False
    compare_only: bool = False
    removed: list[bytes] = []


class RevertSource(Record):
    """An earlier state. Exactly one field is set, apart from ``backup_policies``.

    Attributes:
        undo: Undo all changes of this revision, whatever their prefix.
        revision: Return the prefix to this revision.
        time: Return the prefix to this time, in Unix milliseconds.
        backup: Return the prefix to these keys of a backup.
        backup_policies: The backup's policies. Its secrets stay masked.
        last: Undo the last revision that changed the prefix.
    """

    undo: Int64 = 0
    revision: Int64 = 0
    time: Int64 = 0
    backup: list[PastKey] = []
    backup_policies: list[Policy] = []
    last: bool = False


class CopySource(Record):
    """A copy or a rename of the request's ``prefix``.

    Attributes:
        is_folder: The source and the target are folders, instead of single keys.
        move: Delete the sources, and give their leases to the targets.
        overwrite: Replace the targets that exist.
    """

    target: bytes = b""
    is_folder: bool = False
    move: bool = False
    overwrite: bool = False


class PromoteSource(Record):
    """Another environment's configuration, which the request's ``prefix`` should match.

    Attributes:
        source: Its folder, or its service's name if the request's ``prefix`` is one too.
        revision: Promote it as it was at this revision, such as a dry run's ``base_revision``.
        allow_missing: The names of its secrets and own values that the target does not need.
    """

    source: bytes = b""
    revision: Int64 = 0
    allow_missing: list[bytes] = []


class KeyRevision(Record):
    """A key's mod revision, which is 0 if it does not exist."""

    key: bytes = b""
    revision: Int64 = 0


class ChangeRequest(Record):
    """Plan, check and commit one change. Exactly one of the six sources is set.

    Attributes:
        prefix: The prefix to change, the source of a copy, or the prefix from which the keys that
            a batch deletes were selected.
        batch: Writes that name their keys. They are checked, and then made as they are.
        all_keys: The empty prefix means all keys. Otherwise, a prune, revert or copy rejects it.
        prune: Delete the keys that ``keys`` lacks, or more than half of them for ``document``.
        force: Make a change that breaks a reader, that readers would see in parts, or a put that
            does not fit its key's type.
        unmask: Allow a secret to get a key that no policy masks. A revert always may.
        if_match: Change the prefix only if it has one of these entity tags; ``*`` is any.
        if_none_match: Change it only if it has none of these.
        planned: If set, change only these keys of a dry run, and only if they are unchanged.
        rollout: Start a rollout with these settings, instead of writing directly.
        for_rollout: In a dry run, the caller will start a rollout of the changes itself.
        undecided: In a dry run, a missing message or rollout is only a notice.
        no_rollouts: Any rollout under the prefix is an obstacle, even one of other keys.
        reveal: Do not mask secret values in the response.
        returns_rejection: If a check rejects the plan, return both instead of an error.
        merge_base: The revision at which a document's text was read. Unless ``if_match`` holds,
            merge the edit by key with the changes since. A conflict needs ``planned``.
        for_console: A rejection has only its cause, and a dry run checks a batch's permissions.
        drops_overrides: For a ``whole`` document with ``keep``, delete the keys that override the
            values that it changes, unless they are secret.
    """

    prefix: bytes = b""
    document: DocumentSource | None = None
    keys: KeysSource | None = None
    batch: BatchRequest | None = None
    revert: RevertSource | None = None
    copy: CopySource | None = None
    all_keys: bool = False
    prune: bool = False
    dry_run: bool = False
    force: bool = False
    if_match: list[str] = []
    if_none_match: list[str] = []
    planned: list[KeyRevision] = []
    rollout: Rollout | None = None
    for_rollout: bool = False
    undecided: bool = False
    no_rollouts: bool = False
    reveal: bool = False
    returns_rejection: bool = False
    merge_base: Int64 = 0
    unmask: bool = False
    for_console: bool = False
    promote: PromoteSource | None = None
    drops_overrides: bool = False

    @property
    def is_read_only(self) -> bool:
        """Whether the call changes nothing."""
        return self.dry_run


class PlannedKey(Record):
    """The change to one key.

    Attributes:
        change: ``added``, ``changed``, ``deleted``, ``retyped`` or ``moved``.
        before: The version that it replaces, with its author, message and commit.
        hint: The new hint, if ``sets_hint``. Otherwise, the key keeps its hint.
        masked: Whether the values are secret and were replaced by the mask.
        source: The key that it is copied or renamed from.
        lease: The lease that it gets from its source, or gets back in an undo.
    """

    change: str = ""
    key: bytes = b""
    before: KeyVersion | None = None
    value: bytes = b""
    hint: str = ""
    sets_hint: bool = False
    masked: bool = False
    source: bytes = b""
    lease: Int64 = 0

    def __repr__(self) -> str:
        return masked(self, "before", "value")


class Rejection(Record):
    """The error with which a change is rejected.

    Attributes:
        violations: The rules of schemas that it violates.
        is_invalid_source: Whether the source itself cannot be stored.
        is_forceable: Whether ``force`` overrides it.
        needs_unmask: Whether the change needs ``unmask``, which may not be enough.
        kind: A stable name to decide by, such as ``breaks_reader``. Empty from a member of 0.14.0.
    """

    code: Int64 = 0
    message: str = ""
    hint: str = ""
    violations: list[Violation] = []
    is_invalid_source: bool = False
    is_forceable: bool = False
    needs_unmask: bool = False
    kind: str = ""


class ChangeResponse(Record):
    """The changes that were made, or that a dry run or a rollout would make.

    Attributes:
        prefix: The prefix that was changed, with the slash of a folder.
        revision: The revision of the write, or else ``base_revision``.
        base_revision: The revision that the source was compared with.
        restored_revision: The revision that a prefix was returned to.
        etag: The entity tag of a document or a set of keys at ``revision``, without quotes.
        changes: Empty for a ``batch``.
        kept: The stored keys that the source lacks, and that a prune would delete.
        kept_secrets: The secrets that stay as they are, because the change does not name them.
        unmasked_keys: The keys that would unmask a secret. A plan shows them as secrets.
        is_emptying: Whether all keys are deleted, and nothing is written.
        is_filling: Whether none of the source's keys existed.
        policies: The policies of the keys.
        rollouts: The rollouts in progress that change a key under the prefix.
        rejecting: The instances that reject the stored values.
        rollout: The ID of the rollout that was started, if any.
        transactions: How many the changes need. A member never uses more than one.
        skipped: The keys that a restore of all keys left alone, because they had just changed.
        result: The response to a ``batch``.
        hints: The types that are recorded for a ``batch``, in addition to its own hints.
        rejection: With ``returns_rejection``, why nothing was written.
        undone_revision: The last revision that changed the prefix, if the request undoes that.
    """

    header: ResponseHeader | None = None
    prefix: bytes = b""
    revision: Int64 = 0
    base_revision: Int64 = 0
    restored_revision: Int64 = 0
    etag: str = ""
    changes: list[PlannedKey] = []
    notices: list[Notice] = []
    kept: list[bytes] = []
    is_emptying: bool = False
    is_filling: bool = False
    policies: list[Policy] = []
    rollouts: list[Rollout] = []
    rejecting: list[InstanceReport] = []
    rollout: str = ""
    transactions: Int64 = 0
    skipped: list[bytes] = []
    result: TxnResponse | None = None
    rejection: Rejection | None = None
    hints: list[KeyHint] = []
    kept_secrets: list[bytes] = []
    unmasked_keys: list[bytes] = []
    undone_revision: Int64 = 0

    @property
    def warnings(self) -> list[str]:
        """The text of the notices that are warnings."""
        return [notice.text for notice in self.notices if notice.is_warning]

    def planned(self) -> list[KeyRevision]:
        """Return the condition with which to commit this dry run."""
        return [
            KeyRevision(each.key, each.before.revision if each.before else 0)
            for each in self.changes
        ]
