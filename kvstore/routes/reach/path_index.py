"""An index of path patterns, which finds those that have a path in common with another."""

from collections.abc import Iterable, Iterator

from kvstore.routes.table.matchers import PathPattern


class _Node[T]:
    """The values whose patterns begin with the same segments.

    Attributes:
        exact: The values whose pattern ends here.
        open: The values whose pattern ends here in ``*``.
        all: The values whose pattern ends here or below.
    """

    def __init__(self) -> None:
        self.children: dict[bytes | None, _Node[T]] = {}
        self.exact: list[T] = []
        self.open: list[T] = []
        self.all: list[T] = []

    def matching(self, part: bytes | None) -> list[_Node[T]]:
        """Return the children that can match a literal segment, or any if it is None."""
        if part is None:
            return list(self.children.values())
        return [self.children[key] for key in (part, None) if key in self.children]


class PathIndex[T]:
    """A tree of values by pattern, with one level per segment."""

    def __init__(self, entries: Iterable[tuple[PathPattern, T]] = ()) -> None:
        self._root: _Node[T] = _Node()
        for pattern, value in entries:
            self.add(pattern, value)

    def add(self, pattern: PathPattern, value: T) -> None:
        """Add a value."""
        node = self._root
        node.all.append(value)
        for part in pattern.parts:
            node = node.children.setdefault(part, _Node())
            node.all.append(value)
        (node.open if pattern.is_open else node.exact).append(value)

    def overlapping(self, pattern: PathPattern) -> Iterator[T]:
        """Yield the values of the patterns that match some path which this one matches."""
        nodes = [self._root]
        for part in pattern.parts:
            for node in nodes:
                yield from node.open
            nodes = [*node.matching(part) for node in nodes]
        for node in nodes:
            yield from node.all if pattern.is_open else node.exact + node.open
