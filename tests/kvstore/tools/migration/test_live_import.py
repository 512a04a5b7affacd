"""A live import is complete, wherever it is interrupted and whatever clients do."""

import random
from collections.abc import Iterator

import pytest

from kvstore.cli.migrate.import_ import _preview
from kvstore.client import Client
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.testing import MemoryServer
from kvstore.testing.transports import MemoryTransport
from kvstore.tools.migration import import_revision
from kvstore.tools.migration.conflict_watch import PROGRESS_KEY, ClientWrites
from kvstore.tools.migration.import_leases import CHECKS_PER_TTL, ImportedLeases
from kvstore.tools.migration.import_revision import SCRATCH_KEY, RevisionGapError
from kvstore.tools.migration.import_writes import ImportConflictError, ImportWriter
from kvstore.tools.migration.live_import import LiveImport
from kvstore.tools.migration.replicator import SourcePrefix
from kvstore.types import (
    DeleteRangeRequest,
    KeyValue,
    PutRequest,
    RequestOp,
    ResponseHeader,
    StatusResponse,
    TxnResponse,
)
from tests.support.length import only_long

SOURCE_ID = "7"
CHANGES_MAX = 5


class Stopped(Exception):
    """Simulates the import being killed."""


class Memory(Client):
    """A client for an in-memory server that can fail before or after a write."""

    def __init__(self, server: MemoryServer) -> None:
        super().__init__()
        self.transport = MemoryTransport(server, 10.0, None)
        self.writes_left = 1 << 30
        self.responses_lost = 0

    def txn(self, compare, success, failure=None) -> TxnResponse:
        if not compare:
            return super().txn(compare, success, failure)
        if not self.writes_left:
            raise Stopped
        self.writes_left -= 1
        response = super().txn(compare, success, failure)
        if self.responses_lost:
            self.responses_lost -= 1
            raise ErrorKind.TIMEOUT.unknown_outcome()
        return response


class UpToNow(SourcePrefix):
    """A source whose watch ends at the current revision."""

    def changes(self, revision, **options):
        last = self.revision()
        if revision <= last:
            for events, next_revision in super().changes(revision, **options):
                yield events, next_revision
                if next_revision > last:
                    return


@pytest.fixture
def servers() -> Iterator[tuple[MemoryServer, MemoryServer]]:
    with MemoryServer() as source, MemoryServer() as destination:
        yield source, destination


@pytest.fixture
def source(servers) -> Memory:
    return Memory(servers[0])


@pytest.fixture
def destination(servers) -> Memory:
    return Memory(servers[1])


def give_up(_: float) -> None:
    """Stop retrying, because the server has shut down at the end of the test."""
    raise KvError(Code.CANCELED, "the test is over")


def prepared(
    source: Client, destination: Client, clock=lambda: 0.0
) -> tuple[LiveImport, ImportedLeases]:
    messages: list[str] = []
    clients = ClientWrites(
        SourcePrefix(destination, b"", messages.append, give_up), messages.append
    )
    leases = ImportedLeases(source, destination, messages.append, clock)
    writer = ImportWriter(destination, clients, leases, messages.append, lambda _: None)
    running = LiveImport(
        UpToNow(source, b"", messages.append, give_up), writer, messages.append, CHANGES_MAX
    )
    return running, leases


def import_now(source: Client, destination: Client, revision: int = 0) -> LiveImport:
    running, _ = prepared(source, destination)
    running.begin(SOURCE_ID, revision)
    running.run()
    return running


def content(client: Client) -> dict[bytes, tuple[bytes, int]]:
    pairs: list[KeyValue] = client.get(b"\0", b"\0").kvs
    return {pair.key: (pair.value, pair.lease) for pair in pairs if pair.key != PROGRESS_KEY}


def revision_of(client: Client) -> int:
    header = client.get(b"x").header
    assert header is not None
    return header.revision


def change_much(client: Client, seed: int) -> None:
    """Create single-change revisions, and some too large for one import transaction."""
    rng = random.Random(seed)
    for number in range(12):
        keys = [b"%02d" % key for key in rng.sample(range(30), rng.choice((1, 1, 2, 4, 17)))]
        operations = [
            RequestOp(request_delete_range=DeleteRangeRequest(key))
            if rng.random() < 0.3
            else RequestOp(request_put=PutRequest(key, b"%d" % (number % 3)))
            for key in keys
        ]
        client.txn([], operations)


