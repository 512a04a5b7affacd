"""The assembly of layered keys into one JSON document, as a policy's schema reads them."""

import hashlib
import re
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial, reduce
from itertools import accumulate, chain, groupby
from typing import Any, Final, NamedTuple, Protocol

from kvstore.documents.dotnet import DOTNET, beside_lists, dotnet_settings
from kvstore.documents.hints import NO_HINT, Hint
from kvstore.documents.keys import is_folder_marker
from kvstore.documents.type_markers import folded
from kvstore.documents.values import (
    DEPTH_MAX,
    ParseError,
    Unquoted,
    WrittenFloat,
    WrittenInt,
    bare_paths,
    parse_document,
    parse_scalar,
    parse_spelled,
    unquoted_kind,
    without_newline,
)
lazy from kvstore.documents.merging import Merge, Setting, document_of, has_dotted
lazy from kvstore.documents.properties import (
    PROPERTY_OF,
    Path,
    dotted_key,
    is_spring_condition,
    spellings_in,
)
lazy from kvstore.documents.schema_shape import Shape, type_name

EXTENSIONS: Final = (".json", ".yaml", ".yml")
"""Without a schema or a type, a key with one of these endings holds a document."""
NOT_AN_OBJECT: Final = "a key above this one holds a value that is not an object"
UNCHECKED = sentinel("UNCHECKED")
"""A value that is present and satisfies every rule. It stands for one that is checked elsewhere."""

_LEADING_ZERO: Final = re.compile(r"\s*[-+]?0[0-9]")
KIND_DESCRIPTIONS: Final = {
    "boolean": "true or false",
    "json": "a list or an object",
    "null": "null",
    "number": "a number",
}
INHERITED_KINDS: Final = {
    bool: "boolean",
    int: "number",
    float: "number",
    WrittenFloat: "number",
    WrittenInt: "number",
    list: "json",
    dict: "json",
}
_CONTAINERS: Final = frozenset({"object", "array"})

RETYPING_ADVICE: Final = "; correct it, or apply a file with the new type"
"""The end of a ``type_warning``. The console has a field for the type instead."""


class NestingError(ValueError):
    """A key is below a value that is not an object."""

    def __init__(self, key: bytes) -> None:
        super().__init__(f"{_quoted(key)}: {NOT_AN_OBJECT}")
        self.key = key


class Layer(NamedTuple):
    """The values under one prefix and their hints, by relative key."""

    prefix: bytes
    values: Mapping[bytes, bytes]
    hints: Mapping[bytes, Hint]

    @classmethod
    def of(
        cls,
        prefix: bytes,
        values: Mapping[bytes, bytes],
        hints: Mapping[bytes, str],
        tick: Callable[[], None] = lambda: None,
    ) -> Layer:
        """Return the layer of some stored keys, whose type markers become hints."""
        decoded = {}
        for key, hint in hints.items():
            tick()
            decoded[key] = Hint.decode(hint)
        return cls(prefix, *folded(values, decoded, tick))


class _Entry(NamedTuple):
    path: list[str]
    key: bytes
    data: bytes
    hint: Hint


class TypedLayer:
    """A layer whose values are parsed.

    Attributes:
        document: Its object.
        sources: The value of each key by its path, which several keys may share.
        hints: Its hints, including inherited ones.
        valid_stack: The layers with which it last formed a document that satisfies the schemas.
    """

    def __init__(
        self,
        document: Any,
        sources: dict[Path, list[tuple[_Entry, Any]]],
        hints: Mapping[bytes, Hint],
    ) -> None:
        self.document = document
        self.sources = sources
        self.hints = hints
        self.valid_stack: list[weakref.ref[TypedLayer]] = []
        self._settings: list[Setting] | None = None
        self._has_condition: bool | None = None

    def settings(self, tick: Callable[[], None]) -> list[Setting]:
        """Return its leaves."""
        if self._settings is None:
            self._settings = _settings_of(self, tick)
        return self._settings

    def has_condition(self, tick: Callable[[], None]) -> bool:
        """Check whether it has one of Spring's conditions."""
        if self._has_condition is None:
            paths = (each.path for each in self.settings(tick))
            self._has_condition = any(map(is_spring_condition, paths))
        return self._has_condition


