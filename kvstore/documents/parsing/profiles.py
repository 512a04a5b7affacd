"""Selects a profile from a Spring file with several documents.

A document applies if it has no ``spring.config.activate.on-profile``, or if that expression matches
the chosen profiles. Later documents override earlier ones.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final, NamedTuple

from kvstore.documents.parsing.nested import Entry, FormatError, Node, Scalar, Table, flatten
from kvstore.util.quoting import escape_text

DOCUMENTS_MAX: Final = 64
EXPRESSION_TOKENS_MAX: Final = 128
DEFAULT: Final = "default"
"""Spring's name for the profile that is active if no other is."""

_CONDITIONS: Final = (b"spring.config.activate.onprofile", b"spring.profiles")
"""The second is the spelling before Spring Boot 2.4."""
_PLATFORM: Final = b"spring.config.activate.oncloudplatform"
_INCLUDES: Final = (b"spring.profiles.include", b"spring.profiles.group.")
_NAME: Final = re.compile(r"[^\s,|&!()]+")
_TOKEN: Final = re.compile(rf"{_NAME.pattern}|\S")
_INDEX: Final = re.compile(rb"\[[0-9]+\].*")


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
    known = list(dict.fromkeys([DEFAULT, *_NAME.findall(",".join(conditions))]))
    if not profile:
        raise ProfileError("multiple documents", known, documents[1].line)
    active = {name.strip() for name in profile.split(",")}
    if unknown := active.difference(known):
        raise ProfileError(f'unknown profile "{escape_text(min(unknown))}"', known)
    result = Table([])
    for (_, line), table, condition in zip(documents, tables, conditions, strict=True):
        if condition and not _Expression(condition, active, line).matches():
            continue
        names = {name for name, _ in _properties(table)}
        if _PLATFORM in names:
            warn(f"the document on line {line} is skipped, because it depends on a cloud platform")
            continue
        if any(name.startswith(_INCLUDES) for name in names):
            warn("profile groups and includes are not followed: list each profile, as in prod,db")
        result = _merged(result, _without(table, _CONDITIONS), names)
    return result


def _checked(document: FileDocument) -> Table:
    if not isinstance(document.root, Table):
        raise FormatError("expected 'name: value' lines in each document", document.line)
    # Merging would hide duplicate keys.
    flatten(document.root)
    return document.root


def _property_name(parent: bytes, name: bytes) -> bytes:
    """Spell a name as Spring compares it. A list is one property, which is replaced whole."""
    return parent + _INDEX.sub(b"", name).lower().translate(None, b"-_")


def _properties(table: Table, parent: bytes = b"") -> Iterator[tuple[bytes, Node]]:
    for entry in table.entries:
        name = _property_name(parent, entry.name)
        if isinstance(entry.value, Table):
            yield from _properties(entry.value, name + b".")
        else:
            yield name, entry.value


def _condition(table: Table) -> str:
    """Return a document's profile expressions, separated by commas."""
    return ",".join(
        item.text.decode(errors="replace")
        for name, value in _properties(table)
        if name in _CONDITIONS
        for item in (value if isinstance(value, list) else [value])
        if isinstance(item, Scalar)
    )


def _without(table: Table, names: Collection[bytes]) -> Table:
    return _merged(table, Table([]), names)


def _merged(
    base: Table, override: Table, replaced: Collection[bytes], parent: bytes = b""
) -> Table:
    """Override entries in place, and drop the other spellings of the ``replaced`` properties."""
    overrides = {entry.name: entry for entry in override.entries}
    entries: list[Entry] = []
    for entry in base.entries:
        name = _property_name(parent, entry.name)
        later = overrides.pop(entry.name, None)
        children = Table([]) if later is None else later.value
        if isinstance(entry.value, Table) and isinstance(children, Table):
            table = _merged(entry.value, children, replaced, name + b".")
            if table.entries or not entry.value.entries:
                entries.append(entry._replace(value=table))
        elif later is not None:
            entries.append(later)
        elif name not in replaced:
            entries.append(entry)
    return Table([*entries, *overrides.values()])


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