def test_all_keys_and_later_changes_are_imported(source, destination) -> None:
    change_much(source, 1)
    running = import_now(source, destination)
    assert content(destination) == content(source)
    change_much(source, 2)
    running.run()
    assert content(destination) == content(source)
    message = f"imported all changes before revision {revision_of(source) + 1}"
    assert running.state() == message


@pytest.mark.long
@pytest.mark.parametrize("compacts", [False, True])
@pytest.mark.parametrize("lost", [0, 1])
@pytest.mark.parametrize("writes", [1, *only_long([0, 2, 3, 5, 7])])
def test_import_resumes_wherever_it_was_stopped(
    writes: int, lost: int, compacts: bool, source, destination
) -> None:
    def import_until_stopped(seed: int) -> None:
        while True:
            import_now(source, destination)
            change_much(source, seed)

    change_much(source, 1)
    for seed in range(2, 7):
        destination.writes_left, destination.responses_lost = writes + seed, lost
        with pytest.raises(Stopped):
            import_until_stopped(seed)
        if compacts:
            change_much(source, seed)
            source.compact(revision_of(source))
    destination.writes_left = 1 << 30
    running = import_now(source, destination)
    assert content(destination) == content(source)
    assert "keys that clients wrote" not in running.state()


def test_client_writes_at_the_destination_are_kept(source, destination) -> None:
    for key in (b"changed", b"deleted", b"same", b"old"):
        source.put(key, b"0")
    running = import_now(source, destination)
    for key in (b"changed", b"deleted", b"same", b"old", b"new", b"short"):
        source.put(key, b"1")
    destination.put(b"changed", b"2")
    destination.put(b"same", b"0")
    destination.delete(b"deleted")
    destination.put(b"new", b"2")
    expected = {b"changed": b"2", b"same": b"0", b"new": b"2", b"old": b"1", b"short": b"1"}
    running.run()
    assert {key: value for key, (value, _) in content(destination).items()} == expected
    source.put(b"changed", b"3")
    running.run()
    # This also holds for writes made while no import was running.
    source.put(b"later", b"3")
    destination.put(b"later", b"4")
    destination.delete(b"later")
    source.put(b"old", b"3")
    import_now(source, destination)
    expected[b"old"] = b"3"
    assert {key: value for key, (value, _) in content(destination).items()} == expected


def test_source_compaction_triggers_a_resync_that_keeps_client_keys(source, destination) -> None:
    for key in (b"a", b"b", b"c", b"d"):
        source.put(key, b"0")
    import_now(source, destination)
    destination.put(b"a", b"here")
    destination.put(b"new", b"here")
    destination.delete(b"d")
    source.delete(b"b")
    source.put(b"a", b"1")
    source.put(b"c", b"1")
    source.put(b"e", b"1")
    source.compact(revision_of(source))
    running = import_now(source, destination)
    found = {key: value for key, (value, _) in content(destination).items()}
    assert found == {b"a": b"here", b"new": b"here", b"c": b"1", b"e": b"1"}
    source.put(b"c", b"2")
    running.run()
    assert destination.get(b"c").kvs[0].value == b"2"


def test_lease_lives_while_renewed_on_either_side(servers, source, destination) -> None:
    ttl, now = 30, 0.0
    source.lease_grant(ttl, 5)
    source.lease_grant(ttl, 6)
    source.put(b"renewed", b"", lease=5)
    source.put(b"silent", b"", lease=6)
    running, leases = prepared(source, destination, lambda: now)
    running.begin(SOURCE_ID)
    running.run()
    assert content(destination) == content(source)

    def pass_time(client: Client) -> None:
        nonlocal now
        for _ in range(2 * CHECKS_PER_TTL):
            client.lease_keep_alive(5)
            for server in servers:
                server.advance(ttl / CHECKS_PER_TTL)
            now += ttl / CHECKS_PER_TTL + 0.1
            leases.poll()
        running.run()

    pass_time(source)
    assert set(content(source)) == set(content(destination)) == {b"renewed"}
    # The client has switched over: the lease expires at the source, but the key stays here.
    pass_time(destination)
    assert content(source) == {}
    assert set(content(destination)) == {b"renewed"}


def test_nonempty_destination_or_other_source_is_rejected(source, destination) -> None:
    destination.put(b"a", b"")
    with pytest.raises(ImportConflictError, match="already has keys"):
        import_now(source, destination)
    destination.delete(b"a")
    import_now(source, destination)
    running, _ = prepared(source, destination)
    with pytest.raises(ImportConflictError, match="importing from cluster 7, not 8"):
        running.begin("8")


