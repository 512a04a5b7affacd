"""A read-only parser for bbolt, the format of etcd's database and of its snapshots.

The file consists of equal-sized pages, numbered from 0. Integers are little-endian::

    page    := number u64 | kind u16 | count u16 | overflow u32 | content
               overflow: the number of continuation pages
    meta    := magic u32 | version u32 | page size u32 | flags u32 | root | free list u64
               | end u64 | transaction u64 | checksum u64
               pages 0 and 1; the valid one with the newer transaction wins. The checksum is FNV-1a
               of the preceding fields. All pages in use are numbered below ``end``.
    branch  := (offset u32 | key length u32 | page number u64) × count | keys
    leaf    := (flags u32 | offset u32 | key length u32 | value length u32) × count | keys, values
               an offset is relative to its element; flag 1: the value is a bucket
    bucket  := root page number u64 | sequence u64 | page, if the root is 0: a leaf within the value

Keys increase from leaf to leaf. Only meta pages have checksums, so everything else is checked for
plausibility. Pages are read on demand, one at a time.
"""

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from wal.errors import CorruptError
from wal.interfaces import File

MAGIC: Final = 0xED0CDAED
VERSION: Final = 2

PAGE_BYTES_MIN: Final = 1 << 10
PAGE_BYTES_MAX: Final = 1 << 24
"""The range of page sizes that bbolt probes. It writes with the operating system's page size."""

CHUNK_BYTES_MAX: Final = 1 << 30
"""The limit for a page plus its overflow pages, which hold values of a few megabytes each."""

HINT: Final = (
    "nothing was imported: take another snapshot with 'etcdctl snapshot save', or copy the file "
    "again while etcd is stopped"
)

_HEAD: Final = struct.Struct("<QHHI")
_META: Final = struct.Struct("<4I6Q")
_BUCKET: Final = struct.Struct("<QQ")
_BRANCH_ELEMENT: Final = struct.Struct("<IIQ")
_LEAF_ELEMENT: Final = struct.Struct("<4I")
_BRANCH, _LEAF, _META_PAGE = 1, 2, 4
_IS_BUCKET: Final = 1

_FNV_START: Final = 0xCBF29CE484222325
_FNV_FACTOR: Final = 0x100000001B3
_MASK_64: Final = (1 << 64) - 1


class _Meta(NamedTuple):
    """The relevant fields of a meta page."""

    page_bytes: int
    root: int
    end: int
    transaction: int


class _Page(NamedTuple):
    """A branch or leaf page and its file offset."""

    offset: int
    kind: int
    element_count: int
    content: bytes


