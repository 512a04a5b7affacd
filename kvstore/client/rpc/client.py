"""The low-level client, assembled from one method group per API service."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Self

from kvstore.client.browse import BrowsingMethods
from kvstore.client.rpc.auth import AuthMethods
from kvstore.client.rpc.cluster import ClusterMethods
from kvstore.client.rpc.concurrency import ConcurrencyMethods
from kvstore.client.rpc.kv import KvMethods
from kvstore.client.rpc.lease import LeaseMethods
from kvstore.client.rpc.maintenance import MaintenanceMethods
from kvstore.client.rpc.policies import PolicyMethods
from kvstore.client.transport.base import TIMEOUT_SECONDS
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.tls import Tls
from kvstore.client.transport.token import Login


class Client(
    KvMethods,
    BrowsingMethods,
    LeaseMethods,
    ClusterMethods,
    MaintenanceMethods,
    AuthMethods,
    ConcurrencyMethods,
    PolicyMethods,
):
    """A thread-safe, low-level client with one method per etcd RPC.

    Keys, values and names may be ``bytes`` or ``str``; strings are encoded as UTF-8. The client
    uses the first endpoint that works and stays with it.

    Every method raises ``KvError`` if the server returns an error, and ``UnreachableError`` if no
    endpoint can be reached. Reads are retried automatically. A write is retried only if it cannot
    have been applied; if that is uncertain, it raises ``UnknownOutcomeError``.

    Requests from several threads run concurrently. Use each watch or iterator from one thread.

    Args:
        endpoints: Member URLs (``http://host:port`` or ``https://host:port``), as a list or a
            comma-separated string. Defaults to ``http://127.0.0.1:2379``.
        timeout: The total time limit for each request in seconds, including failover.
        user: The user name, if authentication is enabled. Tokens are refreshed automatically.
        password: The user's password.
        tls: The trusted CAs and the client certificate for HTTPS endpoints, read once.

    Raises:
        ValueError: An endpoint is not a valid URL.
        TlsError: A certificate or key file cannot be loaded.
    """

    def __init__(
        self,
        endpoints: Sequence[str] | None = None,
        timeout: float = TIMEOUT_SECONDS,
        *,
        user: str = "",
        password: str = "",
        tls: Tls | None = None,
    ) -> None:
        login = Login(user, password) if user else None
        super().__init__(Transport(endpoints, timeout, login, tls))

    def clone(self, endpoints: Sequence[str] = ()) -> Client:
        """Return a copy with its own connections, to ``endpoints`` if given."""
        transport = self.transport
        urls = endpoints or [endpoint.url for endpoint in transport.endpoints]
        login = transport.login or Login("", "")
        return Client(
            urls,
            transport.timeout_seconds,
            user=login.name,
            password=login.password,
            tls=transport.tls,
        )

    another = clone
    """An alias of ``clone``."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close idle connections now, and busy ones when their requests finish.

        Watches and other iterators keep running until they are closed. The client remains
        usable: a later request reconnects.
        """
        self.transport.close()
