"""Builds a small bbolt database like etcd's, for corruption tests."""

import struct
from collections.abc import Iterable, Mapping, Sequence
from itertools import count

Pairs = Sequence[tuple[bytes, bytes]]

BRANCH, LEAF, META = 1, 2, 4
LEAF_PAIRS = 3
"""Small enough that a bucket of ten pairs has two levels of branch pages."""


def bbolt_file(buckets: Mapping[bytes, Pairs], page_bytes: int = 4096) -> bytes:
    """Return a file with these buckets. As in bbolt, a bucket with one pair is stored inline."""
    pages: dict[int, bytes] = {}
    numbers = count(3)

    def add(kind: int, elements: bytes, items: int) -> int:
        size = 16 + len(elements)
        overflow = -(-size // page_bytes) - 1
        number = next(numbers)
        for _ in range(overflow):
            next(numbers)
        whole = struct.pack("<QHHI", number, kind, items, overflow) + elements
        pages[number] = whole.ljust((overflow + 1) * page_bytes, b"\0")
        return number

    def tree(pairs: Pairs, flags: int) -> int:
        if not pairs:
            return add(LEAF, b"", 0)
        level = []
        for start in range(0, len(pairs), LEAF_PAIRS):
            some = pairs[start : start + LEAF_PAIRS]
            level.append((some[0][0], add(LEAF, leaf(some, flags), len(some))))
        while len(level) > 1:
            above = []
            for start in range(0, len(level), LEAF_PAIRS):
                children = level[start : start + LEAF_PAIRS]
                above.append((children[0][0], add(BRANCH, branch(children), len(children))))
            level = above
        return level[0][1]

    roots = []
    for name, pairs in sorted(buckets.items()):
        if len(pairs) == 1:
            inner = struct.pack("<QHHI", 0, LEAF, 1, 0) + leaf(pairs, 0)
            roots.append((name, bytes(16) + inner))
        else:
            roots.append((name, struct.pack("<QQ", tree(pairs, 0), 0)))
    root = tree(roots, flags=1)
    pages[2] = struct.pack("<QHHI", 2, 16, 0, 0).ljust(page_bytes, b"\0")
    end = next(numbers)
    for number in (0, 1):
        meta = struct.pack("<4I5Q", 0xED0CDAED, 2, page_bytes, 0, root, 0, 2, end, 7 + number)
        whole = struct.pack("<QHHI", number, META, 0, 0) + meta + struct.pack("<Q", fnv_1a(meta))
        pages[number] = whole.ljust(page_bytes, b"\0")
    return b"".join(pages[number] for number in sorted(pages))


def leaf(pairs: Pairs, flags: int) -> bytes:
    elements, content = b"", b""
    for place, (key, value) in enumerate(pairs):
        offset = 16 * (len(pairs) - place) + len(content)
        elements += struct.pack("<4I", flags, offset, len(key), len(value))
        content += key + value
    return elements + content


def branch(children: Iterable[tuple[bytes, int]]) -> bytes:
    children = list(children)
    elements, content = b"", b""
    for place, (key, number) in enumerate(children):
        offset = 16 * (len(children) - place) + len(content)
        elements += struct.pack("<IIQ", offset, len(key), number)
        content += key
    return elements + content


def fnv_1a(data: bytes) -> int:
    digest = 0xCBF29CE484222325
    for byte in data:
        digest = (digest ^ byte) * 0x100000001B3 % (1 << 64)
    return digest