class Database:
    """The buckets of a database.

    Args:
        file: The open file, which the caller closes.
        path: Its name in messages.

    Attributes:
        size_bytes: The size of the pages in use. The file may be longer.
        offset: The offset of the most recently read page, for error messages.

    Raises:
        CorruptError: The file is not a bbolt database, or is truncated.
    """

    def __init__(self, file: File, path: str) -> None:
        self._file = file
        self._path = path
        self.offset = 0
        self._meta = self._newest_meta()
        self.size_bytes = self._meta.end * self._meta.page_bytes
        if file.size() < self.size_bytes:
            self.offset = file.size()
            raise self.corrupt(f"the file is truncated; expected {self.size_bytes} bytes")
        self._buckets = {
            key: self._bucket_root(value)
            for key, value, flags in self._elements_below(self._meta.root)
            if flags & _IS_BUCKET
        }

    def corrupt(self, reason: str) -> CorruptError:
        """Return a corruption error for the most recently read page."""
        return CorruptError(self._path, self.offset, reason, HINT)

    def items(self, bucket: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield a bucket's keys and values in order. A missing bucket is empty.

        Raises:
            CorruptError: A page is corrupt.
        """
        root = self._buckets.get(bucket)
        if root is None:
            return
        for key, value, _ in self._elements_below(root):
            yield key, value

    def last_key(self, bucket: bytes) -> bytes | None:
        """Return a bucket's highest key, or None if it is empty.

        Raises:
            CorruptError: A page is corrupt.
        """
        root = self._buckets.get(bucket)
        if root is None:
            return None
        page = root if isinstance(root, _Page) else self._read(root)
        seen = set()
        while page.kind == _BRANCH:
            last = list(self._children(page))[-1]
            if last in seen:
                raise self.corrupt(f"page {last} is its own descendant")
            seen.add(last)
            page = self._read(last)
        keys = [key for key, _, _ in self._elements(page)]
        return keys[-1] if keys else None

    # --- pages ------------------------------------------------------------------------------------

    def _newest_meta(self) -> _Meta:
        first = self._meta_at(0)
        sizes = [first.page_bytes] if first else _page_sizes(self._file.size())
        second = next(filter(None, map(self._meta_at, sizes)), None)
        metas = [meta for meta in (first, second) if meta is not None]
        if not metas:
            raise self.corrupt("neither page 0 nor page 1 is a valid meta page")
        return max(metas, key=lambda meta: meta.transaction)

    def _meta_at(self, offset: int) -> _Meta | None:
        """Read a meta page, or return None if it is invalid."""
        data = self._file.read(_HEAD.size + _META.size, offset)
        if len(data) < _HEAD.size + _META.size:
            return None
        fields = _META.unpack_from(data, _HEAD.size)
        magic, version, page_bytes, _, root, _, _, end, transaction, checksum = fields
        covered = data[_HEAD.size : _HEAD.size + _META.size - 8]
        if magic != MAGIC or checksum != _fnv_1a(covered) or (offset and offset != page_bytes):
            return None
        if version != VERSION:
            raise self.corrupt(f"unsupported bbolt format {version}; expected {VERSION}")
        return _Meta(page_bytes, root, end, transaction)

    def _read(self, number: int) -> _Page:
        """Read a branch or leaf, including its overflow pages."""
        size, end = self._meta.page_bytes, self._meta.end
        if not 1 < number < end:
            raise self.corrupt(f"reference to page {number}, but there are {end} pages")
        self.offset = number * size
        data = self._file.read(size, self.offset)
        stored_number, kind, count, overflow = _HEAD.unpack_from(data)
        if stored_number != number or kind not in (_BRANCH, _LEAF):
            raise self.corrupt(f"page {number} has an invalid header")
        if overflow:
            if number + overflow >= end or (overflow + 1) * size > CHUNK_BYTES_MAX:
                raise self.corrupt(f"page {number} has an invalid overflow count of {overflow}")
            data = self._file.read((overflow + 1) * size, self.offset)
        if kind == _BRANCH and not count:
            raise self.corrupt("a branch has no children")
        return _Page(self.offset, kind, count, data)

    def _bucket_root(self, value: bytes) -> int | _Page:
        """Return a bucket's root page number, or the page itself for an inline bucket."""
        if len(value) < _BUCKET.size:
            raise self.corrupt("a bucket has no root")
        root: int = _BUCKET.unpack_from(value)[0]
        if root:
            return root
        inner = value[_BUCKET.size :]
        if len(inner) < _HEAD.size:
            raise self.corrupt("an inline bucket has no page")
        _, kind, count, _ = _HEAD.unpack_from(inner)
        if kind != _LEAF:
            raise self.corrupt("an inline bucket is not a leaf")
        return _Page(self.offset, kind, count, inner)

    # --- trees ------------------------------------------------------------------------------------

    def _elements_below(self, root: int | _Page) -> Iterator[tuple[bytes, bytes, int]]:
        """Yield all elements of a tree, checking that the keys increase."""
        previous = b""
        for page in self._leaves(root):
            for element in self._elements(page):
                if element[0] <= previous:
                    raise self.corrupt("keys are out of order")
                previous = element[0]
                yield element

    def _leaves(self, root: int | _Page) -> Iterator[_Page]:
        if isinstance(root, _Page):
            self.offset = root.offset
            yield root
            return
        seen = bytearray(self._meta.end // 8 + 1)
        pending = [root]
        while pending:
            number = pending.pop()
            page = self._read(number)
            if seen[number >> 3] >> (number & 7) & 1:
                raise self.corrupt(f"page {number} appears twice in a tree")
            seen[number >> 3] |= 1 << (number & 7)
            if page.kind == _BRANCH:
                pending += reversed(list(self._children(page)))
            else:
                yield page

    def _children(self, page: _Page) -> Iterator[int]:
        if len(page.content) < _HEAD.size + page.element_count * _BRANCH_ELEMENT.size:
            raise self.corrupt(f"{page.element_count} elements do not fit in the page")
        for index in range(page.element_count):
            at = _HEAD.size + index * _BRANCH_ELEMENT.size
            yield _BRANCH_ELEMENT.unpack_from(page.content, at)[2]

    def _elements(self, page: _Page) -> Iterator[tuple[bytes, bytes, int]]:
        """Yield the keys, values and flags of a leaf."""
        data, size = page.content, len(page.content)
        at = _HEAD.size
        if size < at + page.element_count * _LEAF_ELEMENT.size:
            raise self.corrupt(f"{page.element_count} elements do not fit in the page")
        elements = data[at : at + page.element_count * _LEAF_ELEMENT.size]
        for flags, offset, key_bytes, value_bytes in _LEAF_ELEMENT.iter_unpack(elements):
            start = at + offset
            middle = start + key_bytes
            end = middle + value_bytes
            if not key_bytes or end > size:
                raise self.corrupt("a key or value extends beyond its page")
            yield data[start:middle], data[middle:end], flags
            at += _LEAF_ELEMENT.size


def _page_sizes(file_bytes: int) -> list[int]:
    """Return the possible offsets of page 1 when the page size is unknown."""
    size, sizes = PAGE_BYTES_MIN, []
    while size <= min(PAGE_BYTES_MAX, file_bytes):
        sizes.append(size)
        size *= 2
    return sizes


def _fnv_1a(data: bytes) -> int:
    """Compute the 64-bit FNV-1a hash."""
    digest = _FNV_START
    for byte in data:
        digest = (digest ^ byte) * _FNV_FACTOR & _MASK_64
    return digest
