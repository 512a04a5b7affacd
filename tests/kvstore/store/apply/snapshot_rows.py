"""Converts between snapshot streams and their rows."""

from __future__ import annotations

import msgpack


def rows_of(chunks: list[bytes]) -> list[object]:
    unpacker = msgpack.Unpacker()
    for chunk in chunks:
        unpacker.feed(chunk)
    return list(unpacker)


def stream(rows: list[list[object]]) -> list[bytes]:
    return [msgpack.packb(row) for row in rows]
