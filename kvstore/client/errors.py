"""The exceptions that the client raises."""

from kvstore.client.lease import LeaseLostError
from kvstore.client.models import ConflictError
from kvstore.client.recipes.lock import NotAcquiredError
from kvstore.client.recipes.queue import NoTaskError
from kvstore.client.settings.errors import SettingsError
from kvstore.client.transport.retry import UnreachableError
from kvstore.client.transport.tls import TlsError
from kvstore.client.watch.errors import ClusterChangedError, WatchCanceledError
from kvstore.errors import Code, ErrorKind, KvError, UnknownOutcomeError

__all__ = [
    "ClusterChangedError",
    "Code",
    "ConflictError",
    "ErrorKind",
    "KvError",
    "LeaseLostError",
    "NoTaskError",
    "NotAcquiredError",
    "SettingsError",
    "TlsError",
    "UnknownOutcomeError",
    "UnreachableError",
    "WatchCanceledError",
]
