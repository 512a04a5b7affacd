"""Asynchronous writes and syncs through Linux AIO, without a helper thread.

``io_submit(2)`` with IOCB_CMD_FDSYNC (Linux 4.18) runs ``fdatasync(2)`` in a kernel worker, and
IOCB_CMD_PWRITE writes. An eventfd notifies the event loop when ``io_getevents(2)`` has the result.
A thread would need the GIL both to start and to report, which on a busy loop adds 0.5 ms or more to
a 0.2 ms sync.

**Direct I/O** takes one request per batch instead of two. A buffered write needs a separate sync by
a kernel worker, which shares the loop's CPU and starts only when the loop is idle. A direct,
self-syncing write (O_DIRECT, RWF_DSYNC) is already in flight when the call returns. It must consist
of whole blocks, so the first block repeats any bytes of earlier batches and the last is padded with
zeros.

A request is a 64-byte struct iocb (linux/aio_abi.h), shown here for a little-endian system:

     0        4        8        12       16   18   20      24
    +--------+--------+--------+--------+----+----+-------+----------------+----------------+
    | aio_data        | key    |rw_flags| op |prio|fildes | aio_buf        | aio_nbytes     |
    +--------+--------+--------+--------+----+----+-------+----------------+----------------+
     40                48                56       60       64
    +-----------------+-----------------+--------+--------+
    | aio_offset      | aio_reserved2   | flags  | resfd  |
    +-----------------+-----------------+--------+--------+

``aio_data`` is the request number, which is returned with the result. ``op`` is IOCB_CMD_FDSYNC (3)
or IOCB_CMD_PWRITE (1), ``fildes`` the file descriptor, ``flags`` IOCB_FLAG_RESFD (1) and ``resfd``
the eventfd. A write also sets RWF_DSYNC (2) in ``rw_flags``, and the buffer, length and offset. All
other fields are 0. The result is a 32-byte struct io_event:

     0                 8                 16                24                32
    +-----------------+-----------------+-----------------+-----------------+
    | data            | obj             | res             | res2            |
    +-----------------+-----------------+-----------------+-----------------+

``res`` is the number of bytes written (0 for a sync), or a negated errno.
"""

import ctypes
import errno
import os
import platform
import select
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
"""The block size of nearly all file systems and disks. Larger blocks fail with EINVAL."""
_ZEROS: Final = bytes(BLOCK_BYTES)
_MOUNTS: Final = Path("/proc/self/mountinfo")
_FILE_SYSTEMS: Final = frozenset({"ext4", "xfs"})
"""File systems whose direct writes are usually asynchronous. Others buffer them or block."""
_REQUESTS: Final = 1
"""The log syncs one batch at a time."""


class _Numbers(NamedTuple):
    setup: int
    destroy: int
    getevents: int
    submit: int


_NUMBERS: Final = {
    "x86_64": _Numbers(setup=206, destroy=207, getevents=208, submit=209),
    "aarch64": _Numbers(setup=0, destroy=1, submit=2, getevents=4),
}
"""From asm/unistd_64.h and asm-generic/unistd.h; libc has no wrappers for these calls."""


def _syscall_numbers() -> _Numbers | None:
    """Return this platform's system call numbers, or None if AIO is unsupported."""
    if sys.platform != "linux" or sys.maxsize < 2**32 or not hasattr(os, "eventfd"):
        return None
    return _NUMBERS.get(platform.machine())


class Readers(Protocol):
    """The event loop methods for watching file descriptors."""

    def add_reader(self, descriptor: int, callback: Callable[[], object], /) -> object:
        """Call ``callback`` whenever the descriptor is readable."""

    def remove_reader(self, descriptor: int, /) -> object:
        """Stop watching a descriptor."""


