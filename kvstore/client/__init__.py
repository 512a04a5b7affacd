"""The Python client, with synchronous and asyncio APIs. It does not import the server."""

from importlib import import_module
from typing import TYPE_CHECKING

from kvstore.client.base import prefix_end
from kvstore.client.browse import Child, KeyVersion, Revisions, RevisionTime
from kvstore.client.lazy_exports import load_export
from kvstore.client.models import Change, Item, Resynced, TxnResult
from kvstore.client.rpc.client import Client
from kvstore.client.search import AsyncSearchResults, SearchResult, SearchResults
from kvstore.client.transport.attribution import attributed
from kvstore.client.transport.pool import Endpoint
from kvstore.client.transport.retry import UnreachableError, is_transient
from kvstore.client.transport.tls import Tls, TlsError

# The command line starts faster without the high-level API, which loads on first use.
if TYPE_CHECKING:
    from kvstore.client import op
    from kvstore.client.async_store import AsyncStore
    from kvstore.client.errors import (
        Code,
        ConflictError,
        ErrorKind,
        KvError,
        LeaseLostError,
        NotAcquiredError,
        NoTaskError,
        SettingsError,
        UnknownOutcomeError,
        WatchCanceledError,
    )
    from kvstore.client.factory import aconnect, connect
    from kvstore.client.lease import AsyncLease, Lease
    from kvstore.client.prefix_history import PrefixChange, PrefixState
    from kvstore.client.recipes.barrier import (
        AsyncBarrier,
        AsyncDoubleBarrier,
        Barrier,
        DoubleBarrier,
    )
    from kvstore.client.recipes.lock import (
        AsyncLeadership,
        AsyncLock,
        BaseLock,
        Leadership,
        Lock,
    )
    from kvstore.client.recipes.mirror import AsyncMirror, Mirror
    from kvstore.client.recipes.queue import AsyncTask, Task
    from kvstore.client.recipes.registry import AsyncRegistration, Instance, Registration
    from kvstore.client.rpc.watch import Watch
    from kvstore.client.settings.live import AsyncLiveSettings, LiveSettings
    from kvstore.client.store import Store
    from kvstore.client.watch.changes import AsyncChanges, Changes
    from kvstore.client.watch.errors import ClusterChangedError
else:
    _SOURCES = (
        "async_store",
        "errors",
        "factory",
        "lease",
        "prefix_history",
        "recipes.barrier",
        "recipes.lock",
        "recipes.mirror",
        "recipes.queue",
        "recipes.registry",
        "rpc.watch",
        "settings.live",
        "store",
        "watch.changes",
    )

    def __getattr__(name: str) -> object:
        if name in ("op", "config", "recipes", "settings", *_SOURCES):
            return import_module(f"{__name__}.{name}")
        return load_export(__name__, name, _SOURCES)

    def __dir__() -> list[str]:
        return list({*globals(), *__all__})


__all__ = [
    "AsyncBarrier",
    "AsyncChanges",
    "AsyncDoubleBarrier",
    "AsyncLeadership",
    "AsyncLease",
    "AsyncLiveSettings",
    "AsyncLock",
    "AsyncMirror",
    "AsyncRegistration",
    "AsyncSearchResults",
    "AsyncStore",
    "AsyncTask",
    "Barrier",
    "BaseLock",
    "Change",
    "Changes",
    "Child",
    "Client",
    "ClusterChangedError",
    "Code",
    "ConflictError",
    "DoubleBarrier",
    "Endpoint",
    "ErrorKind",
    "Instance",
    "Item",
    "KeyVersion",
    "KvError",
    "Leadership",
    "Lease",
    "LeaseLostError",
    "LiveSettings",
    "Lock",
    "Mirror",
    "NoTaskError",
    "NotAcquiredError",
    "PrefixChange",
    "PrefixState",
    "Registration",
    "Resynced",
    "RevisionTime",
    "Revisions",
    "SearchResult",
    "SearchResults",
    "SettingsError",
    "Store",
    "Task",
    "Tls",
    "TlsError",
    "TxnResult",
    "UnknownOutcomeError",
    "UnreachableError",
    "Watch",
    "WatchCanceledError",
    "aconnect",
    "attributed",
    "connect",
    "is_transient",
    "op",
    "prefix_end",
]
