"""Batching of mirrored changes into transactions, and retries."""

import pytest

from kvstore.cli.migrate.remote_options import describe_not_copied
from kvstore.client import ClusterChangedError, UnreachableError
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.tools.migration import replicator as module
from kvstore.tools.migration.replicator import ClusterMirror, ClusterReplacedError
from kvstore.types import (
    AuthRoleListResponse,
    AuthUserListResponse,
    Event,
    EventType,
    KeyValue,
    LeaseLeasesResponse,
    LeaseStatus,
    RangeResponse,
    ResponseHeader,
    TxnResponse,
    WatchResponse,
)


def pair(key, value=b"v", revision=5):
    return KeyValue(key, 1, revision, 1, value, 0)


class Stream:
    """A watch that yields its responses, and then raises one error per iteration."""

    def __init__(self, responses, *errors):
        self.responses, self.errors, self.next_revision = list(responses), list(errors), 0

    def __enter__(self):
        return self

    def __exit__(self, *error):
        pass

    def __iter__(self):
        while self.responses:
            response = self.responses.pop(0)
            self.next_revision = response.events[-1].kv.mod_revision + 1
            yield response
        raise self.errors.pop(0)


def written(fake):
    """Return the transactions as lists of keys and values, with None for a deletion."""
    return [
        [
            (one.request_put.key, one.request_put.value)
            if one.request_put
            else (one.request_delete_range.key, None)
            for one in args[1]
        ]
        for name, args, _ in fake.calls[1:]
        if name == "txn"
    ]


@pytest.fixture
def messages():
    return []


@pytest.fixture
def mirror(fake, messages):
    client = fake(["a:1"], 1)
    return ClusterMirror(client, client, b"m/", b"n/", 2, messages.append, messages.append)


def test_a_revision_is_one_transaction_unless_it_has_too_many_changes(fake, mirror):
    events = [
        Event(EventType.PUT, pair(b"m/a")),
        Event(EventType.DELETE, pair(b"m/b")),
        Event(EventType.PUT, pair(b"m/a", b"1", 6)),
        *(Event(EventType.DELETE, pair(b"m/%d" % number, b"", 9)) for number in range(3)),
    ]
    rejected = ErrorKind.PERMISSION_DENIED.error()
    fake.responses.update(watch=Stream([WatchResponse(events=events)], rejected), txn=TxnResponse())
    with pytest.raises(type(rejected)):
        mirror.follow(5)
    assert written(fake) == [
        [(b"n/a", b"v"), (b"n/b", None)],
        [(b"n/a", b"1")],
        [(b"n/0", None), (b"n/1", None)],
        [(b"n/2", None)],
    ]
    assert (mirror.next_revision, mirror.total) == (10, 6)


def test_all_keys_are_copied_as_of_one_revision_in_batches(fake, mirror, monkeypatch):
    monkeypatch.setattr(module, "BATCH_BYTES", 20)
    fake.responses["get"] = [
        RangeResponse(ResponseHeader(revision=7), [pair(b"m/0")], True),
        RangeResponse(kvs=[pair(b"m/0"), pair(b"m/1"), pair(b"m/2")], more=True),
        RangeResponse(kvs=[pair(b"m/3", b"x" * 30), pair(b"m/4")]),
    ]
    fake.responses["txn"] = TxnResponse()
    mirror.copy()
    assert [len(one) for one in written(fake)] == [2, 1, 1, 1]
    pages = [(args, more.get("revision")) for name, args, more in fake.calls[1:] if name == "get"]
    assert pages[1:] == [((b"m/", b"m0"), 7), ((b"m/2\0", b"m0"), 7)]
    assert mirror.next_revision == 8


def test_reserved_namespace_is_not_mirrored(fake):
    client = fake(["a:1"], 1)
    mirror = ClusterMirror(client, client, b"", b"", 2, print)
    pairs = [pair(b"__kvstore/reports/a"), pair(b"a")]
    rejected = ErrorKind.PERMISSION_DENIED.error()
    changes = WatchResponse(events=[Event(EventType.DELETE, each) for each in pairs])
    page = RangeResponse(ResponseHeader(revision=4), pairs)
    fake.responses.update(get=page, watch=Stream([changes], rejected), txn=TxnResponse())
    mirror.copy()
    with pytest.raises(type(rejected)):
        mirror.follow(5)
    assert written(fake) == [[(b"a", b"v")], [(b"a", None)]]


def test_unreachable_side_is_retried(fake, mirror, messages):
    gone = UnreachableError(Code.UNAVAILABLE, "no answer")
    change = WatchResponse(events=[Event(EventType.PUT, pair(b"m/a"))])
    fake.responses["txn"] = [gone, ErrorKind.TIMEOUT.unknown_outcome(), TxnResponse()]
    rejected = ErrorKind.PERMISSION_DENIED.error()
    fake.responses["watch"] = Stream([change], gone, gone, rejected)
    with pytest.raises(type(rejected)):
        mirror.follow(5)
    pause = pytest.approx(1.0, abs=0.5)
    assert messages == ["waiting: no answer", pause, pause, "waiting: no answer", pause, pause]
    starts = [more["start_revision"] for name, _, more in fake.calls[1:] if name == "watch"]
    assert (starts, mirror.next_revision) == ([5], 6)


