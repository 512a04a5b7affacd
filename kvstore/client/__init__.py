"""The Python client, with synchronous and asyncio APIs. It does not import the server."""

from kvstore.client.base import prefix_end
from kvstore.client.browse import Child, KeyVersion, Revisions, RevisionTime
from kvstore.client.models import Change, Item, Resynced, TxnResult
from kvstore.client.rpc.client import Client
from kvstore.client.transport.attribution import attributed
from kvstore.client.transport.pool import Endpoint
from kvstore.client.transport.retry import UnreachableError, is_transient
from kvstore.client.transport.tls import Tls, TlsError

# The command line starts faster without the high-level API, which loads on first use.
lazy from kvstore.client import config as _config  # noqa: F401 - makes the submodule an attribute
lazy from kvstore.client import op
lazy from kvstore.client.async_store import AsyncStore
lazy from kvstore.client.discovery.registry import AsyncRegistration, Instance, Registration
lazy from kvstore.client.errors import (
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
lazy from kvstore.client.factory import aconnect, connect
lazy from kvstore.client.lease import AsyncLease, Lease
lazy from kvstore.client.prefix_history import PrefixChange, PrefixState
lazy from kvstore.client.recipes.barrier import (
    AsyncBarrier,
    AsyncDoubleBarrier,
    Barrier,
    DoubleBarrier,
)
lazy from kvstore.client.recipes.lock import (
    AsyncLeadership,
    AsyncLock,
    BaseLock,
    Leadership,
    Lock,
)
lazy from kvstore.client.recipes.mirror import AsyncMirror, Mirror
lazy from kvstore.client.recipes.queue import AsyncTask, Task
lazy from kvstore.client.rpc.watch import Watch
lazy from kvstore.client.search import AsyncSearchResults, SearchResult, SearchResults
lazy from kvstore.client.settings.live import AsyncLiveSettings, LiveSettings
lazy from kvstore.client.store import Store
lazy from kvstore.client.watch.changes import AsyncChanges, Changes
lazy from kvstore.client.watch.errors import ClusterChangedError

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
