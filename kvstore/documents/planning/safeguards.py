"""Rules that keep ``--prune`` from deleting keys by mistake."""

import re
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from kvstore.documents.file_names import is_skipped_name, key_of, parts_of

HIDDEN: Final = "hidden"
BACKUP: Final = "backup or system file"
IGNORED: Final = "ignored by Git"
SPARSE: Final = "outside the sparse checkout"
"""Reasons why a file is skipped."""

_METADATA: Final = re.compile(
    r"\.git(attributes|ignore|modules)|\.kvstore|\.\.(data(_tmp)?|\d{4}_[\d_.]+)"
)
"""Git's own files, an export's baseline, and the folders behind a Kubernetes volume's links."""
_WORD: Final = frozenset({b"digit", b"letter"})


class SkippedFile(NamedTuple):
    """A file or folder that is not read.

    Attributes:
        path: Relative to the folder of keys.
        reason: Why it is skipped; empty if it would be, but does not exist.
        may_be_folder: Whether keys below the path are affected too.
    """

    path: str
    reason: str
    may_be_folder: bool = False

    @property
    def is_metadata(self) -> bool:
        """Whether it is a tool's metadata, which is never expected to be a key."""
        return _METADATA.fullmatch(self.path.rpartition("/")[2]) is not None


def skip_reason(name: str) -> str | None:
    """Return why a file or folder with this name is skipped, or None if it is read."""
    if not is_skipped_name(name):
        return None
    return HIDDEN if name.startswith(".") else BACKUP


def protected_keys(keys: Iterable[bytes], skipped: Iterable[SkippedFile]) -> set[bytes]:
    """Return the keys, without the prefix, whose files were skipped."""
    files: set[bytes] = set()
    folders: set[bytes] = set()
    for file in skipped:
        names = {file.path.encode("utf-8", "surrogateescape")}
        with suppress(ValueError):
            names.add(key_of(file.path)[0])
        files |= names
        if file.may_be_folder:
            folders |= {name + b"/" for name in names}
    prefixes = tuple(folders)
    return {key for key in keys if key in files or key.startswith(prefixes)}


def ignored_files(
    keys: Iterable[bytes], ignored: Callable[[Collection[str]], Collection[str]]
) -> list[SkippedFile]:
    """Return the files of some keys that Git would ignore if they existed.

    An ignored file exists in at most one checkout. Using the ignore rules gives the same result for
    every checkout and for the commit.

    Args:
        keys: Candidates for deletion, without the prefix.
        ignored: Selects the paths that match an ignore rule.
    """
    paths = set()
    for key in filter(None, keys):
        paths.add("/".join(parts_of(key)))
        if b"\0" not in key and not {b"", b".", b".."} & set(key.split(b"/")):
            paths.add(key.decode("utf-8", "surrogateescape"))
    return [SkippedFile(path, "") for path in sorted(ignored(paths))] if paths else []


def beyond_prefix(
    prefix: bytes, wanted: Collection[bytes], stored: Collection[bytes]
) -> list[bytes]:
    """Return the extra keys that appear to match only because the prefix lacks a trailing slash.

    Prefixes such as ``app.``, or ``node`` for ``node1`` and ``node2``, are legitimate. A key
    therefore counts only if the kind of character after the prefix differs from every wanted key's,
    or if nothing in the store confirms that names are meant to follow the prefix directly.

    Args:
        prefix: As the user wrote it.
        wanted: The keys of the source, without the prefix.
        stored: The keys in the store, without the prefix.
    """
    if not prefix or prefix.endswith(b"/") or not wanted:
        return []
    kinds = {_kind(key) for key in wanted}
    if not any(key in stored for key in wanted):
        kinds -= _WORD
    suspects = [key for key in stored if key and key not in wanted and _kind(key) not in kinds]
    if _kind(prefix[-1:]) in _WORD:
        return sorted(suspects)
    return sorted(key for key in suspects if key.startswith(b"/"))


def joined_key(prefix: bytes, names: Collection[bytes]) -> bytes | None:
    """Return a key in which a name follows the prefix without a separator, as in ``appport``.

    A number may do so, as in ``node1``. A name that starts with a slash shows that the names were
    made for such a prefix.
    """
    if _kind(prefix[-1:]) not in _WORD or any(name.startswith(b"/") for name in names):
        return None
    joined = (it for it in names if _kind(it) in _WORD and not it.partition(b"/")[0].isdigit())
    return min((prefix + name for name in joined), default=None)


def _kind(key: bytes) -> bytes:
    """Classify the first character."""
    first = key[:1]
    if first.isdigit():
        return b"digit"
    return b"letter" if first.isalpha() or not first.isascii() else first
