"""The in-memory server and its clients."""

from kvstore.client import AsyncStore, Store
from kvstore.client.transport.base import TIMEOUT_SECONDS
from kvstore.client.transport.token import credentials
from kvstore.testing.node import MemoryMember
from kvstore.testing.transports import AsyncMemoryTransport, MemoryTransport


class MemoryServer(MemoryMember):
    """An in-memory server for tests, which runs the real server code without sockets or files.

    It starts empty on entering the ``with`` block and discards its data on exit.

    Examples:
        >>> with MemoryServer() as server, server.connect() as db:
        ...     db.add("visits")
        1
    """

    def connect(self, *, user: str = "", password: str = "", token: str = "") -> Store:
        """Return a synchronous client for this server, like ``kvstore.connect``."""
        login = credentials(user, password, token)
        return Store(MemoryTransport(self, TIMEOUT_SECONDS, login))

    def aconnect(self, *, user: str = "", password: str = "", token: str = "") -> AsyncStore:
        """Return an asyncio client for this server, like ``kvstore.aconnect``."""
        login = credentials(user, password, token)
        return AsyncStore(AsyncMemoryTransport(self, TIMEOUT_SECONDS, login))
