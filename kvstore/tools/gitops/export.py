"""Exports keys to a folder or a YAML file."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kvstore.changes.folders.tree import SETTINGS, keys_of
from kvstore.documents.file_names import VALUE, printable
from kvstore.documents.parsing.key_file import Document, read_document, write_document
from kvstore.documents.parsing.reader import read_file
from kvstore.errors import ConfigError
from kvstore.tools.gitops.baseline import read_baseline
from kvstore.tools.gitops.directory import KeyFolder
from kvstore.tools.gitops.export_plan import (
    folder_values,
    only_in,
    plan_export,
    replacing,
    with_masks,
)
from kvstore.tools.gitops.work_tree import WorkTree
from kvstore.types import MASK
from kvstore.util.private_keys import any_private_key, contains_private_key
from kvstore.util.quoting import counted, escape_bytes, some_of

ATTRIBUTES: Final = ".gitattributes"
KEEP_EVERY_BYTE: Final = b"# These files are values: Git must not convert line endings.\n* -text\n"

_PRUNE_HINT: Final = "not in the store; --prune removes them"
_PREDATE_HINT: Final = "they predate the export, and 'kvstore apply' will treat them as keys"

type FindEdits = Callable[[Mapping[bytes, bytes | None]], Sequence[bytes]]
"""Selects the names of the values that are unapplied edits."""


class ExportResult(NamedTuple):
    """The outcome of an export. All names are escaped for display.

    Attributes:
        summary: A description of the writes.
        removed: Files or keys that were removed because they are not in the store.
        kept: Files or keys that were kept although they are not in the store.
        hint: Advice about ``kept``.
        ignored: Written files that ``apply`` will skip because Git ignores them.
        values: The values that the files have afterward, by key without the prefix.
        left: The keys, without the prefix, whose files have other values than the stored ones.
        edits: The keys, without the prefix, whose files have edits that were not applied.
    """

    summary: str
    removed: Sequence[str]
    kept: Sequence[str]
    hint: str = _PRUNE_HINT
    ignored: Sequence[str] = ()
    values: Mapping[bytes, bytes] = frozendict()
    left: Collection[bytes] = ()
    edits: Sequence[bytes] = ()

    def with_values(
        self, values: Mapping[bytes, bytes], stored: Document, edits: Sequence[bytes]
    ) -> ExportResult:
        """Add the values that the files have afterward."""
        left = [name for name, it in values.items() if it not in (stored.values.get(name), MASK)]
        return self._replace(values=values, left=left, edits=edits)


def export_files(
    location: Path,
    document: Document,
    find_edits: FindEdits,
    *,
    prune: bool,
    dry_run: bool,
    confirm: Callable[[Sequence[str]], None] | None = None,
    secrets: Collection[bytes] = (),
    protected: Collection[bytes] = (),
) -> ExportResult:
    """Write one file per key, except over unapplied edits.

    ``confirm`` receives the files to be removed before anything is changed, and may raise.
    The keys in ``secrets`` are masked, unless they already have a file. Those in ``protected``
    have a secret policy, so a file with one of their values is private.
    """
    folder = KeyFolder(location)
    existing = folder.read() if location.exists() else {}
    # Ignored files are not keys, and Git could not restore them after --prune.
    keys = keys_of(existing)
    for path in _excluded(location, existing):
        if keys.get(path) not in document.values:
            del existing[path]
    before = folder_values(existing, str(location))
    if b"" not in before and _has_needless_mark(document):
        document = document._replace(values={k: v for k, v in document.values.items() if k})
        secrets = [name for name in secrets if name]
    edits: Sequence[bytes] = []
    if SETTINGS in existing:
        edits = find_edits(_overwritable_values(before, document, secrets))
    # An edit keeps its file in the same way as a secret does.
    plan = plan_export(existing, str(location), document, prune=prune, secrets={*secrets, *edits})
    removed = [printable(path) for path in plan.removed if f"{path}/{VALUE}" not in plan.written]
    remaining = {path: existing[path] for path in existing.keys() - plan.removed}
    files = {**remaining, **plan.written}
    after = folder_values(files, str(location))
    ignored = []
    if not dry_run:
        if confirm is not None:
            confirm(removed)
        location.mkdir(parents=True, exist_ok=True)
        for path in plan.removed:
            folder.remove(path)
        names = {path: [key] for path, key in keys_of(files.keys() - {SETTINGS}).items()}
        if SETTINGS in files:
            names[SETTINGS] = list(read_document(files[SETTINGS], SETTINGS).values)
        for path, content in plan.written.items():
            values = {name: after[name] for name in names.get(path, ())}
            is_private = _is_private(values, protected, existing.get(path, b""))
            folder.write(path, content, is_private=is_private)
        if not folder.has(ATTRIBUTES):
            folder.write(ATTRIBUTES, KEEP_EVERY_BYTE)
        ignored = list(map(printable, _excluded(location, plan.written)))
    summary = f"{counted(len(plan.written), 'file')} written, {len(plan.removed)} removed"
    hint = _PREDATE_HINT if plan.is_new else _PRUNE_HINT
    result = ExportResult(summary, removed, list(map(printable, plan.kept)), hint, ignored)
    return result.with_values(after, document, edits)


def _has_needless_mark(document: Document) -> bool:
    """Check whether a layer has both values and the mark that allows it to be empty.

    The mark needs no file, because no prune deletes it.
    """
    values = document.values
    is_marked = document.prefix.endswith(b"/") and values.get(b"") == b""
    return is_marked and b"" not in document.hints and len(values) > 1


def _is_private(values: Mapping[bytes, bytes], protected: Collection[bytes], old: bytes) -> bool:
    """Decide whether to restrict a file with these values, given its previous content.

    Without a policy, a file that already had a private key keeps its mode.
    """
    if any(value != MASK for name, value in values.items() if name in protected):
        return True
    return any_private_key(*values.values()) and not contains_private_key(old)


def _overwritable_values(
    local: Mapping[bytes, bytes], stored: Document, secrets: Collection[bytes]
) -> dict[bytes, bytes]:
    """Return the local values that an export may overwrite, and so must first check for edits.

    It never overwrites a secret's local value. Nor does it overwrite a key that the store lacks:
    that is kept, or removed by --prune.
    """
    exported = stored.values.keys() - set(secrets)
    return {name: value for name, value in local.items() if name in exported}


def export_yaml(
    location: Path,
    stored: Document,
    find_edits: FindEdits,
    *,
    prune: bool,
    dry_run: bool,
    secrets: Collection[bytes] = (),
    protected: Collection[bytes] = (),
) -> ExportResult:
    """Write all keys to one YAML file. The keys in ``secrets`` are masked, unless it has them."""
    # Write through a link rather than replacing it, since the user named it.
    target = location.resolve()
    existing, content = Document(stored.prefix, {}), b""
    if target.exists():
        content = target.read_bytes()
        existing = read_document(content, str(location))
    document = replacing(existing, str(location), stored, prune=prune)
    edits = find_edits(_overwritable_values(existing.values, stored, secrets))
    document = with_masks(document, {*secrets, *edits}, existing.values)
    others = only_in(existing, document)
    kept = {} if prune else others
    document = document._replace(values={**document.values, **kept}, is_exact=False)
    if not dry_run:
        target.parent.mkdir(parents=True, exist_ok=True)
        KeyFolder(target.parent).write(
            target.name,
            write_document(document),
            is_private=_is_private(document.values, protected, content),
        )
    names = [escape_bytes(key) for key in sorted(others)]
    summary = f"written to {printable(str(location))}"
    result = ExportResult(summary, names if prune else [], [] if prune else names)
    return result.with_values(document.values, stored, edits)


def export_document(
    location: Path,
    prefix: bytes,
    text: bytes,
    find_edits: FindEdits,
    *,
    replace: bool,
    dry_run: bool,
    has_secret: bool = False,
) -> ExportResult:
    """Write an ordinary YAML file. With ``has_secret``, it reveals a value that a policy masks.

    Raises:
        ConfigError: That would overwrite an edit, or a file that is not an export of this prefix.
    """
    target, name = location.resolve(), printable(str(location))
    exported = _document_values(text, prefix)
    content = target.read_bytes() if target.exists() else b""
    if content not in (b"", text):
        baseline = read_baseline(location)
        is_export = baseline is not None and baseline.prefix == prefix
        if not (is_export or replace):
            raise ConfigError(f"{name} has other content: pass --yes to replace it")
        values = _document_values(content, prefix) if is_export else exported
        names = [each for each in {*values, *exported} if values.get(each) != exported.get(each)]
        # Text cannot be merged by key.
        if edits := find_edits({each: values.get(each) for each in names}):
            keys = some_of([escape_bytes(prefix + each) for each in edits])
            raise ConfigError(
                f"{name} has edits that were not applied ({keys}): apply them, export to another "
                "file, or pass --force to discard them"
            )
    if not dry_run:
        target.parent.mkdir(parents=True, exist_ok=True)
        is_private = has_secret or _is_private(exported, (), content)
        KeyFolder(target.parent).write(target.name, text, is_private=is_private)
    return ExportResult(f"written to {name}", [], [], values=exported)


def _document_values(text: bytes, prefix: bytes) -> Mapping[bytes, bytes]:
    """Return the values of a document. Other text is one value, like a file stored whole."""
    try:
        return read_file(text, "", prefix=prefix, file_format="yaml").document.values
    except ConfigError:
        return {b"": text}


def _excluded(location: Path, paths: Iterable[str]) -> list[str]:
    """Return the files that ``apply`` skips because of Git."""
    tree = WorkTree(location)
    return [path for path in paths if tree.exclusion(tree.root / path)]
