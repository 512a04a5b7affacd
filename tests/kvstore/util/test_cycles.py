"""The helpers that avoid reference cycles."""

import errno

import pytest

from kvstore.documents.layers import NestingError
from kvstore.errors import ErrorKind
from kvstore.util.cycles import copy_of


@pytest.mark.parametrize(
    "error",
    [
        ErrorKind.COMPACTED.error(),
        NestingError(b"a/b"),
        ConnectionResetError(errno.ECONNRESET, "reset"),
        UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid start byte"),
    ],
)
def test_copy_has_everything_but_the_frames(error: Exception) -> None:
    with pytest.raises(type(error)):
        raise error
    copy = copy_of(error)
    assert copy.__traceback__ is None
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))
    assert getattr(copy, "errno", None) == getattr(error, "errno", None)
