"""Selects a profile from a Spring file with several documents.

A document applies if it has no ``spring.config.activate.on-profile``, or if that expression matches
the chosen profiles, or those that they include. Later documents override the properties that they
set. The profile ``default`` chooses none, so the file's own ``spring.profiles.active`` or
``spring.profiles.default`` applies.
"""

import re
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from kvstore.documents.merging import Merge, Setting, document_of
from kvstore.documents.parsing.nested import Entry, FormatError, Node, Scalar, Table, flatten
from kvstore.documents.properties import Path, list_name, spring_property
from kvstore.util.quoting import escape_text

DOCUMENTS_MAX: Final = 64
EXPRESSION_TOKENS_MAX: Final = 128
DEFAULT: Final = "default"
"""Spring's name for the profile that is active if no other is."""

_VALUE_MAX: Final = 256
"""The longest value that a placeholder in a list of profiles may stand for."""
_CONDITIONS: Final = ("spring.config.activate.onprofile", "spring.profiles")
"""The second is the spelling before Spring Boot 2.4."""
_PLATFORM: Final = "spring.config.activate.oncloudplatform"
_INCLUDE: Final = "spring.profiles.include"
_ACTIVE: Final = "spring.profiles.active"
_DEFAULTS: Final = "spring.profiles.default"
_GROUP: Final = "spring.profiles.group."
_NAME: Final = re.compile(r"[^\s,|&!()]+")
_PLACEHOLDER: Final = re.compile(r"\$\{([^${}:]*+)(?::([^${}]*+))?\}")
_TOKEN: Final = re.compile(rf"{_NAME.pattern}|\S")


class FileDocument(NamedTuple):
    """One of a file's documents, and the line at which it starts."""

    root: Node
    line: int = 0


class ProfileError(FormatError):
    """The caller must choose one of ``profiles``."""

    def __init__(self, problem: str, profiles: Sequence[str], line: int = 0) -> None:
        names = ", ".join(map(escape_text, profiles))
        super().__init__(
            f"{problem}: choose one of the profiles {names} with --profile (profile= in REST)", line
        )
        self.profiles = profiles


def select_profile(
    documents: Sequence[FileDocument], profile: str, warn: Callable[[str], None]
) -> Node:
    """Merge the documents that apply to a profile, or to several that are separated by commas.

    Raises:
        FormatError: The profile is missing or unknown, or a document is invalid.
    """
    if len(documents) == 1 and not profile:
        return documents[0].root
    if len(documents) > DOCUMENTS_MAX:
        problem = f"more than {DOCUMENTS_MAX} documents: split the file"
        raise FormatError(problem, documents[DOCUMENTS_MAX].line)
    tables = [_checked(document) for document in documents]
    conditions = [_condition(table) for table in tables]
    groups = [name for table in tables for name in _members(table) if name]
    known = list(dict.fromkeys([DEFAULT, *_NAME.findall(",".join(conditions)), *groups]))
    if not profile:
        raise ProfileError("multiple documents", known, documents[1].line)
    active = {name.strip() for name in profile.split(",")}
    if unknown := active.difference(known):
        raise ProfileError(f'unknown profile "{escape_text(min(unknown))}"', known)
    applied = []
    lines = [document.line for document in documents]
    active = _with_members(active, list(zip(tables, conditions, lines, strict=True)), warn)
    for table, condition, line in zip(tables, conditions, lines, strict=True):
        if condition and not _Expression(condition, active, line).matches():
            continue
        if _needs_platform(table):
            warn(f"the document on line {line} is skipped, because it depends on a cloud platform")
        else:
            applied.append(table)
    return _merged(applied)


def _with_members(
    chosen: set[str], documents: Sequence[tuple[Table, str, int]], warn: Callable[[str], None]
) -> set[str]:
    """Add the profiles that the file activates or includes, and the members of each active group.

    Spring reads them from the documents without a condition. Before Spring Boot 2.4, a profile's
    own document could include others too.
    """
    members: dict[str, list[str]] = {}
    shared: dict[str, list[str]] = {}
    included: list[str] = []
    conditional = []
    for table, condition, line in documents:
        if _needs_platform(table):
            continue
        own = _members(table)
        if condition:
            conditional.append((condition, line, own.get("", [])))
        else:
            included += own.pop("", [])
            members |= own
            shared |= _strings_by_name(table)
    names = _ProfileNames(shared, warn)
    pending = list(chosen)
    if chosen == {DEFAULT} and (own_choice := names.resolve(shared.get(_ACTIVE, []))):
        warn(f"{_ACTIVE} activates {escape_text(', '.join(own_choice))}")
        pending = own_choice
    if more := names.resolve(included):
        # An included profile is active, so the default one is not.
        pending = [*more, *(name for name in pending if name != DEFAULT)]
    if pending == [DEFAULT]:
        pending = names.resolve(shared.get(_DEFAULTS, [DEFAULT]))
    active: set[str] = set()
    while pending:
        while pending:
            active.add(name := pending.pop())
            pending += names.resolve(members.pop(name, []))
        for condition, line, strings in conditional:
            if strings and _Expression(condition, active, line).matches():
                pending += set(names.resolve(strings)) - active
    return active