class LayerStack:
    """A parsed layer on top of the earlier ones, from which it inherits types.

    Documents that begin with the same layers share a stack, on any thread. A derived value is
    therefore stored only when it is complete, and is never modified.

    Attributes:
        below: The stack of the earlier layers, or None if this one is empty.
        layers: The parsed layers, in order.
        size_bytes: An estimate of the memory of all of them, if the stack is shared.
    """

    def __init__(self, below: LayerStack | None = None, top: TypedLayer | None = None) -> None:
        self.below = below
        self.layers: tuple[TypedLayer, ...] = (*below.layers, top) if below and top else ()
        self.size_bytes = 0
        self._inherited: _InheritedHints | None = None
        self._outline = b""
        self._merges: dict[object, Merge] = {}
        self._roots: frozenset[str] | None = None

    @property
    def is_valid(self) -> bool:
        """Whether the merge of the layers is known to satisfy the schemas."""
        checked = self.layers[-1].valid_stack if self.layers else []
        return bool(checked) and tuple(each() for each in checked) == self.layers

    def mark_valid(self) -> None:
        """Record that the merge satisfies the schemas, for all stacks of the same layers."""
        if self.layers:
            self.layers[-1].valid_stack = [weakref.ref(each) for each in self.layers]

    def roots(self, tick: Callable[[], None]) -> frozenset[str]:
        """Return the first word of each property's name, which all its nested spellings share."""
        if self._roots is None:
            roots = set()
            for setting in chain(*self.settings(tick)):
                tick()
                roots.add(_root_of(setting.path[0]))
            self._roots = frozenset(roots)
        return self._roots

    def parse(self, layer: Layer, shape: Shape, tick: Callable[[], None]) -> TypedLayer:
        """Parse a further layer."""
        inherited = self.hints(tick).applied(layer, tick).hints
        earlier = [each.document for each in reversed(self.layers)]
        return _parse_layer(layer, inherited, earlier, shape, tick)

    def outline(self, tick: Callable[[], None]) -> bytes:
        """Return a hash of the names, types and hints. ``parse`` depends on no other value."""
        if self.below is not None and not self._outline:
            top, digest = self.layers[-1], hashlib.blake2b(self.below.outline(tick))
            for part in chain(_outline_of(top.document), top.hints.items()):
                tick()
                digest.update(ascii(part).encode())
            self._outline = digest.digest()
        return self._outline

    def settings(self, tick: Callable[[], None]) -> list[list[Setting]]:
        """Return the leaves of each layer."""
        return [layer.settings(tick) for layer in self.layers]

    def merge(self, format_name: str, tick: Callable[[], None]) -> Merge | None:
        """Return the start of a merge with further layers, unless the stack is empty."""
        if self.below is None:
            return None
        if (rules := PROPERTY_OF.get(format_name)) not in self._merges:
            start = self.below.merge(format_name, tick)
            self._merges[rules] = Merge(self.settings(tick), format_name, tick, start=start)
        return self._merges[rules]

    def hints(self, tick: Callable[[], None]) -> _InheritedHints:
        """Return the hints that a further layer inherits."""
        if self.below is None:
            return _InheritedHints({}, {})
        if self._inherited is None:
            self._inherited = self.below.hints(tick).extended(self.layers[-1].hints, tick)
        return self._inherited


class SharedStacks(Protocol):
    """The stacks that documents with the same shape share."""

    def stack_of(
        self,
        layers: tuple[Layer, ...],
        below: LayerStack,
        parse: Callable[[], TypedLayer],
        *,
        is_last: bool,
    ) -> LayerStack:
        """Return the stack of a document's first layers, of which ``parse`` reads the last."""