def test_source_that_is_unreachable_at_startup_is_an_error(fake, mirror):
    fake.responses["watch"] = UnreachableError(Code.UNAVAILABLE, "no answer")
    with pytest.raises(UnreachableError):
        mirror.follow(5)


def test_a_mirror_within_one_cluster_must_not_see_its_own_writes(fake, run):
    fake.responses["status"] = RangeResponse(ResponseHeader(cluster_id=1))
    for options in ([], ["--prefix=a/", "--dest-prefix=a/b/"]):
        code, _, err = run("make-mirror", "b:2", *options)
        assert code == 2
        assert "choose a --dest-prefix outside" in err
    code, _, err = run("make-mirror", "b:2", "--prefix=a/b/", "--dest-prefix=a/", "--prune")
    assert (code, "would delete the source's keys" in err) == (2, True)
    code, _, err = run("make-mirror", "b:2", "--no-dest-prefix", "--dest-prefix=a")
    assert "are mutually exclusive" in err


def test_data_that_cannot_be_copied_is_listed(fake):
    client = fake(["a:1"], 1)
    fake.responses.update(
        lease_list=LeaseLeasesResponse(leases=[LeaseStatus(7)]),
        user_list=AuthUserListResponse(users=["root", "ann"]),
        role_list=AuthRoleListResponse(),
    )
    message = "key history, 1 leases (their keys are copied without them), 2 users"
    assert describe_not_copied(client, leases=True) == message
    fake.responses["lease_list"] = ErrorKind.PERMISSION_DENIED.error()
    assert "leases, users and roles, if there are any (" in describe_not_copied(client, leases=True)


def test_source_that_is_not_followed_is_reported(fake, mirror, messages):
    fake.responses["watch"] = Stream([], ErrorKind.PERMISSION_DENIED.error())
    with pytest.raises(KvError):
        mirror.follow(5)
    on_status = fake.calls[-1][2]["on_status"]
    on_status(ErrorKind.NO_LEADER.error())
    assert mirror.source.error == ErrorKind.NO_LEADER.error()
    on_status(None)
    assert messages == [
        "not following the source: etcdserver: no leader",
        "following the source again",
    ]


def test_reopened_watch_rejects_a_replaced_source(fake, mirror):
    fake.responses["get"] = RangeResponse(ResponseHeader(cluster_id=7, revision=4))
    mirror.copy()
    gone = UnreachableError(Code.UNAVAILABLE, "no response")
    fake.responses["watch"] = Stream([], gone, ClusterChangedError("another cluster ID"))
    with pytest.raises(ClusterReplacedError, match="the source has another cluster ID"):
        mirror.follow(5)
    assert [more["cluster_id"] for name, _, more in fake.calls[1:] if name == "watch"] == [7]


def test_source_replaced_during_the_copy_is_not_copied(fake, mirror):
    fake.responses["get"] = [
        RangeResponse(ResponseHeader(cluster_id=7, revision=4)),
        RangeResponse(ResponseHeader(cluster_id=8, revision=4), [pair(b"m/a")]),
    ]
    with pytest.raises(ClusterReplacedError):
        mirror.copy()
    assert written(fake) == []


@pytest.mark.parametrize(("cluster_id", "revision"), [(8, 10), (7, 3)])
def test_replaced_destination_stops_the_mirror(fake, mirror, cluster_id, revision):
    events = [Event(EventType.PUT, pair(b"m/a", revision=each)) for each in (5, 6)]
    fake.responses["watch"] = Stream([WatchResponse(events=events)], AssertionError())
    headers = ResponseHeader(7, revision=9), ResponseHeader(cluster_id, revision=revision)
    fake.responses["txn"] = [TxnResponse(header) for header in headers]
    with pytest.raises(ClusterReplacedError, match="the destination has"):
        mirror.follow(5)


def test_command_prints_the_bump_step_and_the_loss_of_leases(fake, run):
    denied = ErrorKind.PERMISSION_DENIED.error()
    fake.responses.update(
        status=[RangeResponse(ResponseHeader(cluster_id=each)) for each in (1, 2)],
        get=RangeResponse(ResponseHeader(cluster_id=1, revision=81230)),
        lease_list=denied,
        prefix_state=denied,
        watch=ClusterChangedError("another cluster ID"),
    )
    code, _, err = run("make-mirror", "b:2")
    assert code == 1
    assert "etcdutl snapshot restore mirror.db --bump-revision=1000081230 --mark-compacted" in err
    assert "Leases are lost" in err
    assert "--rev=" not in err


def test_missing_destination_password_names_its_own_flag(fake, run):
    code, _, err = run("make-mirror", "b:2", "--dest-user=root")
    assert (code, "pass --dest-password" in err) == (2, True)
