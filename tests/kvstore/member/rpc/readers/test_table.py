"""The table of readers is bounded, and knows since when it is complete."""

from kvstore.member.rpc.readers import table
from kvstore.member.rpc.readers.table import ReaderTable

SHOP = ((b"shop/",), "json", False)


class Clock:
    now = 100.0

    def __call__(self) -> float:
        return self.now


def test_full_table_forgets_the_least_recent_client() -> None:
    readers = ReaderTable(clock := Clock())
    room = table.TABLE_BYTES_MAX // (table.READER_BYTES + len("u00000shop/"))
    for number in [*range(room), 0]:
        clock.now += 1
        readers.record(("u", f"{number:05}"), SHOP, 1)
    assert (len(readers.under(b"")), readers.complete_since) == (room, 100)
    readers.record(("u", "later"), SHOP, 1)
    addresses = {address for (_, address), _, _ in readers.under(b"")}
    assert (len(addresses), "00000" in addresses, "00001" in addresses) == (room, True, False)
    assert readers.complete_since == 102


def test_client_with_many_urls_displaces_only_its_own() -> None:
    readers = ReaderTable(Clock())
    readers.record(("shop", "a"), SHOP, 1)
    for number in range(table.TABLE_BYTES_MAX // 1000):
        readers.record(("flood", "a"), ((b"x%01000d" % number,), "json", False), 1)
    assert len(readers.under(b"shop/db")) == 1
    assert 0 < len(readers.under(b"x")) <= table.CLIENT_BYTES_MAX // 1000


def test_reader_expires() -> None:
    readers = ReaderTable(clock := Clock())
    readers.record(("u", "a"), SHOP, 1)
    clock.now += table.REMEMBERED_SECONDS + 1
    assert (readers.under(b""), readers.complete_since) == ([], 101)
