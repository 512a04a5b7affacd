"""The planner: computes the changes that make a prefix match a source, without any I/O.

The CLI, REST, the console and the Python client all plan with ``plan_changes``, so the advice in
its messages must not assume a command line.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from kvstore.documents.file_names import printable
from kvstore.documents.hints import NO_HINT, Hint
from kvstore.documents.keys import is_folder_marker
from kvstore.documents.layers import Layer, is_unquoted, type_warning
from kvstore.documents.parsing.key_file import Document
from kvstore.documents.parsing.leaves import Leaf
from kvstore.documents.parsing.nested import FormatError
from kvstore.documents.parsing.round_trip import EMPTY_NAME
from kvstore.documents.parsing.syntax import syntax_warnings
from kvstore.documents.placeholders import is_mask
from kvstore.documents.planning.changes import PlannedChange, changes_of, values_by_key
from kvstore.documents.planning.hint_plan import FirstHints, HintPlanner, KeyHints, PlanOptions
from kvstore.documents.planning.kept_secrets import (
    check_inner_placeholders,
    find_kept,
    kept_notices,
)
from kvstore.documents.planning.listing import stored_layer, stored_leaves
from kvstore.documents.planning.outcome import check_outcome
from kvstore.documents.planning.respelling import respelled_keys
from kvstore.documents.planning.safeguards import (
    HIDDEN,
    SPARSE,
    beyond_prefix,
    protected_keys,
)
from kvstore.documents.planning.unchanged import is_file, with_stored_leaves
from kvstore.documents.whole_file import may_have_comments, whole_file_problem
from kvstore.errors import ConfigError
from kvstore.types import MASK, SYSTEM_PREFIX, Notice, NoticeKind, is_secret_value
from kvstore.util.quoting import escape_bytes, some_of

if TYPE_CHECKING:
    from kvstore.documents.planning.listing import KeyPolicies, Listing, StoredValue
    from kvstore.documents.planning.source import SourceKeys


_INNER_MASK: Final = re.compile(rb"""["']%b["']""" % re.escape(MASK))


class ChangeSet(NamedTuple):
    """The planner's result.

    Attributes:
        changes: The changes to make, including those to type markers.
        kept_keys: Keys that are not in the source but are kept.
        is_emptying: Whether all keys would be deleted, and nothing written.
        is_filling: Whether none of the keys that the source is responsible for exist yet.
        notices: Skipped files, protected keys and warnings, one per line.
        wanted: The keys for which the source has a value.
        omitted: The source's reserved, masked and untouched keys, and the secrets that it keeps.
        kept_secrets: The secrets with their own policy for which the source has no real value.
    """

    changes: Sequence[PlannedChange]
    kept_keys: Sequence[PlannedChange]
    is_emptying: bool
    is_filling: bool
    notices: Sequence[Notice]
    wanted: frozenset[bytes]
    omitted: frozenset[bytes]
    kept_secrets: Sequence[bytes]

    def manages(self, key: bytes, *, prune: bool) -> bool:
        """Check whether the source has a value for a key under its prefix, or prunes it."""
        return key not in self.omitted if prune else key in self.wanted


def plan_changes(
    source: SourceKeys, listing: Listing, policies: KeyPolicies, options: PlanOptions
) -> ChangeSet:
    """Compare a source with the stored keys. Masks and reserved keys are not written or pruned.

    Neither are the secrets that ``kept_secrets.py`` selects.

    Raises:
        ConfigError: A key is empty, keys would be pruned because the prefix lacks its slash, or a
            file repeats a property, has a mask inside a value, or displaces a secret.
    """
    prune = options.prune
    replaced: Collection[bytes] = ()
    if source.contents:
        source = _with_exact_files(source, listing, options.file_layers)
    if source.has_types and source.values == {b"": b""}:
        # A file with only comments is its layer's mark, unless the layer keeps its keys.
        keeps_keys = bool(listing.items) and not prune
        source = source._replace(values={} if keeps_keys else source.values, hints={})
    elif source.has_types:
        source, replaced = _as_stored(source, listing, options)
    values = Layer.of(source.prefix, source.values, {}).values
    wanted = values_by_key(Document(source.prefix, values))
    stored, scope_notices = _managed_items(source._replace(values=values), listing, prune=prune)
    notices = [*_source_notices(source), *map(_warning_notice, listing.warnings)]
    reserved, masked = _unwritable_keys(source, wanted, stored, policies)
    secrets, stand_ins = find_kept(source, stored, listing, policies)
    spared = {*secrets, *stand_ins}
    masked = [key for key in masked if key not in spared]
    notices += [*scope_notices, *_omission_notices(reserved, masked, stored)]
    notices += kept_notices(secrets, policies)
    untouched = {source.prefix + name for name in source.untouched}
    omitted = frozenset({*reserved, *masked, *untouched, *spared})
    differences = [change for change in changes_of(wanted, stored) if change.key not in omitted]
    changes: list[PlannedChange] = []
    kept_keys: list[PlannedChange] = []
    for change in differences:
        is_kept = change.value is None and not prune and change.key not in replaced
        (kept_keys if is_kept else changes).append(change)
    written = {change.key: change.value for change in changes if change.value is not None}

    present = [
        key for key in wanted if key not in omitted or (key in stored and key not in untouched)
    ]
    typeless = {*secrets, *(masked if source.has_types else ())}
    hints = KeyHints.of(source, listing, present, typeless, types=options.types)
    if source.has_types:
        _check_inner_masks(written, stored, hints, policies)
        _check_empty_name(source, written)
    check_inner_placeholders(source.prefix, written, stored, policies)
    if options.stores_hints:
        changes, warnings = HintPlanner(hints, listing, changes, options).plan()
    else:
        warnings = _text_only_warnings(changes, hints) if options.types else []
    warnings += _type_warnings(written, stored, hints)
    warnings += _split_warnings(source, changes, hints)
    warnings += check_outcome(
        source.prefix,
        listing,
        changes,
        policies,
        is_file=source.has_types,
        quoted=source.quoted,
        has_hint_lines=options.has_hint_lines,
    )
    files = {key: value for key, value in written.items() if _may_be_file(value, hints.wanted[key])}
    notices += map(_warning_notice, (*syntax_warnings(files), *warnings))
    is_empty = len(wanted) == len(reserved)
    return ChangeSet(
        changes,
        kept_keys,
        is_emptying=prune and is_empty and len(stored) > len(secrets),
        is_filling=not stored,
        notices=notices,
        wanted=frozenset(wanted.keys() - omitted),
        omitted=omitted,
        kept_secrets=secrets,
    )


def _with_exact_files(
    source: SourceKeys, listing: Listing, file_layers: tuple[bytes, ...]
) -> SourceKeys:
    """Undo the normalization of the new and changed files that a program gets byte for byte.

    A file that is stored exactly stays so, even while no instance is running.
    """
    values = dict(source.values)
    for name, content in source.contents.items():
        key = source.prefix + name
        stored = listing.items[key].value if key in listing.items else None
        if stored == content or (key.startswith(file_layers) and stored != values[name]):
            values[name] = content
    return source._replace(values=values)


def _as_stored(
    source: SourceKeys, listing: Listing, options: PlanOptions
) -> tuple[SourceKeys, set[bytes]]:
    """Return a file with the stored form of its properties, and the keys that it replaces."""
    is_literal = options.first_hints in (FirstHints.NEVER, FirstHints.ALWAYS) or not options.types
    if options.prune and (is_literal or not listing.items):
        return source, set()
    prefix, (_, values, hints) = source.prefix, Layer.of(b"", source.values, source.hints)
    written = [Leaf.of_key(name, value, hints.get(name, NO_HINT)) for name, value in values.items()]
    written.sort(key=lambda leaf: leaf.hint.position)
    stored = stored_leaves(prefix, listing)
    own = written if options.prune else _without_headings(written, stored)
    try:
        leaves, removed, warnings = (
            (written, [], []) if options.prune else respelled_keys(stored, own)
        )
    except FormatError as error:
        raise ConfigError(str(error)) from None
    if not is_literal:
        leaves = with_stored_leaves(stored, leaves)
    if leaves != written or warnings:
        source = source._replace(
            values={leaf.name: leaf.value for leaf in leaves},
            hints={leaf.name: leaf.hint.encode() for leaf in leaves},
            warnings=[*source.warnings, *warnings],
        )
    return source, {prefix + leaf.name for leaf in removed}


def _without_headings(written: Sequence[Leaf], stored: Sequence[Leaf]) -> list[Leaf]:
    """Omit each empty value, such as that of ``db:``, which has stored keys below it."""
    empty = {leaf.path for leaf in written if leaf.is_bare}
    parents = {leaf.path[:end] for leaf in stored if empty for end in range(1, len(leaf.path))}
    headings = empty & parents
    return [leaf for leaf in written if leaf.path not in headings]


def _check_empty_name(source: SourceKeys, written: Mapping[bytes, bytes]) -> None:
    """Reject a value in the key that equals the prefix, unless readers can expand it."""
    if value := written.get(source.prefix):
        kind = Hint.decode(source.hints.get(b"", "")).kind
        if kind not in ("", "json") or whole_file_problem(value):
            raise ConfigError(EMPTY_NAME)


def _may_be_file(value: bytes, hint: Hint) -> bool:
    """Exclude a document's plain strings, such as the path in ``"./a.json": "./dist/a.json"``."""
    return hint.kind != "string" or b"\n" in value or value.lstrip().startswith((b"{", b"["))


def _text_only_warnings(changes: Sequence[PlannedChange], hints: KeyHints) -> list[str]:
    """Warn about the written keys that read back differently from a server such as etcd."""
    keys = [
        escape_bytes(change.key)
        for change in changes
        if (hint := hints.wanted.get(change.key))
        and (hint.slashes or hint.kind not in ("", "string"))
    ]
    problem = (
        "this server stores only text, so values read back as strings, and a slash in a name as "
        "nesting; pass --no-types if that is intended"
    )
    return [f"{some_of(keys)}: {problem}"] if keys else []


def _type_warnings(
    written: Mapping[bytes, bytes], stored: Collection[bytes], hints: KeyHints
) -> Iterator[str]:
    """Warn about new values that have another type than the old ones."""
    problems: dict[str, list[str]] = {}
    for key, value in written.items():
        old, new = hints.stored.get(key, NO_HINT).kind, hints.wanted[key].kind or "string"
        is_any = new in ("string", "null") or is_unquoted(new, value)
        problem = "" if is_any else type_warning(new, value)
        if not problem and key in stored and key in hints.stored and (old or "string") != new:
            problem = f"the type changes from {old or 'string'} to {new}"
        if problem:
            problems.setdefault(problem, []).append(escape_bytes(key))
    for problem, keys in problems.items():
        yield f"{some_of(keys)}: {problem}"


def _split_warnings(
    source: SourceKeys, changes: Sequence[PlannedChange], hints: KeyHints
) -> Iterator[str]:
    """Warn if separate keys replace a file that is stored in one key."""
    deleted = [change for change in changes if change.value is None and source.has_types]
    folders = _folders_of(source.values) if deleted else set()
    for change in deleted:
        assert change.before is not None, "only a stored key is deleted"
        key, name = escape_bytes(change.key), change.key.removeprefix(source.prefix)
        leaf = Leaf.of_key(name, change.before.value, hints.stored.get(change.key, NO_HINT))
        if not name and may_have_comments(leaf.value):
            yield (
                f"{key}: this splits a file that is stored whole into separate keys, so its "
                "comments are lost"
            )
        elif name in folders and is_file(leaf):
            yield (
                f"{key}: this splits the file into separate keys, so its comments are lost, and "
                "readers of that key no longer find it; to keep the file, store it in that key"
            )


def _folders_of(names: Iterable[bytes]) -> set[bytes]:
    """Return the names that have others below them."""
    return {name[: slash.start()] for name in names for slash in re.finditer(b"/", name)}


def _managed_items(
    source: SourceKeys, listing: Listing, *, prune: bool
) -> tuple[dict[bytes, StoredValue], list[Notice]]:
    """Return the stored keys that the source is responsible for, and notices about the others.

    ``--prune`` deletes only keys in this result.

    Raises:
        ConfigError: Pruning is unsafe, because the prefix is inferred or lacks its slash.
    """
    prefix = source.prefix
    _, values, hints = stored_layer(listing)
    stored = {
        key: listing.items[key]
        for key, value in values.items()
        # Any folder may be a layer that is marked as empty on purpose.
        if not is_folder_marker(name := key[len(prefix) :], value)
        or name in source.values
        or (name and key in hints)
    }
    if source.is_prefix_inferred:
        if prune:
            raise ConfigError(
                "an export of Consul or etcdctl does not say which prefix it covers: "
                "omit --prune, or pass --prefix to move its keys under one"
            )
        stored = {key: item for key, item in stored.items() if key[len(prefix) :] in source.values}
    names = {key[len(prefix) :] for key in stored}
    notices = []
    protected = protected_keys(names - source.values.keys(), source.skipped)
    for name in sorted(protected):
        del stored[prefix + name]
        if prune:
            notices.append(
                _skipped(
                    f"not pruning {escape_bytes(prefix + name)}: its file is skipped or ignored"
                )
            )
    suspects = [prefix + name for name in beyond_prefix(prefix, source.values, names - protected)]
    if suspects:
        notices.append(_warning_notice(_check_prefix(prefix, suspects, prune=prune)))
    for key in suspects:
        del stored[key]
    return stored, notices


def _unwritable_keys(
    source: SourceKeys,
    wanted: Mapping[bytes, bytes],
    stored: Mapping[bytes, StoredValue],
    policies: KeyPolicies,
) -> tuple[list[bytes], list[bytes]]:
    """Return the source's reserved keys, and those whose value is only a mask."""
    reserved = [key for key in wanted if key.startswith(SYSTEM_PREFIX)]
    masked = []
    for key in (key for key, value in wanted.items() if is_mask(value)):
        is_new = wanted[key] == MASK and (key not in stored or stored[key].value != MASK)
        is_secret = is_secret_value(policies, key, stored[key].value if key in stored else None)
        if source.has_masks or is_secret or (source.has_types and is_new):
            masked.append(key)
    return reserved, masked


def _check_inner_masks(
    written: Mapping[bytes, bytes],
    stored: Mapping[bytes, StoredValue],
    hints: KeyHints,
    policies: KeyPolicies,
) -> None:
    """Reject a new mask inside a list or an object, which may have come from any prefix."""
    for key, value in written.items():
        is_text = hints.wanted[key].kind == "string" and not policies.has_secrets
        old = stored[key].value if key in stored else b""
        if not is_text and len(_INNER_MASK.findall(value)) > len(_INNER_MASK.findall(old)):
            problem = f"{escape_bytes(key)} is one value, so a mask cannot stand for a part of it"
            raise ConfigError(f"{problem}; send the real value")


def _warning_notice(text: str) -> Notice:
    return Notice.warning(NoticeKind.PLAN, text)


def _skipped(text: str) -> Notice:
    return Notice.info(NoticeKind.SKIPPED, text)


def _source_notices(source: SourceKeys) -> Iterator[Notice]:
    yield from map(_warning_notice, source.warnings)
    for file in source.skipped:
        if file.reason and not file.is_metadata:
            slash = "/" if file.may_be_folder and file.reason != SPARSE else ""
            yield _skipped(f"skipped {printable(file.path)}{slash} ({file.reason})")
    if any(file.reason == HIDDEN and not file.is_metadata for file in source.skipped):
        yield _skipped(
            "to store a hidden file, write its dot as %2E: the file %2Eenv becomes the key .env"
        )


def _omission_notices(
    reserved: Sequence[bytes], masked: Sequence[bytes], stored: Mapping[bytes, StoredValue]
) -> Iterator[Notice]:
    if reserved:
        yield _skipped(f"skipped the reserved keys {some_of(list(map(escape_bytes, reserved)))}")
    if kept := [escape_bytes(key) for key in masked if key in stored]:
        yield _skipped(f"keeping the stored values of masked keys: {some_of(kept)}")
    if missing := [escape_bytes(key) for key in masked if key not in stored]:
        yield _warning_notice(
            f"not creating masked keys: {some_of(missing)}; store their real values, or "
            "export them with 'kvstore export --reveal'"
        )


def _check_prefix(prefix: bytes, suspects: Sequence[bytes], *, prune: bool) -> str:
    """Return the warning about keys that a prefix covers only because it lacks its slash.

    Raises:
        ConfigError: They would be pruned.
    """
    problem = f"prefix '{escape_bytes(prefix)}' has no trailing slash"
    fix = f"use the prefix '{escape_bytes(prefix)}/'"
    names = some_of(list(map(escape_bytes, suspects)))
    if prune:
        raise ConfigError(
            f"{problem}, so this would delete {names}: {fix}. If the prefix is right, "
            "delete these keys first"
        )
    return f"{problem}, so it also covers {names}: {fix} unless that is intended"
