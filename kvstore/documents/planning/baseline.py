"""The evidence of which versions a source has seen: an export's baseline or stamp, or Git.

The rule for stamps is here, and ``apply``, uploads and the console all use it. A stamp counts only
for the prefix and the cluster of its export (``is_origin``). A plan is stale if one of its changes
can undo a version (``can_undo``) that the export has not seen (``Stamp.has_seen``). A compaction
removes deletions, so a stamp also lists the keys that its export had (``Stamp.had_key``).
"""

import base64
import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

import msgspec

from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.listing import Listing
from kvstore.errors import ConfigError
from kvstore.types import KeyVersion
from kvstore.util.text_encoding import decode_text

STAMP_ID: Final = "export-"
"""Begins the ID of a stamp, which distinguishes it from a commit hash."""
_STAMP: Final = re.compile(
    rf'^# stamp ({STAMP_ID}\w{{1,32}}): (".*") at revision (\d{{1,19}}) of cluster ([0-9a-f]+)\s*$',
    re.MULTILINE,
)
_STAMP_KEYS: Final = re.compile(r"^# stamp keys ([0-9A-Za-z+/]+)\s*$", re.MULTILINE)
_STAMP_FIELD: Final = re.compile(r'"stamp"\s*:\s*("# stamp (?:[^"\\]++|\\.)*+")')
_KEY_HASH_CHARACTERS: Final = 8


class Baseline(msgspec.Struct):
    """The state of the store that exported files are based on.

    Attributes:
        cluster_id: The cluster that they were exported from.
        prefix: The exported prefix.
        revisions: The mod revision of each key when it was exported, or last overwritten.
        sent: A digest of the last value that was sent for each key. A rollout may commit it after
            its command has ended, so its revision is unknown. An edit that was sent to another
            prefix counts too, because a promotion may bring it here.
        unedited: A digest of each key's value in the files when it was last exported or applied.
            Baselines from before 0.14.0 have none.
    """

    cluster_id: int
    prefix: bytes
    revisions: dict[bytes, int]
    sent: dict[bytes, str] = {}
    unedited: dict[bytes, str] | None = None

    def has_seen(self, change: PlannedChange) -> bool:
        """Check whether the version that a change replaces was exported, or came from the files."""
        before = change.before
        if self.revisions.get(change.key, 0) == (before.revision if before else 0):
            return True
        return self.sent.get(change.key) == digest(before.value if before else None)

    def had_file(self, key: bytes) -> bool:
        """Check whether the files had a key when they were last exported or applied."""
        if self.unedited is not None:
            return bool(self.unedited.get(key))
        return key in self.revisions and self.sent.get(key) != digest(None)

    def after(self, changes: Iterable[PlannedChange], *, is_applied: bool) -> Baseline:
        """Return the baseline once some changes have been applied, or only sent."""
        revisions, sent = dict(self.revisions), {}
        for change in changes:
            revisions[change.key] = change.before.revision if change.before else 0
            sent[change.key] = digest(change.value)
        unedited = self.unedited
        if is_applied and unedited is not None:
            unedited = unedited | sent
        return Baseline(self.cluster_id, self.prefix, revisions, self.sent | sent, unedited)

    def edits_in(self, changes: Iterable[PlannedChange], prefix: bytes) -> dict[bytes, str]:
        """Return the digests of the edited values among another prefix's changes, by own key."""
        if self.unedited is None:
            return {}
        sent = {self.prefix + it.key.removeprefix(prefix): digest(it.value) for it in changes}
        return {key: each for key, each in sent.items() if each != self.unedited.get(key, "")}

    def after_sending_elsewhere(self, edits: Mapping[bytes, str], stored: Listing) -> Baseline:
        """Return the baseline once some edits have been sent to another prefix.

        Their digests replace earlier ones, so a stored version that matches an earlier digest is
        recorded by its revision instead.
        """
        revisions = dict(self.revisions)
        for key in edits:
            item = stored.items.get(key)
            if self.sent.get(key) == digest(item.value if item else None):
                revisions[key] = item.revision if item else 0
        return Baseline(
            self.cluster_id, self.prefix, revisions, {**self.sent, **edits}, self.unedited
        )


