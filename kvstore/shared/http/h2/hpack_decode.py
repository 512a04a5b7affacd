"""An HPACK decoder (RFC 7541).

The optional ``_hpack.c`` is the same decoder in C.
"""

from typing import Final, Protocol

from hpack import HPACKError
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

from kvstore.util.c_extensions import find

TABLE_BYTES_MAX: Final = 4096
"""The default size limit of the dynamic table (RFC 9113 §6.5.2)."""
_FIELD_BYTES: Final = 32
"""The overhead of a table entry (RFC 7541 §4.1)."""
_DYNAMIC: Final = 1 + len(HeaderTable.STATIC_TABLE)
"""The index of the newest field of the dynamic table."""
_SHIFT_MAX: Final = 28
PREVIEWED_FIELDS_MAX: Final = 32
"""Bounds the work of a preview, which runs outside any time budget."""

type Field = tuple[bytes, bytes]


class FieldDecoder(Protocol):
    """The decoder of one connection."""

    @property
    def table_changes(self) -> int:
        """The number of insertions into the dynamic table and changes of its size."""

    @property
    def dynamic_table(self) -> list[Field]:
        """The fields of the dynamic table, newest first."""

    def decode(self, block: bytes) -> list[Field]:
        """Decode a complete block. The table is unusable after an error.

        Raises:
            IndexError: The block is truncated or invalid, or uses an unknown index.
            OverflowError: The header list is too large.
        """


class PlainFieldDecoder:
    """A ``FieldDecoder`` in Python.

    Args:
        list_bytes_max: The maximum size of a header list, as defined in RFC 7541 §4.1.
    """

    __slots__ = ("_list_bytes_max", "_table", "_table_bytes", "_table_bytes_max", "table_changes")

    def __init__(self, list_bytes_max: int) -> None:
        self._list_bytes_max = list_bytes_max
        self._table: list[Field] = [(b"", b""), *HeaderTable.STATIC_TABLE]
        """The static table followed by the dynamic table, so that HPACK indexes apply directly."""
        self._table_bytes = 0
        self._table_bytes_max = TABLE_BYTES_MAX
        self.table_changes = 0

    @property
    def dynamic_table(self) -> list[Field]:
        """See ``FieldDecoder``."""
        return self._table[_DYNAMIC:]

    def decode(self, block: bytes) -> list[Field]:
        """See ``FieldDecoder``."""
        try:
            return self._decode(block)
        except HPACKError as error:
            raise _bad_block() from error

    def _decode(self, block: bytes) -> list[Field]:
        table = self._table
        fields: list[Field] = []
        position = size = 0
        end = len(block)
        while position < end:
            byte = block[position]
            if byte & 0x80:
                # An indexed field (§6.1).
                index, position = _integer(block, position, 0x7F)
                if not index:
                    raise _bad_block()
                field = table[index]
            elif byte & 0xE0 == 0x20:
                if fields:
                    # §4.2: only the beginning of a block may change the size of the table.
                    raise _bad_block()
                position = self._resize(block, position)
                continue
            else:
                # A literal field, with indexing (§6.2.1) or without (§6.2.2).
                is_added = byte & 0x40
                index, position = _integer(block, position, 0x3F if is_added else 0x0F)
                if index:
                    name = table[index][0]
                else:
                    name, position = _string(block, position)
                value, position = _string(block, position)
                field = (name, value)
                if is_added:
                    table.insert(_DYNAMIC, field)
                    self._table_bytes += _FIELD_BYTES + len(name) + len(value)
                    self._evict()
            fields.append(field)
            size += _FIELD_BYTES + len(field[0]) + len(field[1])
            if size > self._list_bytes_max:
                raise OverflowError("header list too long")
        return fields

    def _resize(self, block: bytes, position: int) -> int:
        """Apply a dynamic table size update (§6.3)."""
        self._table_bytes_max, position = _integer(block, position, 0x1F)
        if self._table_bytes_max > TABLE_BYTES_MAX:
            raise _bad_block()
        self._evict()
        return position

    def _evict(self) -> None:
        """Count a table change, and evict the oldest fields until the rest fit (§4.4)."""
        self.table_changes += 1
        while self._table_bytes > self._table_bytes_max:
            name, value = self._table.pop()
            self._table_bytes -= _FIELD_BYTES + len(name) + len(value)


