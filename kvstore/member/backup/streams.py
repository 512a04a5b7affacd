"""Adapters that let a backup be verified, encrypted or decrypted while it is in transit."""

import hashlib
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

type Fetch = Callable[[Callable[[bytes], object]], object]
"""Streams a file in chunks to the given function."""
type Read = Callable[[int], bytes]
"""Returns up to this many bytes of a stream, or none at its end."""

_BUFFER_BYTES: Final = 256 * 1024


class ForwardFile:
    """A stream that is read like a file, at offsets that never decrease.

    Args:
        hashes: Whether ``digest`` will be needed.
    """

    def __init__(self, read: Read, *, hashes: bool) -> None:
        self._hashes = hashes
        self._read = read
        self._offset = 0
        self._buffer = b""
        self._sha = hashlib.sha256()

    def read(self, length: int, offset: int) -> bytes:
        """Return ``length`` bytes from ``offset``, or fewer at the end of the stream."""
        skipped = offset - self._offset
        assert 0 <= skipped <= len(self._buffer), "reads continue within the previous one"
        if self._hashes:
            self._sha.update(memoryview(self._buffer)[:skipped])
        self._offset, self._buffer = offset, self._buffer[skipped:]
        while len(self._buffer) < length and (more := self._read(length - len(self._buffer))):
            self._buffer += more
        return self._buffer[:length]

    def size(self) -> int:
        """Return the number of bytes received so far."""
        return self._offset + len(self._buffer)

    def digest(self, end: int) -> bytes:
        """Return the SHA-256 of the first ``end`` bytes, which becomes the current offset."""
        self.read(0, end)
        return self._sha.digest()


def pipe[T](fetch: Fetch, consume: Callable[[Read], T]) -> T:
    """Run ``consume`` in a thread, on a stream of what ``fetch`` writes, and return its result.

    If one side fails, the other one stops, and the original error is raised.
    """
    reading, writing = os.pipe()
    results: list[T] = []
    errors: list[BaseException] = []

    def run() -> None:
        with open(reading, "rb", _BUFFER_BYTES) as source:
            try:
                results.append(consume(source.read))
            except BaseException as error:  # noqa: BLE001 - raised in the calling thread
                errors.append(error)

    thread = threading.Thread(target=run, name="backup")
    thread.start()
    sink = open(writing, "wb", _BUFFER_BYTES)  # noqa: SIM115 - closing may fail
    try:
        fetch(sink.write)
    except Exception:
        # The stream is still open, so an error of the consumer came first.
        if not errors:
            raise
    finally:
        with suppress(BrokenPipeError):
            sink.close()
        thread.join()
    if errors:
        raise errors[0]
    return results[0]
