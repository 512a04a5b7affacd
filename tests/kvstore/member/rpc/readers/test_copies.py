"""A member's copies are the latest reads that fit, in whatever order they arrive."""

from random import Random
from unittest import mock

from hypothesis import given
from hypothesis import strategies as st

from kvstore.member.rpc.readers import table
from kvstore.member.rpc.readers.copies import ReaderCopies
from kvstore.member.rpc.readers.table import LastRead

MEMBERS = 3


def copy(copies: ReaderCopies, address: str, layer: int, time: int) -> None:
    """Merge a read of one byte, which failed if its time is odd."""
    read = LastRead(1, time, bool(time % 2))
    if not read.has_failed:
        read.served_at, read.revision = time, time + 1
    copies.merge(("", address), ((b"%d/" % layer,), "json", False), read)


@given(st.lists(st.integers(0, 9), max_size=30), st.randoms(use_true_random=False))
def test_latest_reads_remain_up_to_the_size_of_all_tables(clients: list[int], rng: Random) -> None:
    copies, reads = ReaderCopies(lambda: 100.0, lambda: MEMBERS), list(enumerate(clients))
    latest = {str(client): time for time, client in reads}
    with mock.patch.object(table, "TABLE_BYTES_MAX", 2):
        for time, client in rng.sample(reads * 2, 2 * len(reads)):
            copy(copies, str(client), 0, time)
    kept = sorted((read.time, client[1], read.has_failed) for client, _, read in copies.readers())
    expected = sorted((time, address, bool(time % 2)) for address, time in latest.items())
    assert kept == expected[-2 * MEMBERS :]


def test_failure_keeps_the_revision_of_an_earlier_read_that_arrives_later() -> None:
    copies = ReaderCopies(lambda: 100.0, lambda: MEMBERS)
    for time in (5, 2, 0):
        copy(copies, "a", 0, time)
    ((_, _, read),) = copies.readers()
    assert (read.time, read.has_failed, read.served_at, read.revision) == (5, True, 2, 3)


def test_one_client_displaces_only_its_own_reads() -> None:
    copies = ReaderCopies(lambda: 100.0, lambda: MEMBERS)
    with mock.patch.multiple(table, TABLE_BYTES_MAX=2, CLIENT_BYTES_MAX=1):
        copy(copies, "quiet", 0, 0)
        for time in range(1, 20):
            copy(copies, "noisy", time, time)
    assert sorted(read.time for _, _, read in copies.readers()) == [0, 17, 18, 19]
