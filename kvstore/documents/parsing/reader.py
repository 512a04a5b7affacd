"""Detects the format of a single file, and reads its keys."""

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import yaml

from kvstore.documents.hints import Hint, slashes_of
from kvstore.documents.keys import completed_prefix
from kvstore.documents.parsing.json_tree import read_json, standard_json
from kvstore.documents.parsing.key_file import FIELDS, Document, read_key_file
from kvstore.documents.parsing.nested import (
    DEPTH_MAX,
    Entry,
    FormatError,
    Node,
    Scalar,
    Table,
    flatten,
    leaves,
)
from kvstore.documents.parsing.placeholders import placeholder_problem
from kvstore.documents.parsing.profiles import FileDocument, ProfileError, select_profile
from kvstore.documents.parsing.round_trip import file_types
from kvstore.documents.parsing.store_exports import read_export
from kvstore.documents.parsing.yaml_tree import read_yaml
from kvstore.documents.ranks import assign_ranks
from kvstore.errors import ConfigError
from kvstore.types import FILE_FORMATS
from kvstore.util.prefixes import common_folder
from kvstore.util.quoting import escape_bytes
from kvstore.util.text_encoding import TextError, decode_text
from kvstore.util.yaml_reader import YamlError, yaml_events
lazy from kvstore.documents.parsing.flat import read_env, read_properties
lazy from kvstore.documents.parsing.ini import read_ini
lazy from kvstore.documents.parsing.toml_tree import read_toml

