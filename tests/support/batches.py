"""Imitates servers that lack some calls."""

from kvstore.errors import Code, KvError
from kvstore.types import calls


def without_calls(monkeypatch, store, *rows, code=Code.UNIMPLEMENTED):
    """Make a store's transport fail these calls as a server without them does."""
    invoke = store.transport.invoke

    async def limited(row, *arguments, **options):
        if row in rows:
            raise KvError(code, f"unknown method {row.method}")
        return await invoke(row, *arguments, **options)

    monkeypatch.setattr(store.transport, "invoke", limited)


def without_batches(monkeypatch, store):
    """Limit plans to ordinary transactions, which the command plans itself, as with etcd."""
    without_calls(monkeypatch, store, calls.CHANGE, calls.BATCH)
