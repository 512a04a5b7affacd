"""Errors have a stable kind, and survive pickling and copying, which process pools rely on."""

import copy
import pickle  # noqa: TID251 (only loads what this test dumped)
import re
from collections.abc import Callable
from pathlib import Path

import pytest

import kvstore.client
import kvstore.errors
from kvstore.changes.errors import contended
from kvstore.client import errors
from kvstore.client.models import Item
from kvstore.client.rpc.stream import StreamLostError
from kvstore.errors import GENERAL_KINDS, Code, ErrorKind, KvError
from kvstore.member.rpc.request_size import message_exceeds, not_received
from kvstore.util.cycles import copy_of
from tests.kvstore.member.api.rest_conformance import DOCUMENT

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
    ErrorKind.DELETES_ALL.detailed("there are no keys to apply"),
    StreamLostError(Code.UNAVAILABLE, "connection reset"),
]


def unpickled(error: Exception) -> object:
    return pickle.loads(pickle.dumps(error))


@pytest.mark.parametrize("duplicate", [unpickled, copy.copy, copy.deepcopy, copy_of])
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


KINDS = sorted([*(kind.label for kind in ErrorKind), *GENERAL_KINDS.values()])


def decoded(error: KvError) -> KvError:
    """Return an error as a client gets it from etcd's API, which has no field for the kind."""
    return KvError(error.code, error.message)


def test_no_two_kinds_share_a_name_or_a_message() -> None:
    assert len(set(KINDS)) == len(ErrorKind.__members__) + len(GENERAL_KINDS)
    messages = [kind.message for kind in ErrorKind if kind.message]
    assert len(set(messages)) == len(messages)


@pytest.mark.parametrize("kind", [kind for kind in ErrorKind if kind.message])
def test_decoded_error_gets_its_kind_from_the_message(kind: ErrorKind) -> None:
    assert decoded(kind.error()).kind == kind.name.lower()
    assert kind.matches(decoded(kind.detailed("a: b: c: d")))
    assert kind.matches(KvError(Code.UNKNOWN, kind.message)), "a lock replaces the code"


@pytest.mark.parametrize("error", [contended(), not_received(2, 1), message_exceeds(1)], ids=str)
def test_decoded_error_without_a_common_message_keeps_its_kind(error: KvError) -> None:
    assert error.kind not in GENERAL_KINDS.values()
    assert decoded(error).kind == error.kind


@pytest.mark.parametrize(
    ("code", "message", "kind"),
    [
        (Code.INVALID_ARGUMENT, "", "invalid_argument"),
        (Code.PERMISSION_DENIED, "the console is read-only", "forbidden"),
        (Code.INVALID_ARGUMENT, "precondition failed: is not a valid key", "invalid_argument"),
        (Code.FAILED_PRECONDITION, "kvstore: a rollout is required here", "failed_precondition"),
    ],
)
def test_other_errors_get_the_general_kind_of_their_code(
    code: Code, message: str, kind: str
) -> None:
    assert KvError(code, message).kind == kind


def test_kind_without_a_message_leaves_the_message_and_equality_alone() -> None:
    error = ErrorKind.DELETES_ALL.detailed("no keys")
    assert error == KvError(Code.FAILED_PRECONDITION, "no keys")
    assert ErrorKind.DELETES_ALL.matches(error)
    assert not ErrorKind.ROLLOUT_IN_PROGRESS.matches(error)


def test_reference_lists_every_kind() -> None:
    page = (Path(__file__).parents[2] / "docs/reference/errors.md").read_text()
    assert sorted(re.findall(r"^\| `(\w+)` \|", page, re.MULTILINE)) == KINDS
    for label, message in re.findall(r"^\| `(\w+)` \| `([^`]+)` \|$", page, re.MULTILINE):
        assert ErrorKind[label.upper()].message == message


def test_openapi_lists_every_kind_and_allows_newer_ones() -> None:
    schema = DOCUMENT["components"]["schemas"]["RestError"]["properties"]["kind"]
    assert schema["x-extensible-enum"] == KINDS
    assert "enum" not in schema
