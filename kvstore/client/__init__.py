"""The Python client, with synchronous and asyncio APIs. It does not import the server."""

from kvstore.client import op
from kvstore.client.async_store import AsyncStore
from kvstore.client.base import prefix_end
from kvstore.client.browse import Child, KeyVersion, Revisions, RevisionTime
from kvstore.client.errors import (
    Code,
    Conflict,
    ConflictError,
    ErrorKind,
    KvError,
    LeaseLostError,
    LostError,
    NotAcquiredError,
    NoTaskError,
    SettingsError,
    TlsError,
    UnknownOutcomeError,
    UnreachableError,
    WatchCanceledError,
)
from kvstore.client.factory import aconnect, connect
from kvstore.client.lease import AsyncLease, Lease
from kvstore.client.models import Change, Item, Resynced, TxnResult
from kvstore.client.prefix_history import PrefixChange, PrefixState
from kvstore.client.recipes.barrier import AsyncBarrier, AsyncDoubleBarrier, Barrier, DoubleBarrier
from kvstore.client.recipes.lock import (
    AsyncLeadership,
    AsyncLock,
    BaseLock,
    Leadership,
    Lock,
    TurnCore,
)
from kvstore.client.recipes.mirror import AsyncMirror, Mirror
from kvstore.client.recipes.queue import AsyncTask, Task
from kvstore.client.recipes.registry import AsyncRegistration, Instance, Registration
from kvstore.client.rpc.client import Client
from kvstore.client.rpc.watch import Watch
from kvstore.client.search import AsyncSearchResults, SearchResult, SearchResults
from kvstore.client.settings.live import AsyncLiveSettings, LiveSettings
from kvstore.client.store import Store
from kvstore.client.transport.attribution import attributed
from kvstore.client.transport.pool import Endpoint
from kvstore.client.transport.retry import is_transient
from kvstore.client.transport.tls import Tls
from kvstore.client.watch.changes import AsyncChanges, Changes
from kvstore.client.watch.watcher import ClusterChangedError

# Aliases kept for backward compatibility.
AsyncHits = AsyncSearchResults
Hit = SearchResult
Hits = SearchResults
Moment = RevisionTime
Outcome = TxnResult
PastValue = KeyVersion

__all__ = [
    "AsyncBarrier",
    "AsyncChanges",
    "AsyncDoubleBarrier",
    "AsyncHits",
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
    "Conflict",
    "ConflictError",
    "DoubleBarrier",
    "Endpoint",
    "ErrorKind",
    "Hit",
    "Hits",
    "Instance",
    "Item",
    "KeyVersion",
    "KvError",
    "Leadership",
    "Lease",
    "LeaseLostError",
    "LiveSettings",
    "Lock",
    "LostError",
    "Mirror",
    "Moment",
    "NoTaskError",
    "NotAcquiredError",
    "Outcome",
    "PastValue",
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
    "TurnCore",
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
