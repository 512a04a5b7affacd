"""Errors survive pickling and copying, which process pools and task queues rely on."""

import copy
import pickle  # noqa: TID251 (only loads what this test dumped)
from collections.abc import Callable

import pytest

import kvstore.client
import kvstore.errors
from kvstore.client import errors
from kvstore.client.models import Item
from kvstore.client.rpc.stream import StreamLostError
from kvstore.errors import Code, ErrorKind

ERRORS = [
    kvstore.errors.KvstoreError("failed"),
    kvstore.errors.CommandError("unknown command"),
    kvstore.errors.ConfigError("unknown flag"),
    kvstore.errors.DivergedError("hash mismatch"),
    kvstore.errors.UnsupportedStateError("unknown format"),
    kvstore.errors.LostStateError("corrupt snapshot"),
    kvstore.errors.RemovedError("member removed"),
    kvstore.errors.StateError("inconsistent state"),
    kvstore.errors.RenamedError(ErrorKind.USER_EMPTY, ErrorKind.PERMISSION_DENIED),
    errors.KvError(Code.UNAVAILABLE, "no leader", retryable=True, hint="start a majority"),
    errors.ClusterChangedError("another cluster ID"),
    errors.ConflictError(b"job", 0, Item(b"job", b"mine", 7, 5, 2, 0)),
    errors.LeaseLostError("the lock"),
    errors.NoTaskError(Code.DEADLINE_EXCEEDED, "no task"),
    errors.NotAcquiredError(Code.DEADLINE_EXCEEDED, "not acquired"),
    kvstore.client.SettingsError(7, "/rps: not an integer"),
    errors.TlsError("unreadable certificate"),
    errors.UnreachableError(Code.UNAVAILABLE, "connection refused", retryable=True),
    errors.WatchCanceledError(Code.OUT_OF_RANGE, "compacted", 12),
    ErrorKind.TIMEOUT.unknown_outcome(),
    StreamLostError(Code.UNAVAILABLE, "connection reset"),
]


def unpickled(error: Exception) -> object:
    return pickle.loads(pickle.dumps(error))


@pytest.mark.parametrize("duplicate", [unpickled, copy.copy, copy.deepcopy])
@pytest.mark.parametrize("error", ERRORS, ids=lambda error: type(error).__name__)
def test_round_trip_keeps_type_message_and_fields(
    error: Exception, duplicate: Callable[[Exception], Exception]
) -> None:
    result = duplicate(error)
    assert result is not error
    assert type(result) is type(error)
    assert (str(result), result.args, vars(result)) == (str(error), error.args, vars(error))


def test_every_public_error_class_has_an_example() -> None:
    public = {
        value
        for module in (kvstore.errors, kvstore.client, errors)
        for value in vars(module).values()
        if isinstance(value, type) and issubclass(value, Exception)
    }
    assert public <= {type(error) for error in ERRORS}