def test_dry_run_lists_the_keys_to_delete(source, destination, capsys) -> None:
    for key in (b"a", b"b"):
        source.put(key, b"1")
    import_now(source, destination)
    source.delete(b"a")
    source.put(b"c", b"1")
    before = content(destination)
    _preview(
        SourcePrefix(source, b"", print, give_up), SourcePrefix(destination, b"", print, give_up)
    )
    assert capsys.readouterr().out == (
        "would copy 1 key missing from the destination, then follow changes\n"
        "would delete 1 key missing from etcd, except those that clients wrote at the destination\n"
        "a\n"
    )
    assert content(destination) == before


def test_concurrent_imports_are_rejected(source, destination) -> None:
    first = import_now(source, destination)
    source.put(b"a", b"1")
    import_now(source, destination)
    source.put(b"b", b"1")
    with pytest.raises(ImportConflictError, match="another import writes"):
        first.run()


def test_the_command_takes_a_file_or_a_running_etcd(run, fake, tmp_path) -> None:
    for arguments, message in (
        ([], "pass either a FILE or --from"),
        ([str(tmp_path / "db"), "--from=a:1"], "pass either a FILE or --from"),
        (["--from=a:1", "--data-dir=x"], "--data-dir cannot be combined with --from"),
        ([str(tmp_path / "db"), "--dry-run"], "--dry-run requires --from"),
    ):
        code, _, err = run("import", *arguments)
        assert code == 2
        assert message in err
    fake.responses["status"] = StatusResponse(ResponseHeader(cluster_id=1))
    code, _, err = run("import", "--from=a:1")
    assert (code, "are the same cluster" in err) == (2, True)


def test_no_key_gets_a_lower_revision_than_at_the_source(source, destination) -> None:
    def check() -> None:
        assert content(destination) == content(source)
        assert revision_of(destination) >= revision_of(source)
        for pair in source.get(b"\0", b"\0").kvs:
            assert destination.get(pair.key).kvs[0].mod_revision >= pair.mod_revision

    for number in range(40):
        source.put(b"a", b"%d" % number)
    running = import_now(source, destination)
    check()
    # Several revisions of the source arrive in one transaction.
    for number in range(40):
        source.put(b"%d" % number, b"")
    running.run()
    check()
    change_much(source, 1)
    for _ in range(40):
        source.put(b"a", b"")
    source.compact(revision_of(source))
    running = import_now(source, destination)
    assert revision_of(destination) >= revision_of(source)
    assert "keys that clients wrote" not in running.state()


def test_revisions_from_before_the_import_are_compacted(source, destination) -> None:
    source.put(b"a", b"")
    source.delete(b"a")
    # Left by an import that was killed while it raised the revision.
    destination.put(SCRATCH_KEY, b"")
    import_now(source, destination)
    assert content(destination) == {}
    with pytest.raises(KvError, match="compacted"):
        destination.get(b"a", revision=revision_of(source))


def test_gap_above_the_limit_is_rejected_before_any_write(source, destination, monkeypatch) -> None:
    for _ in range(10):
        source.put(b"a", b"")
    monkeypatch.setattr(import_revision, "GAP_MAX", 10)
    with pytest.raises(RevisionGapError, match="--bump-revision=1000000012 --mark-compacted"):
        import_now(source, destination)
    assert revision_of(destination) == 1
    monkeypatch.setattr(import_revision, "GAP_MAX", 11)
    import_now(source, destination)
    assert content(destination) == content(source)


def test_revision_is_raised_with_rev_although_the_source_is_idle(source, destination) -> None:
    for _ in range(10):
        source.put(b"a", b"")
    # As make-mirror leaves it: the same keys, at a lower revision.
    destination.put(b"a", b"")
    last = revision_of(source)
    running, _ = prepared(source, destination)
    running.begin(SOURCE_ID, last + 1)
    running.run()
    assert revision_of(destination) >= last
    assert content(destination) == content(source)
    assert running.has_reached(last)


def test_import_has_not_caught_up_while_the_revision_is_lower(source, destination) -> None:
    source.put(b"a", b"")
    running, _ = prepared(source, destination)
    running.begin(SOURCE_ID, revision_of(source) + 1)
    assert not running.has_reached(revision_of(source))