FORMATS: Final = FILE_FORMATS
SMALL_FILE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The maximum size of a TOML, INI, ``.env`` or ``.properties`` file, whose parsers are slow."""
SLASHES_MAX: Final = 2 * DEPTH_MAX
"""The slashes in one key of a file. It keeps hints within their length limit."""
NO_KEYS: Final = "the file has no keys"

_SUFFIXES: Final = {name: name for name in FORMATS} | {
    "yml": "yaml",
    "jsonc": "json",
    "env": "dotenv",
}
FLAT_FORMATS: Final = ("env", "dotenv", "properties", "ini")
"""The formats whose values have no types."""
_JSON_START: Final = re.compile(r"\s*+(?://.*+\s*+|(?>/\*[\s\S]*?\*/)\s*+)*+[{\[]")
_COMMENTS: Final = {"json": r"//.*|/\*[\s\S]*?\*/", "ini": "[#;].*", "properties": "[#!].*"}
_ONLY_COMMENTS: Final = Table([Entry(b"", Scalar(b""))])
"""A file with only comments is the key that marks an empty layer."""
_CONFLICT: Final = re.compile(r"^<{7} ", re.MULTILINE)


class MissingPrefixError(ConfigError):
    """The file does not name a prefix, and none was given."""


class FileSyntaxError(ConfigError):
    """A file cannot be converted to keys.

    Attributes:
        line: The line of the problem, or 0 if it is unknown.
        profiles: The file's profiles, if the caller must choose one.
    """

    def __init__(self, message: str, line: int = 0, profiles: Sequence[str] = ()) -> None:
        super().__init__(message)
        self.line = line
        self.profiles = profiles


class ConvertedFile(NamedTuple):
    """The keys of one file.

    Attributes:
        document: The keys and their prefix.
        warnings: Information in the file that the keys do not preserve.
        is_prefix_inferred: Whether the prefix is only what the keys have in common, so that the
            file does not describe other keys under it.
        has_types: Whether it is a configuration file, which decides the types of all its keys.
        quoted: The keys of an export whose values are in quotes.
    """

    document: Document
    warnings: Sequence[str] = ()
    is_prefix_inferred: bool = False
    has_types: bool = False
    quoted: Collection[bytes] = ()


def read_file(
    data: bytes,
    name: str,
    *,
    prefix: bytes | None = None,
    file_format: str = "",
    source: str = "",
    profile: str = "",
) -> ConvertedFile:
    """Read the keys of a file in any supported format.

    Args:
        data: The file's content.
        name: The file's name, which selects the format.
        prefix: The target prefix, which replaces the one that the file names.
        file_format: One of ``FORMATS``, to override detection.
        source: The file's name in messages; by default ``name``.
        profile: The Spring profile to read from a file with several documents.

    Raises:
        ConfigError: The file is invalid. The message names the line, the cause and the fix.
    """
    source = source or name
    warnings: list[str] = []
    chosen = file_format or format_of(name)
    if problem := placeholder_problem(data):
        raise ConfigError(f"{source}: {problem}")
    try:
        text = _decode(data, source, chosen)
        is_empty = _has_only_comments(text, chosen)
        if not chosen and _JSON_START.match(text):
            chosen = "json"
        if chosen == "json":
            text = standard_json(text)
        is_detected = not file_format and not profile
        if is_detected and _is_key_file(text, has_target=prefix is not None):
            document, quoted = read_key_file(data, source)
            document = document if prefix is None else document._replace(prefix=prefix)
            return ConvertedFile(document, quoted=quoted)
        root: Node = _ONLY_COMMENTS
        if not is_empty:
            root = select_profile(_parse(text, chosen, warnings.append), profile, warnings.append)
        export = read_export(root, warnings.append)
        if export is not None:
            return _place_export(flatten(export), prefix, warnings)
        table = _mapping(root)
        values = flatten(table)
        hints = hints_of(table, values, chosen, warnings.append)
    except (FormatError, YamlError) as error:
        where = f"{source}, line {error.line}" if error.line else source
        profiles = error.profiles if isinstance(error, ProfileError) else ()
        raise FileSyntaxError(f"{where}: {error}", error.line, profiles) from None
    if not values:
        warnings.append(NO_KEYS)
    if prefix is None:
        raise MissingPrefixError(
            f"{source} does not name a prefix for its keys: pass one, such as --prefix config/shop/"
        )
    document = Document(completed_prefix(prefix), values, hints=hints)
    return ConvertedFile(document, warnings, has_types=True)


def hints_of(
    root: Table, values: Mapping[bytes, bytes], file_format: str, warn: Callable[[str], None]
) -> dict[bytes, str]:
    """Return the encoded hint of each key of a flattened file, in the file's order.

    Raises:
        FormatError: A key has too many slashes.
    """
    kinds = file_types(root, values, warn, is_flat=file_format in FLAT_FORMATS)
    is_dotted = file_format == "properties" and any(b"." in key or b"[" in key for key in values)
    hints = {}
    for (path, entry), rank in zip(leaves(root), assign_ranks([""] * len(values)), strict=True):
        key = b"/".join(path)
        if key.count(b"/") > SLASHES_MAX:
            raise FormatError(f"a key has more than {SLASHES_MAX} slashes: rename it", entry.line)
        hints[key] = Hint(kinds.get(key, ""), rank, slashes_of(path), is_dotted).encode()
    return hints


def parse_file(
    data: bytes, file_format: str, warn: Callable[[str], None], *, profile: str = ""
) -> Node:
    """Parse a file in one of ``FORMATS``, without recognizing exports.

    Raises:
        FormatError: The file is invalid.
    """
    if problem := placeholder_problem(data):
        raise FormatError(problem)
    try:
        text = _decode(data, "the file", file_format)
        if _has_only_comments(text, file_format):
            return _ONLY_COMMENTS
        documents = _parse(
            standard_json(text) if file_format == "json" else text, file_format, warn
        )
    except YamlError as error:
        raise FormatError(str(error), error.line) from None
    except ConfigError as error:
        raise FormatError(str(error)) from None
    return select_profile(documents, profile, warn)


def format_of(name: str) -> str:
    """Return the format that a name such as ``app.toml`` or ``.env.local`` implies, if any."""
    suffixes = name.rpartition("/")[2].lower().split(".")[1:]
    return next((_SUFFIXES[suffix] for suffix in reversed(suffixes) if suffix in _SUFFIXES), "")


def _decode(data: bytes, source: str, file_format: str) -> str:
    try:
        text = decode_text(data, source)
    except TextError as error:
        advice = "or name its encoding with --encoding (in REST, the charset of its Content-Type)"
        raise TextError(f"{error}, {advice}") from None
    if file_format == "env" and text.endswith("\n") and not text.endswith("\r\n"):
        # Its lines end with LF, so a carriage return is part of a value, as for a shell.
        return text
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _has_only_comments(text: str, file_format: str) -> bool:
    comment = _COMMENTS.get(file_format, "#.*")
    comments = rf"(?:(?:\s*+---$)?\s*+(?>{comment}))++(?:\s*+---)?\s*+"
    return len(text) <= SMALL_FILE_BYTES_MAX and bool(re.fullmatch(comments, text, re.MULTILINE))


def _is_key_file(text: str, *, has_target: bool) -> bool:
    """Check whether the text is meant to have the ``prefix:`` and ``keys:`` of an export."""
    names: set[str] = set()
    depth = position = 0
    # JSON allows tabs and escaped surrogate pairs, at which libyaml would stop.
    text = text.replace("\t", " ").replace("\\ud", "\\u0").replace("\\uD", "\\u0")
    with suppress(yaml.YAMLError):
        for event in yaml_events(text):
            if depth == 1 and isinstance(event, yaml.NodeEvent):
                if position % 2 == 0 and isinstance(event, yaml.ScalarEvent):
                    names.add(event.value)
                position += 1
            depth += isinstance(event, yaml.CollectionStartEvent)
            depth -= isinstance(event, yaml.CollectionEndEvent)
            is_list = depth == 1 and isinstance(event, yaml.SequenceStartEvent)
            if is_list or depth > DEPTH_MAX or names >= {"prefix", "keys"}:
                break
    if not has_target:
        return not names.isdisjoint({"prefix", "keys"})
    return "prefix" in names and ("keys" in names or names <= FIELDS)


def _parse(text: str, file_format: str, warn: Callable[[str], None]) -> list[FileDocument]:
    if conflict := _CONFLICT.search(text):
        line = text.count("\n", 0, conflict.start()) + 1
        raise FormatError("unresolved merge conflict: resolve it and remove the markers", line)
    if text.startswith("```"):
        raise FormatError("remove the Markdown code fence (```)", 1)
    if file_format == "json":
        return [FileDocument(read_json(text))]
    if file_format in ("", "yaml"):
        return read_yaml(text)
    if len(text) > SMALL_FILE_BYTES_MAX:
        raise FormatError(
            f"a .{file_format} file may have at most {SMALL_FILE_BYTES_MAX >> 20} MiB"
        )
    if file_format == "toml":
        return [FileDocument(read_toml(text))]
    if file_format == "properties":
        return read_properties(text, warn)
    if file_format == "ini":
        return [FileDocument(read_ini(text, warn))]
    return [FileDocument(read_env(text, warn, is_shell=file_format == "env"))]


def _mapping(root: Node) -> Table:
    if not isinstance(root, Table):
        raise FormatError(
            f"expected 'name: value' lines; for another format ({', '.join(FORMATS[1:])}), "
            "use its file extension or set the format option"
        )
    return root


def _place_export(
    values: Mapping[bytes, bytes], prefix: bytes | None, warnings: list[str]
) -> ConvertedFile:
    """Put the keys of an export under a prefix, or else keep their names."""
    if prefix is None:
        common = common_folder(values)
        relative = {key[len(common) :]: value for key, value in values.items()}
        return ConvertedFile(Document(common, relative), warnings, is_prefix_inferred=True)
    prefix = completed_prefix(prefix)
    if prefix and values and all(key.startswith(prefix) for key in values):
        example = escape_bytes(prefix + min(values))
        warnings.append(f"the keys are named like {example}: omit the prefix to keep their names")
    return ConvertedFile(Document(prefix, values), warnings)
