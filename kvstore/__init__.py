"""A Raft-based, etcd-compatible key-value store."""

from typing import TYPE_CHECKING

from kvstore import _moved
from kvstore.version import KVSTORE_VERSION

if TYPE_CHECKING:
    from kvstore.client import aconnect, connect, op

__all__ = ["aconnect", "connect", "op"]
__version__ = KVSTORE_VERSION

_moved.install()

# Type checkers accept any name from a module whose __getattr__ they see.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        """Import the client lazily, because the server does not need it."""
        if name in __all__:
            import kvstore.client

            return getattr(kvstore.client, name)
        advice = f"; {_moved.USE_CONNECT}" if name in _moved.CLIENT_GUESSES else ""
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}{advice}")
