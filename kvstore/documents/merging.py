"""The merge of layers, for every format, typed settings, ``kvstore run`` and Spring profiles.

A layer is a list of *settings*, one for each leaf. ``Merge`` takes each property from the last
layer that sets it, in any spelling. The result is again a list of settings, which know their
keys, so a document and its explanation have one source.

In JSON and YAML, a name holds either a value or other names. In a flat format, it can hold both::

    earlier        later              nested             flat
    db: {url: a}   db.url: b          db: {url: b}       the same
    db: {url: a}   db:                db: {url: a}       the same
    db: {url: a}   db: null           db: null           db: {url: a}
    log: WARN      log: {sql: INFO}   log: {sql: INFO}   log: WARN, log.sql: INFO
    ids: [1, 2]    ids[0]: 3          ids: [3]           the same, as in Spring
    ids: [1, 2]    ids[1]: 3          ids: [1, 3]        the same; Spring rejects such a gap
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from kvstore.documents.list_items import Item, has_gap, item_paths, with_inherited_types, with_items
from kvstore.documents.properties import PROPERTY_OF, Path, item_steps, list_name

NAME_CHARACTERS_MAX: Final = 64 * 1024 * 1024
"""The total length of the dotted names, each of which repeats the names of its parents."""
_FOLDER_CHARACTERS_MAX: Final = 256
"""Dotted names move only into objects with a name this short, which bounds the work for each."""
_STEP: Final = 32
"""The names per tick in the loops where a tick costs more than a name."""


class Setting(NamedTuple):
    """One leaf of a document: a plain value, a list or an empty object.

    Attributes:
        keys: The key that provides the value. A list may have more, for its other items.
        overrides: The settings that this one replaces, the latest first.
        is_dotted: Whether it comes from a properties file, whose dots separate levels.
        is_untyped: Whether its key is plain text, without a recorded type.
        is_bare: Whether it is a name without a value, such as ``db:``. It is null, but unlike a
            written null, it hides no object.
    """

    path: Path
    value: Any
    keys: tuple[bytes, ...] = ()
    overrides: tuple[Setting, ...] = ()
    is_dotted: bool = False
    is_untyped: bool = False
    is_bare: bool = False

    @property
    def name(self) -> str:
        """The dotted name, which all spellings of the path share."""
        return ".".join(self.path)

    def overriding(self, earlier: Iterable[Setting]) -> Setting:
        """Record that this setting replaces others, and whatever those have replaced."""
        overrides = list(self.overrides)
        for each in earlier:
            overrides += [each._replace(overrides=()), *each.overrides]
        return self._replace(overrides=tuple(overrides))


class ItemProblem(NamedTuple):
    """A layer's items that drop values of an earlier list, or (with a count of 0) do not fit it."""

    item: Setting
    earlier: Setting
    dropped_count: int


def is_heading(value: Any) -> bool:
    """Recognize a value such as the null of ``db:``, which in a flat format yields to ``db.a``."""
    return value is None or isinstance(value, dict)