class ParsedLayers:
    """The typed objects of some layers, and their merge.

    Args:
        layers: The layers, in order.
        shape: Decides which dots in a key nest, and the type of each value before its hint does.
        tick: Called for each step of the work. It may raise to stop it.
        shared: The stacks that other documents have parsed with the same shape.

    Raises:
        ValueError: A value cannot be parsed. The message names its key.
    """

    def __init__(
        self,
        layers: Iterable[Layer],
        shape: Shape,
        tick: Callable[[], None] = lambda: None,
        shared: SharedStacks | None = None,
    ) -> None:
        self._shape = shape
        self._tick = tick
        self._merges: dict[object, Merge] = {}
        self._is_shared = shared is not None
        self.stack = LayerStack()
        leading: tuple[Layer, ...] = ()
        layers = tuple(layers)
        for layer in layers:
            leading += (layer,)
            parse = partial(self.stack.parse, layer, shape, tick)
            if shared is None:
                self.stack = LayerStack(self.stack, parse())
            else:
                is_last = len(leading) == len(layers)
                self.stack = shared.stack_of(leading, self.stack, parse, is_last=is_last)
        self._parsed = self.stack.layers

    @property
    def is_object(self) -> bool:
        """Whether the result is an object. The key that equals a prefix may hold anything."""
        return not self._parsed or isinstance(self._parsed[-1].document, dict)

    def document(self, format_name: str = "json") -> Any:
        """Return the merged object."""
        if format_name == DOTNET and self.is_object:
            return document_of(self.settings(format_name), self._tick)
        if len(self._parsed) == 1 or not self.is_object:
            return self._parsed[-1].document
        below, tick = self.stack.below, self._tick
        layers = self.stack.settings(tick)
        if (
            below is None
            or format_name in PROPERTY_OF
            or has_dotted(layers)
            or self._omits_conditions()
        ):
            return document_of(self.settings(format_name), tick)
        layers[-1] = _with_whole_objects(self._parsed[-1], below.roots(tick), tick)
        return document_of(self._merged(layers, format_name).settings(), tick)

    def settings(self, format_name: str) -> list[Setting]:
        """Return the leaves of the merged object."""
        settings = self.merge(format_name).settings()
        if self._omits_conditions():
            settings = [each for each in settings if not is_spring_condition(each.path)]
        settings = [self._retyped(each) if each.is_dotted else each for each in settings]
        if format_name != DOTNET:
            return settings
        layer_of = {
            entry.key: position
            for position, layer in enumerate(self._parsed)
            for entry, _ in chain(*layer.sources.values())
        }
        return dotnet_settings(settings, layer_of, self._tick)

    def merge(self, format_name: str) -> Merge:
        """Return the merge by the rules of a format."""
        if format_name == DOTNET:
            layers = self.stack.settings(self._tick)
            # Without such names, the merge is that of JSON, which readers share.
            if (respelled := beside_lists(layers, self._tick)) != layers:
                return Merge(respelled, format_name, self._tick)
        if (rules := PROPERTY_OF.get(format_name)) not in self._merges:
            self._merges[rules] = self._merged(self.stack.settings(self._tick), format_name)
        return self._merges[rules]

    def _omits_conditions(self) -> bool:
        """Check for one layer's Spring condition, which must not govern the other layers."""
        return len(self._parsed) > 1 and any(it.has_condition(self._tick) for it in self._parsed)

    def _merged(self, layers: list[list[Setting]], format_name: str) -> Merge:
        below = self.stack.below
        start = below.merge(format_name, self._tick) if self._is_shared and below else None
        return Merge(layers, format_name, self._tick, start=start)

    def _retyped(self, setting: Setting) -> Setting:
        """Apply the schema of the object into which a name from a properties file has moved."""
        self._tick()
        if not isinstance(setting.value, str):
            return setting
        shape = reduce(lambda at, name: at.child(name), setting.path, self._shape)
        if not shape.names_type or "string" in (shape.types or ()):
            return setting
        try:
            value = _parse(setting.value.encode(), shape.types, self._tick)
        except ValueError as error:
            raise ValueError(f"{_quoted(setting.keys[0])}: {error}") from None
        return setting._replace(value=value)


def _root_of(name: str) -> str:
    return name.partition(".")[0].partition("[")[0]