class RequestPreview:
    """Finds the method and path in blocks that a decoder has yet to decode, without affecting it.

    Each block may refer to fields that earlier ones added, so the preview has its own table. It
    evicts nothing, because valid blocks do not refer to evicted fields.
    """

    __slots__ = ("_table",)

    def __init__(self, decoder: FieldDecoder) -> None:
        self._table: list[Field] = [(b"", b""), *HeaderTable.STATIC_TABLE, *decoder.dynamic_table]

    def read(self, block: bytes) -> tuple[bytes, bytes]:
        """Return the method and path of the next block. They are empty if it has none.

        Raises:
            IndexError: The block is invalid.
            OverflowError: A field is too large.
        """
        table = self._table
        wanted = {b":method": b"", b":path": b""}
        position = 0
        for _ in range(PREVIEWED_FIELDS_MAX):
            if position >= len(block):
                break
            byte = block[position]
            if byte & 0x80:
                index, position = _integer(block, position, 0x7F)
                name, value = table[index]
            elif byte & 0xE0 == 0x20:
                _, position = _integer(block, position, 0x1F)
                continue
            else:
                is_added = byte & 0x40
                index, position = _integer(block, position, 0x3F if is_added else 0x0F)
                name = table[index][0]
                if not index:
                    name, position = _preview_string(block, position, is_needed=True)
                value, position = _preview_string(block, position, is_needed=name in wanted)
                if is_added:
                    table.insert(_DYNAMIC, (name, value))
            if name in wanted:
                wanted[name] = value
        return wanted[b":method"], wanted[b":path"]


def _preview_string(block: bytes, position: int, *, is_needed: bool) -> tuple[bytes, int]:
    """Decode or skip a string; also return the next position."""
    length, start = _integer(block, position, 0x7F)
    end = start + length
    if not is_needed:
        return b"", end
    # The C extension decodes only fields. This one is a literal that leaves the table unchanged.
    ((_, string),) = _string_decoder.decode(b"\x01" + block[position:end])
    return string, end


def _bad_block() -> IndexError:
    return IndexError("bad header block")


def _integer(block: bytes, position: int, prefix: int) -> tuple[int, int]:
    """Decode an integer (§5.1) that starts in the ``prefix`` bits; also return the next
    position.
    """
    number = block[position] & prefix
    position += 1
    if number < prefix:
        return number, position
    shift = 0
    while shift <= _SHIFT_MAX:
        byte = block[position]
        position += 1
        number += (byte & 0x7F) << shift
        if byte < 0x80:
            return number, position
        shift += 7
    raise _bad_block()


def _string(block: bytes, position: int) -> tuple[bytes, int]:
    """Decode a string (§5.2); also return the next position."""
    is_huffman = block[position] & 0x80
    length, position = _integer(block, position, 0x7F)
    end = position + length
    if end > len(block):
        raise _bad_block()
    string = block[position:end]
    return decode_huffman(string) if is_huffman else string, end


_compiled: Final = find("kvstore.shared.http.h2._hpack")


def new_field_decoder(list_bytes_max: int) -> FieldDecoder:
    """Create the decoder for a new connection, using the C extension if available."""
    if _compiled is None:
        return PlainFieldDecoder(list_bytes_max)
    decoder: FieldDecoder = _compiled.FieldDecoder(
        HeaderTable.STATIC_TABLE, TABLE_BYTES_MAX, list_bytes_max
    )
    return decoder


_string_decoder: Final = new_field_decoder(TABLE_BYTES_MAX)