class Merge:
    """Some layers, merged by the rules of one format.

    Args:
        layers: The settings of each layer, in order.
        format_name: The format, which decides whether ``maxSize`` overrides ``max-size``.
        tick: Called for each step of the work. It may raise to stop the merge.
        as_written: Keep each override's own spelling, because the result is stored as keys.
        start: A merge of the first layers by the same rules, whose work need not be repeated.

    Attributes:
        item_problems: The overrides of list items that deserve a warning.

    Raises:
        ValueError: The names are too long.
    """

    def __init__(
        self,
        layers: Sequence[Sequence[Setting]],
        format_name: str = "json",
        tick: Callable[[], None] = lambda: None,
        *,
        as_written: bool = False,
        start: Merge | None = None,
    ) -> None:
        self._is_flat = format_name in PROPERTY_OF
        self._property_of = PROPERTY_OF.get(format_name, list_name)
        self._tick = tick
        self._as_written = as_written
        self._layers = layers
        self._settings: dict[Path, Setting] = {}
        self._children: dict[Path, dict[Path, None]] = {(): {}}
        """The names in each object. A name outlives its setting, so that it keeps its position."""
        self._places: dict[str, dict[Path, None]] = {}
        """The places at which each property has been set. A list's items are one property."""
        self._characters = 0
        self._folders = _folders_of(layers, tick)
        self.item_problems: list[ItemProblem] = []
        merged_count = 0 if start is None else self._resume(start)
        for layer in layers[merged_count:]:
            self._add(layer)

    def _resume(self, start: Merge) -> int:
        """Copy the state of another merge if possible, and return how many layers it covers."""
        # The names of a properties file also move into the objects of later layers.
        if start._folders != self._folders and has_dotted(start._layers):
            return 0
        self._settings, self._places = start._settings.copy(), start._places.copy()
        for path, children in start._children.items():
            self._tick()
            self._children[path] = children.copy()
        self._characters, self.item_problems = start._characters, start.item_problems.copy()
        return len(start._layers)

    def settings(self, yields: Callable[[Any], bool] = is_heading) -> list[Setting]:
        """Return the result in the document's order. No path is below another one.

        Raises:
            ValueError: One layer has two values for a name that can have only one spelling.
        """
        settings, has_parent_values = [], False
        for setting in self._below(()):
            if setting.path in self._children and self._below(setting.path):
                if yields(setting.value):
                    continue
                has_parent_values = True
            settings.append(setting)
        return _side_by_side(settings, self._tick) if has_parent_values else settings

    def leaves(self) -> list[Setting]:
        """Return the settings that no layer overrides, before any two spellings are compared."""
        return self._below(())

    def _below(self, parent: Path) -> list[Setting]:
        """Return the settings below a name, in the document's order."""
        settings = []
        for position, path in enumerate(self._children[parent]):
            if not position % _STEP:
                self._tick()
            if setting := self._settings.get(path):
                settings.append(setting)
            if path in self._children:
                settings += self._below(path)
        return settings

    def _add(self, layer: Sequence[Setting]) -> None:
        groups: dict[str, list[Setting]] = {}
        for setting in layer:
            self._tick()
            self._characters += len(name := setting.name)
            if self._characters > NAME_CHARACTERS_MAX:
                raise ValueError(f"its names exceed {NAME_CHARACTERS_MAX >> 20} MiB; shorten them")
            groups.setdefault(self._property_of(name), []).append(setting)
        occupied = _Occupied(layer, self._tick)
        results: dict[Path, tuple[str, Setting]] = {}
        for name, group in groups.items():
            # A copy, because the merge that this one resumes may have the same dictionary.
            places = self._places[name] = dict(self._places.get(name, {}))
            for path, setting in self._override(places, group, occupied):
                results[path] = name, setting
        for setting in layer:
            if setting.path in results:
                self._insert(*results[setting.path])

    def _override(
        self, places: Iterable[Path], group: list[Setting], occupied: _Occupied
    ) -> Iterator[tuple[Path, Setting]]:
        """Remove the earlier values of one property, and yield its new ones by written path."""
        earlier = [self._settings[path] for path in places if path in self._settings]
        paths = [setting.path for setting in group]
        if earlier and not self._as_written and all(item_steps(each.name) for each in group):
            group, earlier = self._combine_items(group, earlier, occupied)
        # An earlier value counts as overridden by its namesake, or else by the first new one.
        positions = {setting.name: position for position, setting in enumerate(group)}
        replaced: list[list[Setting]] = [[] for _ in group]
        for old in earlier:
            del self._settings[old.path]
            replaced[positions.get(old.name, 0)].append(old)
        for path, setting, olds in zip(paths, group, replaced, strict=False):
            self._tick()
            place = self._reconciled(setting, olds, occupied)
            placed = setting if place == setting.path else setting._replace(path=place)
            if setting.is_bare and not self._is_flat and [old.value for old in olds] == [{}]:
                placed = placed._replace(value={})
            yield path, placed.overriding(olds) if olds else placed

    def _reconciled(self, setting: Setting, earlier: list[Setting], occupied: _Occupied) -> Path:
        """Return the one spelling of a setting's property, unless its own layer is in the way.

        That is the spelling of the value that it overrides. A new name from a properties file
        moves into the objects that other layers have: ``db.user`` joins ``db: {url: a}``.
        """
        name = setting.name
        places = [old.path for old in earlier if old.name == name]
        if self._as_written or setting.path in places:
            return setting.path
        end = _FOLDER_CHARACTERS_MAX + 1
        while setting.is_dotted and (end := name.rfind(".", 0, end)) > 0:
            if len(folder := self._folders.get(name[:end], ())) >= len(setting.path):
                places.append((*folder, name[end + 1 :]))
        return next(filter(occupied.claim, places), setting.path)

    def _combine_items(
        self, group: list[Setting], earlier: list[Setting], occupied: _Occupied
    ) -> tuple[list[Setting], list[Setting]]:
        """Return the settings that a layer's items amount to, and those that they replace.

        Items without a gap replace the earlier list, even if they cannot form one, as ``a[0]``
        and ``a[0].b`` cannot. Items with a gap can only update it.
        """
        first, items, tick = group[0], _items_of(group), self._tick
        whole = next((old for old in earlier if not item_steps(old.name)), None)
        sources = group
        typed_items = with_inherited_types(items, _items_of(earlier), tick)
        if (value := with_items([], typed_items, tick)) is not None or not has_gap(items, tick):
            if dropped := item_paths(_items_of(earlier), tick) - item_paths(items, tick):
                self.item_problems.append(ItemProblem(first, earlier[0], len(dropped)))
            if whole is None or value is None:
                return group, earlier
        elif whole is not None and (value := with_items(whole.value, items, tick)) is not None:
            kept = item_paths([Item("", value)], tick)
            if dropped := item_paths(_items_of(earlier), tick) - kept:
                self.item_problems.append(ItemProblem(first, whole, len(dropped)))
            sources = [*group, whole]
        else:
            if whole is not None:
                self.item_problems.append(ItemProblem(first, whole, 0))
            steps = {item_steps(each.name) for each in group}
            return group, [old for old in earlier if item_steps(old.name) in steps]
        keys = tuple(dict.fromkeys(*each.keys for each in sources))
        depth = next(at for at, name in enumerate(first.path) if item_steps(name))
        path = (*first.path[:depth], list_name(first.path[depth]))
        # The same layer may have an object with the list's name.
        return ([Setting(path, value, keys)] if occupied.claim(path) else group), earlier

    def _insert(self, name: str, setting: Setting) -> None:
        self._tick()
        path: Path = ()
        conflicts = []
        for step in setting.path:
            if path in self._settings:
                conflicts.append(self._settings[path])
            siblings = self._children.setdefault(path, {})
            path += (step,)
            siblings[path] = None
        hides = not (self._is_flat or setting.is_bare or isinstance(setting.value, dict))
        if hides and path in self._children:
            conflicts += self._below(path)
        if conflicts and not self._is_flat:
            setting = setting.overriding(conflicts)
            for each in conflicts:
                del self._settings[each.path]
        self._settings[path] = setting
        self._places[name][path] = None


