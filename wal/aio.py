"""How does the log reach the disk while no thread waits for that? By requests to the kernel
(Linux's AIO).

``io_submit(2)`` with IOCB_CMD_FDSYNC (Linux 4.18) has a worker of the kernel do to a file what
``fdatasync(2)`` does. With IOCB_CMD_PWRITE it writes. An eventfd that the event loop watches says
when ``io_getevents(2)`` has the result. A thread that waits in ``fdatasync`` needs the
interpreter's lock to begin and again to report, and a loop that computes meanwhile gives it up
late: half a millisecond and more for a sync that takes a fifth of one.

**Past the page cache** a batch takes one request instead of two. Through the cache the write copies
it there, and for the sync a worker of the kernel passes it on. That worker shares the loop's
processor, and so begins only when the loop rests. A direct write that is synced by itself
(O_DIRECT, RWF_DSYNC) is on its way when the call returns. It consists of whole blocks. The first
block may begin with older batches: their bytes are written again, unchanged. The last block ends
with zeros, because nothing follows the log's end.

What is submitted is a struct iocb of 64 bytes (linux/aio_abi.h), here on a little endian system:

     0        4        8        12       16   18   20      24
    +--------+--------+--------+--------+----+----+-------+----------------+----------------+
    | aio_data        | key    |rw_flags| op |prio|fildes | aio_buf        | aio_nbytes     |
    +--------+--------+--------+--------+----+----+-------+----------------+----------------+
     40                48                56       60       64
    +-----------------+-----------------+--------+--------+
    | aio_offset      | aio_reserved2   | flags  | resfd  |
    +-----------------+-----------------+--------+--------+

``aio_data`` comes back with the result: the number of the request. ``op`` is IOCB_CMD_FDSYNC (3) or
IOCB_CMD_PWRITE (1), ``fildes`` the file's descriptor, ``flags`` IOCB_FLAG_RESFD (1), and ``resfd``
the eventfd. A write also has RWF_DSYNC (2) in ``rw_flags``, which syncs it; where its bytes lie,
how many they are, and their offset in the file. All else is 0. What comes back is a struct io_event
of 32 bytes:

     0                 8                 16                24                32
    +-----------------+-----------------+-----------------+-----------------+
    | data            | obj             | res             | res2            |
    +-----------------+-----------------+-----------------+-----------------+

``res`` is what was written (0 after a sync), or an error's number, negative.
"""

from __future__ import annotations

import ctypes
import errno
import os
import platform
import struct
import sys
from collections.abc import Callable, Sequence
from mmap import mmap
from pathlib import Path
from typing import Final, NamedTuple, Protocol

_IOCB: Final = struct.Struct("<QIiHhIQQqQII")
_IO_EVENT: Final = struct.Struct("<QQqq")
_PWRITE: Final = 1
_FDSYNC: Final = 3
_DSYNC: Final = 2
_RESFD: Final = 1
_POINTER_BYTES: Final = 8
_TIMESPEC_BYTES: Final = 16
BLOCK_BYTES: Final = 4096
"""The block size of nearly all file systems and disks. One with larger blocks refuses."""
_ZEROS: Final = bytes(BLOCK_BYTES)
_MOUNTS: Final = Path("/proc/self/mountinfo")
_FILE_SYSTEMS: Final = frozenset({"ext4", "xfs"})
"""Those where the call mostly returns before the disk is done. Others copy such a write, or wait.
"""
_REQUESTS: Final = 1
"""At a time: the log syncs one batch after the other."""


class _Numbers(NamedTuple):
    setup: int
    destroy: int
    getevents: int
    submit: int


_NUMBERS: Final = {
    "x86_64": _Numbers(setup=206, destroy=207, getevents=208, submit=209),
    "aarch64": _Numbers(setup=0, destroy=1, submit=2, getevents=4),
}
"""asm/unistd_64.h and asm-generic/unistd.h: the C library has no functions for them."""


def _numbers_here() -> _Numbers | None:
    """The numbers of this system's calls; None if the log cannot use AIO on it."""
    if sys.platform != "linux" or sys.maxsize < 2**32 or not hasattr(os, "eventfd"):
        return None
    return _NUMBERS.get(platform.machine())


class Readers(Protocol):
    """What is needed of an event loop: it watches descriptors."""

    def add_reader(self, descriptor: int, callback: Callable[[], object], /) -> object:
        """Call back whenever the descriptor can be read."""

    def remove_reader(self, descriptor: int, /) -> object:
        """Watch it no more."""


