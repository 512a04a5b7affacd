"""A Raft-based, etcd-compatible key-value store."""

from typing import TYPE_CHECKING

from kvstore.version import KVSTORE_VERSION

# The server does not need the client.
lazy from kvstore.client import aconnect, connect, op

__all__ = ["aconnect", "connect", "op"]
__version__ = KVSTORE_VERSION

_GUESSES = ("Client", "AsyncClient", "KVStore", "KvStore", "Store", "AsyncStore")
"""Classes that new users expect ``kvstore`` to export."""
_ADVICE = "create a client with kvstore.connect(), or kvstore.aconnect() for asyncio"

# Type checkers accept any name from a module whose __getattr__ they see.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        advice = f"; {_ADVICE}" if name in _GUESSES else ""
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}{advice}")