class _Occupied:
    """The paths of one layer, to which or below which none of its other settings may move."""

    def __init__(self, layer: Sequence[Setting], tick: Callable[[], None]) -> None:
        self._values: set[Path] = set()
        self._objects: set[Path] = set()
        for setting in layer:
            tick()
            self._add(setting.path)

    def claim(self, path: Path) -> bool:
        above = (path[:end] for end in range(1, len(path) + 1))
        if path in self._objects or not self._values.isdisjoint(above):
            return False
        self._add(path)
        return True

    def _add(self, path: Path) -> None:
        self._values.add(path)
        while (path := path[:-1]) and path not in self._objects:
            self._objects.add(path)


def document_of(settings: Iterable[Setting], tick: Callable[[], None] = lambda: None) -> Any:
    """Nest the result of a merge."""
    root: dict[str, Any] = {}
    folder: Path = ()
    parent = root
    for position, setting in enumerate(settings):
        if not position % _STEP:
            tick()
        path = setting.path
        if path[:-1] != folder:
            folder, parent = path[:-1], root
            for name in folder:
                parent = parent.setdefault(name, {})
        parent[path[-1]] = setting.value
    return root


def values_by_path(document: Mapping[str, Any], parent: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each leaf of an object."""
    for name, value in document.items():
        if value and isinstance(value, dict):
            yield from values_by_path(value, (*parent, name))
        else:
            yield (*parent, name), value


def _items_of(settings: Iterable[Setting]) -> list[Item]:
    return [Item(each.name, each.value, each.is_untyped) for each in settings]


def has_dotted(layers: Sequence[Sequence[Setting]]) -> bool:
    """Return whether any setting comes from a properties file."""
    return any(each.is_dotted for layer in layers for each in layer)


def _folders_of(layers: Sequence[Sequence[Setting]], tick: Callable[[], None]) -> dict[str, Path]:
    """Return the objects into which the names of properties files move, by dotted name."""
    folders: dict[str, Path] = {}
    if len(layers) > 1 and has_dotted(layers):
        for parent in dict.fromkeys(each.path[:-1] for layer in layers for each in layer):
            tick()
            for end in range(1, len(parent) + 1):
                if len(name := ".".join(parent[:end])) > _FOLDER_CHARACTERS_MAX:
                    break
                folders.setdefault(name, parent[:end])
    return folders


def _side_by_side(settings: Sequence[Setting], tick: Callable[[], None]) -> list[Setting]:
    """Move each setting that is below a value beside it: ``log/sql`` becomes ``log.sql``."""
    owners: dict[Path, Setting] = {}
    for setting in sorted(settings, key=lambda each: (len(each.name), each.path)):
        tick()
        if owners.setdefault(_beside(setting.path, owners), setting).value != setting.value:
            raise ValueError(f"{setting.name[:200]!r} is set twice; remove one")
    places = {setting.path: place for place, setting in owners.items()}
    return [each._replace(path=places[each.path]) for each in settings if each.path in places]


def _beside(path: Path, taken: Collection[Path]) -> Path:
    """Join each name that holds a value to the next one, with a dot."""
    place = path[:1]
    for name in path[1:]:
        place = (*place[:-1], f"{place[-1]}.{name}") if place in taken else (*place, name)
    return place