class SystemCalls:
    """AIO system call wrappers for one request at a time. Failures raise ``OSError``.

    Raises:
        OSError: ENOSYS if the platform is unsupported.
    """

    def __init__(self) -> None:
        numbers = _syscall_numbers()
        if numbers is None:
            raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
        self._numbers = numbers
        # PyDLL keeps the GIL: these calls rarely block, and reacquiring it could take longer.
        self._syscall = ctypes.PyDLL(None, use_errno=True).syscall
        self._syscall.restype = ctypes.c_long
        self._syscall.argtypes = [ctypes.c_long] * 6
        self._iocb = ctypes.create_string_buffer(_IOCB.size)
        self._iocbs = ctypes.create_string_buffer(
            struct.pack("<Q", ctypes.addressof(self._iocb)), _POINTER_BYTES
        )
        self._event = ctypes.create_string_buffer(_IO_EVENT.size)
        self._zero_timeout = ctypes.create_string_buffer(_TIMESPEC_BYTES)

    def setup(self) -> int:
        """Create an AIO context. Fails with EAGAIN if fs.aio-max-nr is exhausted."""
        context = ctypes.c_ulong(0)
        self._call(self._numbers.setup, _REQUESTS, ctypes.addressof(context))
        return context.value

    def submit_sync(self, context: int, descriptor: int, signal: int, number: int) -> None:
        """Submit a sync, signaling the eventfd ``signal`` on completion. Fails with EAGAIN if the
        queue is full, or EINVAL if the kernel or file does not support it.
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
        """Submit a synced write, like ``submit_sync``. The buffer must not change until it
        completes.
        """
        _IOCB.pack_into(
            *(self._iocb, 0, number, 0, _DSYNC, _PWRITE, 0, descriptor),
            *(address, length, offset, 0, _RESFD, signal),
        )
        self._call(self._numbers.submit, context, 1, ctypes.addressof(self._iocbs))

    def result(self, context: int, *, wait: bool) -> tuple[int, int] | None:
        """Reap a completed request, blocking until there is one if ``wait`` is set.

        Returns:
            The request number and the bytes written or negated errno, or None if still pending.
        """
        timeout = 0 if wait else ctypes.addressof(self._zero_timeout)
        completed = self._call(
            self._numbers.getevents, context, 1, 1, ctypes.addressof(self._event), timeout
        )
        if not completed:
            return None
        number, _iocb, result, _unused = _IO_EVENT.unpack(self._event.raw)
        return number, result

    def destroy(self, context: int) -> None:
        """Destroy a context. This blocks if a request is in flight."""
        self._call(self._numbers.destroy, context)

    def _call(self, number: int, a: int = 0, b: int = 0, c: int = 0, d: int = 0, e: int = 0) -> int:
        # Retry if a signal interrupts the call (signal(7)).
        while (result := self._syscall(number, a, b, c, d, e)) < 0:
            error = ctypes.get_errno()
            if error != errno.EINTR:
                raise OSError(error, os.strerror(error))
        return int(result)


class KernelSync:
    """Runs one asynchronous sync or synced write at a time in the kernel.

    Args:
        readers: The event loop.
        calls: The system call wrappers.

    Raises:
        OSError: An AIO context or eventfd could not be created.
        NotImplementedError: The loop cannot watch descriptors.

    Attributes:
        is_busy: Whether a request is in flight. Its file must stay open until it completes.
    """

    __slots__ = (
        "_calls", "_context", "_done", "_length", "_number", "_readers", "_signal", "is_busy",
    )  # fmt: skip

    def __init__(self, readers: Readers, calls: SystemCalls) -> None:
        self._readers = readers
        self._calls = calls
        self._number = 0
        self._length = 0
        """The length of the in-flight write."""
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
        """Start syncing a file. ``done`` is called on the loop with None or the error.

        Raises:
            OSError: The kernel rejected the request, and ``done`` will not be called.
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
        """Start a synced write, like ``start``. The buffer must not change until ``done`` runs."""
        assert not self.is_busy, "one request at a time"
        self._number += 1
        self._calls.submit_write(
            self._context, descriptor, self._signal, self._number, address, length, offset
        )
        self._begin(length, done)

    @property
    def is_finished(self) -> bool:
        """Whether the request in flight has completed, but the loop has yet to notice."""
        poller = select.poll()
        poller.register(self._signal, select.POLLIN)
        return bool(poller.poll(0))

    def _begin(self, length: int, done: Callable[[OSError | None], None]) -> None:
        self._length = length
        self._done = done
        self.is_busy = True

    def close(self) -> None:
        """Wait for and report any in-flight request, then release all resources."""
        self._readers.remove_reader(self._signal)
        while self.is_busy:
            self._reap(wait=True)
        self._release()

    def _on_signal(self) -> None:
        try:
            os.eventfd_read(self._signal)
        except BlockingIOError:
            return
        self._reap(wait=False)

    def _reap(self, *, wait: bool) -> None:
        done = self._done
        if done is None:
            return
        outcome: OSError | None = None
        try:
            completed = self._calls.result(self._context, wait=wait)
        except OSError as error:
            # Durability is now unknown, which counts as a failure.
            outcome = error
        else:
            if completed is None:
                return
            number, result = completed
            assert number == self._number, "completion for an unknown request"
            if result != self._length:
                # Treat a short write as an I/O error.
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
    """The file methods that ``DirectWriter`` needs."""

    @property
    def direct_descriptor(self) -> int:
        """The descriptor for direct writes, or -1 if they are unsupported."""

    def size(self) -> int:
        """Return the file size in bytes."""

    def read(self, length: int, offset: int) -> bytes:
        """Return ``length`` bytes from ``offset``."""