def digest(value: bytes | None) -> str:
    """Return the digest of a value, or an empty string for a missing key."""
    return "" if value is None else hashlib.sha256(value).hexdigest()


class Stamp(NamedTuple):
    """The origin of an export that has no baseline, which it carries as a comment.

    JSON has no comments, so there the same text is the value of the field ``stamp``.

    Attributes:
        id: Unique to the export. The versions that are applied from it record this as their commit.
        key_hashes: A short hash of each exported key.
    """

    id: str
    prefix: bytes
    revision: int
    cluster_id: int
    key_hashes: frozenset[str] = frozenset()

    @classmethod
    def new(
        cls, token: str, prefix: bytes, revision: int, cluster_id: int, names: Iterable[bytes]
    ) -> Stamp:
        """Return the stamp of a new export, given a random token. Names are without the prefix."""
        hashes = frozenset(key_hash(prefix + name) for name in names)
        return cls(STAMP_ID + token, prefix, revision, cluster_id, hashes)

    @classmethod
    def find(cls, content: bytes | str) -> Stamp | None:
        """Return the stamp in a file, if the file is text and has one."""
        with suppress(ConfigError, ValueError):
            text = content if isinstance(content, str) else decode_text(content, "the file")
            if text.lstrip().startswith("{") and (field := _STAMP_FIELD.search(text)):
                text = json.loads(field[1])
            if match := _STAMP.search(text):
                prefix = json.loads(match[2]).encode(errors="surrogateescape")
                listed = _STAMP_KEYS.search(text)
                hashes = frozenset(
                    re.findall("." * _KEY_HASH_CHARACTERS, listed[1] if listed else "")
                )
                return cls(match[1], prefix, int(match[3]), int(match[4], 16), hashes)
        return None

    def has_seen(self, version: KeyVersion) -> bool:
        """Check whether a version was exported, or came from the stamped file."""
        return version.revision <= self.revision or version.commit == self.id

    def had_key(self, key: bytes) -> bool:
        """Check whether a key was exported. If it is missing now, it has been deleted since."""
        return key_hash(key) in self.key_hashes

    def comment(self) -> bytes:
        """Return the lines that end the export."""
        prefix = json.dumps(self.prefix.decode(errors="surrogateescape"))
        origin = f"{prefix} at revision {self.revision} of cluster {self.cluster_id:x}"
        keys = f"# stamp keys {''.join(sorted(self.key_hashes))}\n" if self.key_hashes else ""
        return f"{keys}# stamp {self.id}: {origin}\n".encode()


def key_hash(key: bytes) -> str:
    """Return the characters that stand for a key in a stamp."""
    return base64.b64encode(hashlib.sha256(key).digest()).decode()[:_KEY_HASH_CHARACTERS]


def is_origin(evidence: Baseline | Stamp, prefix: bytes, cluster_id: int) -> bool:
    """Check whether files were exported from this prefix of this cluster."""
    return evidence.prefix == prefix and evidence.cluster_id == cluster_id


def can_undo(change: PlannedChange) -> bool:
    """Check whether a change can undo someone's write. A key's first hint cannot."""
    return change.changes_value or bool(change.old_hint)


class SourceHistory(Protocol):
    """The commits that lead to a source. Keys are named without the prefix."""

    def has_commit(self, commit: str) -> bool | None:
        """Check whether a commit is one of them. None means that there is no evidence."""

    def had_value(
        self, name: bytes, value: bytes | None, *, after_commit: str = "", since_seconds: int = 0
    ) -> bool | None:
        """Check whether a commit gave a key a value, or removed it. None means no evidence."""

    def has_replaced(self, commit: str, name: bytes) -> bool:
        """Check whether they replace a key's value from another commit, as an amendment does."""

    def has_removed(self, name: bytes, *, after_commit: str = "", since_seconds: int = 0) -> bool:
        """Check whether a key's file was removed, in a commit or since the source's commit."""