class SystemCalls:
    """The system calls, for one request at a time. All of them raise ``OSError``.

    Raises:
        OSError: ENOSYS: not here.
    """

    def __init__(self) -> None:
        numbers = _numbers_here()
        if numbers is None:
            raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
        self._numbers = numbers
        # One that keeps the interpreter's lock: these calls rarely wait, and to get the lock back
        # could take longer than the call.
        self._syscall = ctypes.PyDLL(None, use_errno=True).syscall
        self._syscall.restype = ctypes.c_long
        self._syscall.argtypes = [ctypes.c_long] * 6
        self._iocb = ctypes.create_string_buffer(_IOCB.size)
        self._iocbs = ctypes.create_string_buffer(
            struct.pack("<Q", ctypes.addressof(self._iocb)), _POINTER_BYTES
        )
        self._event = ctypes.create_string_buffer(_IO_EVENT.size)
        self._at_once = ctypes.create_string_buffer(_TIMESPEC_BYTES)

    def setup(self) -> int:
        """Make a context for requests, and return it. EAGAIN: the system has no more of them
        (fs.aio-max-nr).
        """
        context = ctypes.c_ulong(0)
        self._call(self._numbers.setup, _REQUESTS, ctypes.addressof(context))
        return context.value

    def submit_sync(self, context: int, descriptor: int, signal: int, number: int) -> None:
        """Ask for a file to be synced; the eventfd ``signal`` tells when that has ended. EAGAIN:
        there is no room for the request. EINVAL: the kernel or the file cannot do that.
        """
        _IOCB.pack_into(
            self._iocb, 0, number, 0, 0, _FDSYNC, 0, descriptor, 0, 0, 0, 0, _RESFD, signal
        )
        self._call(self._numbers.submit, context, 1, ctypes.addressof(self._iocbs))

    def submit_write(
        self,
        context: int,
        descriptor: int,
        signal: int,
        number: int,
        address: int,
        length: int,
        offset: int,
    ) -> None:
        """Ask for so many bytes of memory, from ``address`` on, to be written to a file and synced;
        otherwise as ``submit_sync``. The bytes must stay as they are until that has ended.
        """
        _IOCB.pack_into(
            *(self._iocb, 0, number, 0, _DSYNC, _PWRITE, 0, descriptor),
            *(address, length, offset, 0, _RESFD, signal),
        )
        self._call(self._numbers.submit, context, 1, ctypes.addressof(self._iocbs))

    def result(self, context: int, *, wait: bool) -> tuple[int, int] | None:
        """Take a request that has ended.

        Args:
            context: As ``setup`` returned it.
            wait: Whether to wait for one, as long as that takes.

        Returns:
            Its number, and the bytes that were written or, as a negative number, the error; None:
            it goes on.
        """
        timeout = 0 if wait else ctypes.addressof(self._at_once)
        taken = self._call(
            self._numbers.getevents, context, 1, 1, ctypes.addressof(self._event), timeout
        )
        if not taken:
            return None
        number, _iocb, result, _unused = _IO_EVENT.unpack(self._event.raw)
        return number, result

    def destroy(self, context: int) -> None:
        """End a context. No request may be under way: that would be waited for."""
        self._call(self._numbers.destroy, context)

    def _call(self, number: int, a: int = 0, b: int = 0, c: int = 0, d: int = 0, e: int = 0) -> int:
        # A signal that arrives while one waits ends the call, and nothing else (signal(7)).
        while (result := self._syscall(number, a, b, c, d, e)) < 0:
            error = ctypes.get_errno()
            if error != errno.EINTR:
                raise OSError(error, os.strerror(error))
        return int(result)


class KernelSync:
    """Has the kernel sync files, one at a time, or write to them and sync that.

    Args:
        readers: The event loop's.
        calls: The system calls.

    Raises:
        OSError: The system lets us have no context or no eventfd.
        NotImplementedError: The loop watches no descriptors.

    Attributes:
        is_busy: Whether a request is under way. Its file must stay open that long.
    """

    __slots__ = (
        "_calls", "_context", "_done", "_length", "_number", "_readers", "_signal", "is_busy",
    )  # fmt: skip

    def __init__(self, readers: Readers, calls: SystemCalls) -> None:
        self._readers = readers
        self._calls = calls
        self._number = 0
        self._length = 0
        """What the request under way is to write."""
        self._done: Callable[[OSError | None], None] | None = None
        self.is_busy = False
        self._context = calls.setup()
        self._signal = -1
        try:
            self._signal = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
            readers.add_reader(self._signal, self._on_signal)
        except BaseException:
            self._release()
            raise

    def start(self, descriptor: int, done: Callable[[OSError | None], None]) -> None:
        """Begin to sync a file; ``done`` is called on the loop with None, or with what the sync
        failed with.

        Raises:
            OSError: The kernel did not take the request: nothing is synced, ``done`` is not called.
        """
        assert not self.is_busy, "one request at a time"
        self._number += 1
        self._calls.submit_sync(self._context, descriptor, self._signal, self._number)
        self._begin(0, done)

    def start_write(
        self,
        descriptor: int,
        address: int,
        length: int,
        offset: int,
        done: Callable[[OSError | None], None],
    ) -> None:
        """Begin to write so many bytes of memory to a file, and to sync them; otherwise as
        ``start``. The memory must stay as it is until ``done`` is called.
        """
        assert not self.is_busy, "one request at a time"
        self._number += 1
        self._calls.submit_write(
            self._context, descriptor, self._signal, self._number, address, length, offset
        )
        self._begin(length, done)

    def _begin(self, length: int, done: Callable[[OSError | None], None]) -> None:
        self._length = length
        self._done = done
        self.is_busy = True

    def close(self) -> None:
        """Wait for the request under way, if there is one, and report it; then let all go."""
        self._readers.remove_reader(self._signal)
        while self.is_busy:
            self._take(wait=True)
        self._release()

    def _on_signal(self) -> None:
        try:
            os.eventfd_read(self._signal)
        except BlockingIOError:
            return
        self._take(wait=False)

    def _take(self, *, wait: bool) -> None:
        done = self._done
        if done is None:
            return
        outcome: OSError | None = None
        try:
            taken = self._calls.result(self._context, wait=wait)
        except OSError as error:
            # Whether it is durable cannot be known any more: that is a failure.
            outcome = error
        else:
            if taken is None:
                return
            number, result = taken
            assert number == self._number, "this answers a request that was never made"
            if result != self._length:
                # A disk that takes a part of a write has failed, whatever it calls that.
                number = -result if result < 0 else errno.EIO
                outcome = OSError(number, os.strerror(number))
        self._done = None
        self.is_busy = False
        done(outcome)

    def _release(self) -> None:
        self._calls.destroy(self._context)
        if self._signal >= 0:
            os.close(self._signal)
            self._signal = -1