class _ProfileNames:
    """Reads lists of profiles, whose placeholders may name the ``shared`` properties."""

    def __init__(self, shared: Mapping[str, list[str]], warn: Callable[[str], None]) -> None:
        self._shared = {name: ",".join(strings) for name, strings in shared.items()}
        self._warn = warn
        self._reported: set[str] = set()

    def resolve(self, strings: Iterable[str]) -> list[str]:
        """Return the profiles as Spring would without environment variables.

        Raises:
            FormatError: A placeholder has no value, or is nested.
        """
        text = _PLACEHOLDER.sub(self._value, ",".join(strings))
        if "${" in text:
            raise FormatError(
                "a placeholder under spring.profiles has no value in this file, or is nested: "
                "replace it with the profile's name, or give it a default, as in ${DB:postgres}"
            )
        return _NAME.findall(text)

    def _value(self, placeholder: re.Match[str]) -> str:
        name, default = placeholder[1], placeholder[2]
        if (value := self._shared.get(spring_property(name))) is not None:
            # Each use repeats the value, so a long one would multiply the file's size.
            return value if len(value) <= _VALUE_MAX else placeholder[0]
        if default is not None and name not in self._reported:
            self._reported.add(name)
            self._warn(f"profiles use the default of {escape_text(name)}, whatever its variable is")
        return placeholder[0] if default is None else default


def _strings_by_name(table: Table) -> dict[str, list[str]]:
    """Return the text of each of a document's properties, or that of its items."""
    strings: dict[str, list[str]] = {}
    for name, _, entry in _properties(table):
        strings.setdefault(name, []).extend(_strings(entry))
    return strings


def _members(table: Table) -> dict[str, list[str]]:
    """Return the profiles in each of a document's groups. The included ones have the name ""."""
    members: dict[str, list[str]] = {}
    for name, path, entry in _properties(table):
        if name == _INCLUDE or name.startswith(_GROUP):
            group = "".join(list_name(".".join(path)).split(".", 3)[3:])
            members.setdefault(group, []).extend(_strings(entry))
    return members


def _needs_platform(table: Table) -> bool:
    return any(name == _PLATFORM for name, _, _ in _properties(table))


def _checked(document: FileDocument) -> Table:
    if not isinstance(document.root, Table):
        raise FormatError("expected 'name: value' lines in each document", document.line)
    # Merging would hide duplicate keys.
    flatten(document.root)
    return document.root


def _entries(table: Table, parent: Path = ()) -> Iterator[tuple[Path, Entry]]:
    for entry in table.entries:
        path = (*parent, entry.name.decode(errors="surrogateescape"))
        yield path, entry
        if isinstance(entry.value, Table):
            yield from _entries(entry.value, path)


def _properties(table: Table) -> Iterator[tuple[str, Path, Entry]]:
    for path, entry in _entries(table):
        if not (isinstance(entry.value, Table) and entry.value.entries):
            yield spring_property(".".join(path)), path, entry


def _condition(table: Table) -> str:
    """Return a document's profile expressions, separated by commas."""
    entries = (entry for name, _, entry in _properties(table) if name in _CONDITIONS)
    return ",".join(*_strings(entry) for entry in entries)


def _strings(entry: Entry) -> list[str]:
    items = entry.value if isinstance(entry.value, list) else [entry.value]
    return [item.text.decode(errors="replace") for item in items if isinstance(item, Scalar)]


def _merged(tables: Sequence[Table]) -> Table:
    """Merge documents as Spring does, without their conditions."""
    layers = [
        [Setting(at, entry) for name, at, entry in _properties(table) if name not in _CONDITIONS]
        for table in tables
    ]
    originals = {path: entry for table in reversed(tables) for path, entry in _entries(table)}

    try:
        merge = Merge(layers, "properties", as_written=True)
        return _table_of(document_of(merge.settings(_is_heading)), (), originals)
    except ValueError as error:
        raise FormatError(str(error)) from None


def _table_of(mapping: dict[str, Any], parent: Path, originals: dict[Path, Entry]) -> Table:
    entries = []
    for name, child in mapping.items():
        path, encoded = (*parent, name), name.encode(errors="surrogateescape")
        if isinstance(child, Entry):
            entries.append(child._replace(name=encoded))
        else:
            original = originals.get(path, Entry(encoded, []))
            entries.append(original._replace(value=_table_of(child, path, originals)))
    return Table(entries)


def _is_heading(entry: Entry) -> bool:
    value = entry.value
    return value.literal == "null" if isinstance(value, Scalar) else isinstance(value, Table)


class _Expression:
    """A profile expression, such as ``prod & (eu | !us)``. A comma means "or"."""

    def __init__(self, text: str, active: Collection[str], line: int) -> None:
        self._tokens = deque(_TOKEN.findall(text))
        self._active = active
        self._line = line

    def matches(self) -> bool:
        self._require(is_valid=len(self._tokens) <= EXPRESSION_TOKENS_MAX)
        result = self._any()
        self._require(is_valid=not self._tokens)
        return result

    def _any(self) -> bool:
        result = self._all()
        while self._accept("|") or self._accept(","):
            result |= self._all()
        return result

    def _all(self) -> bool:
        result = self._operand()
        while self._accept("&"):
            result &= self._operand()
        return result

    def _operand(self) -> bool:
        if self._accept("!"):
            return not self._operand()
        if self._accept("("):
            result = self._any()
            self._require(is_valid=self._accept(")"))
            return result
        self._require(is_valid=bool(self._tokens and _NAME.match(self._tokens[0])))
        return self._tokens.popleft() in self._active

    def _accept(self, token: str) -> bool:
        if not self._tokens or self._tokens[0] != token:
            return False
        self._tokens.popleft()
        return True

    def _require(self, *, is_valid: bool) -> None:
        if not is_valid:
            raise FormatError(
                f"invalid profile expression: expected at most {EXPRESSION_TOKENS_MAX} names and "
                "operators, as in 'prod & (eu | !us)'",
                self._line,
            )
