"""Converts between snapshot streams and their rows."""

import msgpack


def rows_of(chunks: list[bytes]) -> list[object]:
    unpacker = msgpack.Unpacker()
    for chunk in chunks:
        unpacker.feed(chunk)
    return list(unpacker)


def stream(rows: list[list[object]]) -> list[bytes]:
    return [msgpack.packb(row) for row in rows]