class DirectWriter:
    """Appends to files with direct I/O, one write at a time.

    Args:
        kernel: Executes the requests.
        bytes_max: The maximum size of a write.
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
        """The end offset of the previous write, or -1 if the buffer cannot be reused."""
        self._last = 0
        """The buffer position of that write's last block."""

    def start(
        self,
        file: WrittenFile,
        parts: Sequence[bytes],
        offset: int,
        done: Callable[[OSError | None], None],
    ) -> bool:
        """Start writing ``parts`` at ``offset``, after which the file must hold only zeros.

        Returns:
            True if ``done`` will be called on the loop, or False if a buffered write is required.

        Raises:
            OSError: The kernel rejected the request.
        """
        if file is not self._file:
            self._file = file
            self._descriptor = file.direct_descriptor
            self._size = file.size()
            self._end = -1
        lead = offset % BLOCK_BYTES
        first = offset - lead
        end = offset + sum(map(len, parts))
        length = end + -end % BLOCK_BYTES - first
        if self._descriptor < 0 or first + length > self._size:
            return False
        memory = self._memory
        if offset == self._end:
            memory.move(0, self._last, lead)
        else:
            memory[:lead] = file.read(lead, first)
        self._end = -1
        position = lead
        for part in parts:
            memory[position : position + len(part)] = part
            position += len(part)
        memory[position:length] = _ZEROS[: length - position]
        self._kernel.start_write(self._descriptor, self._address, length, first, done)
        self._end = end
        self._last = position - position % BLOCK_BYTES
        return True


def open_direct(descriptor: int) -> int:
    """Reopen a file for direct writes, or return -1 if they are unsupported or would block."""
    if _syscall_numbers() is None or not supports_async_direct_io(descriptor):
        return -1
    try:
        # Reopen by descriptor, because the log renames its files.
        return os.open(f"/proc/self/fd/{descriptor}", os.O_WRONLY | os.O_DIRECT | os.O_CLOEXEC)
    except OSError:
        return -1


def supports_async_direct_io(descriptor: int) -> bool:
    """Return whether direct writes to this file are usually asynchronous.

    ext4 does not list ``data=journal`` here if it is the volume's default. Writes then block, but
    are equally durable.
    """
    device = os.fstat(descriptor).st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    try:
        mounts = _MOUNTS.read_text("utf-8", "replace").splitlines()
    except OSError:
        return False
    for mount in mounts:
        mount_fields, _, fs_fields = mount.partition(" - ")
        if mount_fields.split(" ")[2] == number:
            return fs_fields.split(" ")[0] in _FILE_SYSTEMS and "data=journal" not in fs_fields
    return False