def _with_whole_objects(
    layer: TypedLayer, earlier_roots: frozenset[str], tick: Callable[[], None]
) -> list[Setting]:
    """Return a layer's leaves, but only one setting for an object that can override nothing."""
    settings: list[Setting] = []
    for name, leaves in groupby(layer.settings(tick), lambda setting: setting.path[0]):
        tick()
        if _root_of(name) in earlier_roots:
            settings += leaves
        else:
            settings.append(Setting((name,), layer.document[name]))
    return settings


def _outline_of(value: Any, name: str = "", depth: int = 0) -> Iterator[object]:
    yield depth, name, INHERITED_KINDS.get(type(value)), _unquoted_kind_of(value)
    for child_name, child in value.items() if isinstance(value, dict) else ():
        yield from _outline_of(child, child_name, depth + 1)


def _settings_of(layer: TypedLayer, tick: Callable[[], None]) -> list[Setting]:
    """Return a layer's leaves. A key overrides the value that a file above it has at its path."""
    is_dotted = any(entry.hint.dotted for each in layer.sources.values() for entry, _ in each)
    settings = []
    bare_by_key: dict[bytes, set[Path]] = {}

    def is_bare(path: Path, entry: _Entry) -> bool:
        """Check whether a null is written without text, in its own key or in a file."""
        if len(path) == len(entry.path):
            return not entry.data.strip()
        if entry.key not in bare_by_key:
            bare_by_key[entry.key] = bare_paths(entry.data.decode(), tick)
        return path[len(entry.path) :] in bare_by_key[entry.key]

    pending: list[tuple[Path, Any, list[tuple[_Entry, Any]]]] = [((), layer.document, [])]
    while pending:
        tick()
        path, value, inherited = pending.pop()
        sources = inherited + layer.sources.get(path, [])
        if value and isinstance(value, dict):
            files = [(entry, each) for entry, each in sources if isinstance(each, dict)]
            for name, child in reversed(value.items()):
                members = [(entry, each[name]) for entry, each in files if name in each]
                pending.append(((*path, name), child, members))
        elif path:
            entry, _ = sources.pop()
            overrides = tuple(Setting(path, each, (old.key,)) for old, each in reversed(sources))
            is_untyped = not entry.hint.kind and path in layer.sources
            setting = Setting(path, value, (entry.key,), overrides, is_dotted, is_untyped)
            if value is None and is_bare(path, entry):
                setting = setting._replace(is_bare=True)
            settings.append(setting)
    return settings


def with_inherited_hints(
    layers: Iterable[Layer], tick: Callable[[], None] = lambda: None
) -> Iterator[Layer]:
    """Give each override the type and the names of the key that it replaces, unless it has any."""
    inherited = _InheritedHints({}, {})
    for layer in layers:
        typed = inherited.applied(layer, tick)
        yield typed
        inherited = inherited.extended(typed.hints, tick)


class _InheritedHints(NamedTuple):
    """The hints of earlier layers. Kinds are by dotted name, which all spellings share."""

    kinds: dict[bytes, str]
    slashes: dict[bytes, tuple[int, ...]]

    def extended(self, hints: Mapping[bytes, Hint], tick: Callable[[], None]) -> _InheritedHints:
        kinds, slashes = dict(self.kinds), dict(self.slashes)
        for key, hint in hints.items():
            tick()
            kinds[dotted_key(key)] = "" if hint.kind == "null" else hint.kind
            slashes[key] = hint.slashes
            if hint.dotted and b"[0]" in key:
                kinds[dotted_key(key.partition(b"[0]")[0])] = "json"
        return _InheritedHints(kinds, slashes)

    def applied(self, layer: Layer, tick: Callable[[], None]) -> Layer:
        kinds, slashes = self
        hints = dict(layer.hints)
        for key in layer.values if kinds else ():
            tick()
            if (kind := kinds.get(dotted_key(key))) is not None:
                own = hints.get(key, NO_HINT)
                # A key with a rank comes from a file, which decides where its names end.
                literal = own.slashes if own.rank else own.slashes or slashes.get(key, ())
                hints[key] = Hint(own.kind or kind, own.rank, literal, own.dotted)
        return layer._replace(hints=hints)


