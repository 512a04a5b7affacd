"""Reading a prefix from a server that has only etcd's API."""

from kvstore.changes import reads
from kvstore.errors import Code, KvError
from kvstore.testing import MemoryServer
from kvstore.tools.gitops import past


async def unknown_call(*_):
    raise KvError(Code.UNIMPLEMENTED, "unknown method")


def test_all_pages_are_read_at_one_revision(monkeypatch):
    monkeypatch.setattr(past, "read_pages", unknown_call)
    monkeypatch.setattr(reads, "_PAGE_KEYS", 1)
    with MemoryServer() as server, server.connect() as db:
        db.put("app/a", "1")
        before = db.put("app/b", "1")
        after = db.put("app/b", "2")
        for at, revision, value in ((before, before, b"1"), (0, after, b"2")):
            listing = past.read_listing(db, b"app/", at)
            values = {key: item.value for key, item in listing.items.items()}
            assert (listing.revision, values) == (revision, {b"app/a": b"1", b"app/b": value})
