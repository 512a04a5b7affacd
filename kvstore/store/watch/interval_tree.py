r"""An interval tree that finds the ranges containing a key.

It is a treap (Seidel and Aragon, 1996): a search tree on range starts and a heap on random
priorities, so its expected depth is O(log n) for any order of updates. Each node stores the highest
``end`` in its subtree, so a search can skip subtrees that end before the key (Cormen et al.,
Introduction to Algorithms, interval trees)::

                  [f, m)  highest end t
                 /              \
       [b, k)  highest end t     [g, h)  highest end h
          \
           [c, t)
"""

from typing import Final

_MASK_64: Final = (1 << 64) - 1
_SEED: Final = 0x9E3779B97F4A7C15


class _Node[T]:
    __slots__ = ("bounds", "end", "end_max", "left", "priority", "right", "start", "value")

    def __init__(self, start: bytes, end: bytes, priority: int, value: T) -> None:
        self.start = start
        self.end = end
        self.bounds = (start, end)
        self.end_max = end
        self.priority = priority
        self.value = value
        self.left: _Node[T] | None = None
        self.right: _Node[T] | None = None

    def update(self) -> None:
        """Recompute ``end_max`` after a child has changed."""
        highest = self.end
        if self.left is not None and self.left.end_max > highest:
            highest = self.left.end_max
        if self.right is not None and self.right.end_max > highest:
            highest = self.right.end_max
        self.end_max = highest


class IntervalTree[T]:
    """A mapping from half-open key ranges to values."""

    __slots__ = ("_random", "_root")

    def __init__(self) -> None:
        self._root: _Node[T] | None = None
        self._random = _SEED

    def add(self, start: bytes, end: bytes, value: T) -> None:
        """Add a range that is not yet in the tree."""
        assert start < end, "an empty range holds no key"
        node = _Node(start, end, self._next_random(), value)
        left, right = _split(self._root, node.bounds)
        self._root = _join(_join(left, node), right)

    def remove(self, start: bytes, end: bytes) -> None:
        """Remove a range that is in the tree."""
        self._root = _without(self._root, (start, end))

    def containing(self, key: bytes, values: list[T]) -> None:
        """Append the values of all ranges that contain the key to ``values``."""
        stack = [self._root]
        pop = stack.pop
        push = stack.append
        while stack:
            node = pop()
            if node is None or node.end_max <= key:
                continue
            push(node.left)
            if node.start <= key:
                if key < node.end:
                    values.append(node.value)
                push(node.right)

    def _next_random(self) -> int:
        # Marsaglia's xorshift64, with a fixed seed so that runs are reproducible.
        state = self._random
        state ^= (state << 13) & _MASK_64
        state ^= state >> 7
        state ^= (state << 17) & _MASK_64
        self._random = state
        return state


def _split[T](
    node: _Node[T] | None, bounds: tuple[bytes, bytes]
) -> tuple[_Node[T] | None, _Node[T] | None]:
    """Split a tree into the nodes below and above ``bounds``."""
    if node is None:
        return None, None
    assert node.bounds != bounds, "a range is added only once"
    if node.bounds < bounds:
        node.right, above = _split(node.right, bounds)
        node.update()
        return node, above
    below, node.left = _split(node.left, bounds)
    node.update()
    return below, node


def _join[T](left: _Node[T] | None, right: _Node[T] | None) -> _Node[T] | None:
    """Join two trees, where all of ``left`` is below all of ``right``."""
    if left is None:
        return right
    if right is None:
        return left
    if left.priority > right.priority:
        left.right = _join(left.right, right)
        left.update()
        return left
    right.left = _join(left, right.left)
    right.update()
    return right


def _without[T](node: _Node[T] | None, bounds: tuple[bytes, bytes]) -> _Node[T] | None:
    assert node is not None, "range is not in the tree"
    if node.bounds == bounds:
        return _join(node.left, node.right)
    if bounds < node.bounds:
        node.left = _without(node.left, bounds)
    else:
        node.right = _without(node.right, bounds)
    node.update()
    return node