def typed_value(text: str, kind: str, tick: Callable[[], None] = lambda: None) -> Any:
    """Read a value as the type of its hint.

    Raises:
        ValueError: The text is not of that kind.
    """
    if kind == "string":
        return text
    if kind == "json":
        if isinstance(document := parse_document(text, tick), dict | list):
            return document
    elif not _LEADING_ZERO.match(text):
        value = parse_spelled(text) if text else None
        if type_name(value) == kind:
            return value
    raise ValueError(f"the value is not of type {kind}")


def is_unquoted(kind: str, value: bytes) -> bool:
    """Check whether a key's hint marks its value as a YAML file's unquoted ``no`` or ``010``."""
    return kind in ("boolean", "number") and unquoted_kind(value.decode(errors="replace")) == kind


def type_warning(kind: str, value: bytes, tick: Callable[[], None] = lambda: None) -> str:
    """Return a warning if a value does not have its key's type. It never quotes the value."""
    try:
        if kind not in ("", "string"):
            typed_value(value.decode(), kind, tick)
    except ValueError:
        return (
            f"the value is not {KIND_DESCRIPTIONS[kind]}, which is the key's type, so documents "
            f"have it as a string{RETYPING_ADVICE}"
        )
    return ""


def _parse_layer(
    layer: Layer,
    hints: Mapping[bytes, Hint],
    earlier: Sequence[Any],
    shape: Shape,
    tick: Callable[[], None],
) -> TypedLayer:
    """Parse a layer, whose ``hints`` include the inherited ones."""
    tree, hints = Tree(), dict(hints)
    sources: dict[Path, list[tuple[_Entry, Any]]] = {}
    folder: list[str] = []
    above = [shape]
    for entry in _ordered_entries(layer._replace(hints=hints), shape, tick):
        tick()
        path, key, data, hint = entry
        try:
            if len(path) > DEPTH_MAX:
                raise ValueError(f"the key has more than {DEPTH_MAX} levels")  # noqa: TRY301
            if path[:-1] != folder:
                folder = path[:-1]
                above = list(accumulate(folder, lambda at, name: at.child(name), initial=shape))
            documents = (tree.holder[""], *earlier)
            kind = hint.kind or INHERITED_KINDS.get(type(_overridden(path, documents)), "")
            own = above[-1].child(path[-1]) if path else shape
            value = read_value(data, kind, own, tick)
            name = key[len(layer.prefix) :]
            if layer.hints.get(name, NO_HINT).kind:
                if isinstance(value, Unquoted) and kind == "number":
                    # An override of the postal code 01234 is no number either.
                    hints[name] = hint._replace(kind="string")
            elif isinstance(value, str) and not own.names_type:
                value = _quoted_like_overridden(value, path, documents)
        except ValueError as error:
            raise ValueError(f"{_quoted(key)}: {error}") from None
        if not tree.add(path, value, above):
            raise NestingError(key)
        sources.setdefault(tuple(path), []).append((entry, value))
    return TypedLayer(tree.holder[""], sources, hints)


def _quoted(key: bytes) -> str:
    return repr(key.decode(errors="backslashreplace"))


def _ordered_entries(layer: Layer, shape: Shape, tick: Callable[[], None]) -> list[_Entry]:
    """Return a layer's values in the order of their ranks, but each before those below it."""
    entries = []
    for key, data in layer.values.items():
        tick()
        hint = layer.hints.get(key, NO_HINT)
        # A file's name may be empty, or end with a slash.
        if not is_folder_marker(key, data) or (key and (hint.rank or hint.kind)):
            names = [name.decode(errors="replace") for name in hint.names(key)]
            entries.append(_Entry(shape.path_of(names), layer.prefix + key, data, hint))
    entries.sort()
    if not layer.hints:
        return entries
    positions: dict[bytes, str] = {}
    parents: list[_Entry] = []
    for entry in entries:
        tick()
        while parents and entry.path[: len(parents[-1].path)] != parents[-1].path:
            parents.pop()
        positions[entry.key] = entry.hint.position
        for parent in parents:
            positions[parent.key] = min(positions[parent.key], entry.hint.position)
        parents.append(entry)
    return sorted(entries, key=lambda entry: positions[entry.key])


