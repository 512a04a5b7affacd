"""The keys that a prefix should have."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, NamedTuple

from kvstore.documents.planning.baseline import Baseline, SourceHistory, Stamp
from kvstore.documents.planning.safeguards import SkippedFile

DIRTY: Final = "-dirty"
"""Follows the commit hash if the files differ from the commit, as in ``git describe``."""


class SourceKeys(NamedTuple):
    """The keys of a folder, file or commit.

    Attributes:
        prefix: Common to all keys.
        values: By key, without the prefix.
        skipped: The files that were not read.
        ignored: Selects the paths that match one of Git's ignore rules.
        warnings: Problems that did not prevent reading.
        is_prefix_inferred: Whether the prefix is only what the keys have in common.
        has_masks: Whether the export replaced secret values with the mask.
        has_types: Whether it decides the types of its keys, even of those without a hint.
        hints: The encoded hints, by key without the prefix.
        quoted: The keys, without the prefix, whose values are in quotes and so meant as strings.
        commit: The Git commit that the keys come from, if any.
        subject: Reads the subject of that commit; empty if the files differ from it.
        baseline: The versions that the files were exported from, if they were.
        split_file: The path of the single configuration file whose values are the keys, if any.
        contents: The bytes of each file that differs from its value, by key without the prefix.
        modes: The permissions of each key's file, by key without the prefix, if they are known.
        stamp: The stamp of an export to standard output, unless it is in Git.
        history: The commits that lead to the files, if they are in Git.
        history_error: Why Git cannot read those commits, if it cannot.
        untouched: The keys, without the prefix, that are neither written nor pruned.
        removed: The keys, without the prefix, that it deletes by name, even if they are secret.
        names_all_keys: Whether the files themselves name the empty prefix.
        is_folder: Whether each key is a file of its own, and not a line of one.
    """

    prefix: bytes
    values: Mapping[bytes, bytes]
    skipped: Sequence[SkippedFile] = ()
    ignored: Callable[[Collection[str]], Collection[str]] = lambda _: ()
    warnings: Sequence[str] = ()
    is_prefix_inferred: bool = False
    has_masks: bool = False
    has_types: bool = False
    hints: Mapping[bytes, str] = frozendict()
    commit: str = ""
    subject: Callable[[], str] = str
    baseline: Baseline | None = None
    quoted: Collection[bytes] = ()
    split_file: str = ""
    contents: Mapping[bytes, bytes] = frozendict()
    modes: Mapping[bytes, int] = frozendict()
    stamp: Stamp | None = None
    history: SourceHistory | None = None
    history_error: str = ""
    untouched: Collection[bytes] = ()
    removed: Collection[bytes] = ()
    names_all_keys: bool = False
    is_folder: bool = False
