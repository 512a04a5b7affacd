"""The low-level client, assembled from one method group per API service."""

import os
from collections.abc import Sequence
from typing import Self
lazy import ssl

from kvstore.client.base import ClientMethods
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
from kvstore.client.transport.token import credentials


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
        token: A service token or a JWT from a trusted issuer, instead of ``user``.
        token_file: A file with the token. It is read again every minute and after a rejection.
        tls: The trusted CAs and the client certificate for HTTPS endpoints, read once, or an SSL
            context.

    Raises:
        ValueError: An endpoint is not a valid URL, or the credentials conflict or are unusable.
        TlsError: A certificate or key file cannot be loaded.
    """

    def __init__(
        self,
        endpoints: Sequence[str] | None = None,
        timeout: float = TIMEOUT_SECONDS,
        *,
        user: str = "",
        password: str = "",
        token: str = "",
        token_file: str | os.PathLike[str] = "",
        tls: Tls | ssl.SSLContext | None = None,
    ) -> None:
        login = credentials(user, password, token, token_file)
        super().__init__(Transport(endpoints, timeout, login, tls))

    @classmethod
    def of(cls, transport: Transport) -> Self:
        """Return a client that shares the connections and credentials of a store's transport."""
        client = cls.__new__(cls)
        ClientMethods.__init__(client, transport)
        return client

    def clone(self, endpoints: Sequence[str] = ()) -> Client:
        """Return a copy with its own connections, to ``endpoints`` if given."""
        transport = self.transport
        urls = endpoints or [endpoint.url for endpoint in transport.endpoints]
        login = transport.login.arguments() if transport.login else {}
        return Client(urls, transport.timeout_seconds, tls=transport.tls, **login)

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