def _quoted_like_overridden(text: str, path: Sequence[str], documents: Sequence[Any]) -> str:
    """Leave an untyped string unquoted only above a similar one, as ``off`` is above ``on``."""
    kind = unquoted_kind(text)
    is_alike = kind and kind == _unquoted_kind_of(_overridden(path, documents))
    return Unquoted(text) if is_alike else str(text)


def _unquoted_kind_of(value: Any) -> str:
    return unquoted_kind(value) if isinstance(value, Unquoted) else ""


def _overridden(path: Sequence[str], documents: Sequence[Any]) -> Any:
    """Return a property's value in the first document that has one, or else an empty string."""
    name = ".".join(path)
    for document in documents if path else ():
        if spellings := dict(spellings_in(document, name)):
            leaves = (each for each in spellings.values() if not (each and isinstance(each, dict)))
            return spellings.get(tuple(path), next(leaves, ""))
    return ""


class Tree:
    """The object that one layer's keys form.

    Attributes:
        holder: Holds the object under the empty name, so that a key can replace it.
    """

    def __init__(self) -> None:
        self.holder: dict[str, Any] = {"": {}}
        self._own: dict[int, dict[str, Any]] = {}

    def add(self, path: Sequence[str], value: Any, shapes: Sequence[Shape] = ()) -> bool:
        """Add a key after those above it, and return False if one of them is not an object.

        Such a value is replaced instead if its level's entry in ``shapes`` names no type.
        """
        parent, name = self.holder, ""
        for depth, following in enumerate(path):
            child = parent.get(name)
            if child is None:
                # An empty ``db:`` is only the heading of the keys below it.
                child = {}
            if not isinstance(child, dict) and (not shapes or shapes[depth].types is not None):
                return child is UNCHECKED
            if id(child) not in self._own:
                # Parsed values share objects through YAML aliases.
                child = parent[name] = dict(child) if isinstance(child, dict) else {}
                self._own[id(child)] = child
            parent, name = child, following
        parent[name] = value
        return True


def read_value(data: bytes, kind: str, shape: Shape, tick: Callable[[], None]) -> Any:
    """Read a value as the type of its schema, or else of its hint. Raises ``ValueError``."""
    # The value may have been replaced by one of another type.
    with suppress(ValueError):
        if is_unquoted(kind, data):
            if not shape.names_type:
                return Unquoted(data.decode())
            kind = "string"
        if kind and not shape.names_type:
            return typed_value(data.decode(), kind, tick)
        # Where a schema allows both, "007" stays a string.
        is_text = kind == "string" and kind in (shape.types or ())
        if is_text and isinstance(parse_scalar(text := data.decode()), int | float):
            return text
        if is_text and not data and shape.allows_empty_string():
            return ""
    return _parse(data, shape.types, tick)


def _parse(data: bytes, types: frozenset[str] | None, tick: Callable[[], None]) -> Any:
    """Read a value as a document, a scalar or a string: the first that the types allow."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        if types is None:
            # Probably a binary key that the model does not use.
            return None
        raise ValueError("the value is not UTF-8 text") from None
    if types is not None and types & _CONTAINERS and types <= _CONTAINERS | {"null"}:
        return parse_document(text, tick)
    if types is None or types & _CONTAINERS:
        try:
            if isinstance(document := parse_document(text, tick), dict | list):
                return document
        except ParseError:
            if types is not None and "string" not in types and text.lstrip()[:1] in ("{", "["):
                raise
    value, plain = parse_scalar(text), without_newline(text)
    if types is None:
        return plain if isinstance(value, str) else value
    if isinstance(value, float) and "string" in types and Decimal(text) != Decimal(repr(value)):
        # A Decimal field accepts both, and only the string keeps every digit.
        return plain
    if not isinstance(value, str) and type_name(value) in types:
        return value
    return None if not plain and "null" in types else plain
