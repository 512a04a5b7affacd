"""Tests for disk error messages."""

import copy
import errno
import os

import pytest

from wal.errors import (
    CorruptError,
    DiskError,
    DiskFullError,
    FormatError,
    LockedError,
    TransferError,
    disk_error,
    error_message,
)


@pytest.mark.parametrize(
    ("number", "kind", "words"),
    [
        (errno.ENOENT, DiskError, "a/b: No such file or directory"),
        (errno.ENOSPC, DiskFullError, "a/b: No space left on device"),
        (errno.ENOSPC, DiskFullError, "a/b: No space left on device; the volume is out of bytes"),
        (errno.EDQUOT, DiskFullError, f"a/b: {os.strerror(errno.EDQUOT)}"),
        (errno.EACCES, DiskError, "a/b: Permission denied; the user that runs"),
    ],
)
def test_message_describes_the_error_and_names_the_file(number, kind, words):
    found = disk_error(OSError(number, os.strerror(number), "a/b"))
    assert type(found) is kind
    assert str(found).startswith(words)


def test_message_works_without_an_errno_or_file():
    assert error_message(OSError(errno.EIO, "Input/output error")) == "Input/output error"
    assert error_message(OSError("no such disk")) == "no such disk"
    assert error_message(ValueError("7")) == "7"


@pytest.mark.parametrize(
    "error",
    [
        CorruptError("f", 7, "torn"),
        FormatError("f", 2, 1),
        LockedError("d", 3),
        TransferError("gap", 4),
    ],
)
def test_errors_can_be_copied_by_the_pickle_protocol(error):
    restored = copy.copy(error)
    assert (type(restored), str(restored), vars(restored)) == (type(error), str(error), vars(error))