class WrittenFile(Protocol):
    """What is needed of a file."""

    @property
    def direct_descriptor(self) -> int:
        """The system's number of it for direct writes; -1: it takes none."""

    def size(self) -> int:
        """Return its length in bytes."""

    def read(self, length: int, offset: int) -> bytes:
        """Return ``length`` bytes from ``offset``."""


class DirectWriter:
    """Writes to the ends of files, one write at a time.

    Args:
        kernel: Takes the requests.
        bytes_max: The longest write.
    """

    __slots__ = ("_address", "_descriptor", "_end", "_file", "_kernel", "_last", "_memory", "_size")

    def __init__(self, kernel: KernelSync, bytes_max: int) -> None:
        self._kernel = kernel
        self._memory = mmap(-1, bytes_max + 2 * BLOCK_BYTES)
        self._address = ctypes.addressof(ctypes.c_char.from_buffer(self._memory))
        self._file: WrittenFile | None = None
        self._descriptor = -1
        self._size = 0
        self._end = -1
        """Where the last write ended, if the next one may follow it."""
        self._last = 0
        """Where the block that it ended in lies in the memory."""

    def start(
        self,
        file: WrittenFile,
        parts: Sequence[bytes],
        offset: int,
        done: Callable[[OSError | None], None],
    ) -> bool:
        """Begin to write ``parts`` at ``offset``, behind which the file has only zeros.

        Returns:
            Whether it has begun, and ``done`` will be called on the loop; else this file has to be
            written to through the cache.

        Raises:
            OSError: The kernel did not take the request.
        """
        if file is not self._file:
            self._file = file
            self._descriptor = file.direct_descriptor
            self._size = file.size()
            self._end = -1
        before = offset % BLOCK_BYTES
        first = offset - before
        end = offset + sum(map(len, parts))
        length = end + -end % BLOCK_BYTES - first
        if self._descriptor < 0 or first + length > self._size:
            return False
        memory = self._memory
        if offset == self._end:
            memory.move(0, self._last, before)
        else:
            memory[:before] = file.read(before, first)
        self._end = -1
        position = before
        for part in parts:
            memory[position : position + len(part)] = part
            position += len(part)
        memory[position:length] = _ZEROS[: length - position]
        self._kernel.start_write(self._descriptor, self._address, length, first, done)
        self._end = end
        self._last = position - position % BLOCK_BYTES
        return True


def open_direct(descriptor: int) -> int:
    """Open a file once more, for direct writes; return -1 if that cannot be, or if they would wait
    for the disk.
    """
    if _numbers_here() is None or not returns_at_once(descriptor):
        return -1
    try:
        # By its number, for the log renames its files.
        return os.open(f"/proc/self/fd/{descriptor}", os.O_WRONLY | os.O_DIRECT | os.O_CLOEXEC)
    except OSError:
        return -1


def returns_at_once(descriptor: int) -> bool:
    """Whether a direct write to this file mostly does not wait for the disk.

    ext4 does not say here that data goes through the journal if the volume has that as its default.
    Then writes wait, and are as durable.
    """
    device = os.fstat(descriptor).st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    try:
        mounts = _MOUNTS.read_text("utf-8", "replace").splitlines()
    except OSError:
        return False
    for mount in mounts:
        where, _, what = mount.partition(" - ")
        if where.split(" ")[2] == number:
            return what.split(" ")[0] in _FILE_SYSTEMS and "data=journal" not in what
    return False
