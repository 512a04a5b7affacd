"""In-memory TLS handshakes, which show whether a certificate can work before it is used."""

import os
import ssl
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

ROUNDS_MAX: Final = 8
"""TLS 1.2 takes two round trips."""

_SHARED_MEMORY: Final = "/dev/shm"  # noqa: S108 - the files get random names and mode 0600
"""Writable even in a container whose root file system is read-only."""


def handshake(server: ssl.SSLContext, client: ssl.SSLContext, host: str | None = None) -> None:
    """Connect two contexts in memory.

    Raises:
        ssl.SSLError: One side rejected the other.
        ValueError: No certificate could be valid for the host.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        client.wrap_bio(to_client, to_server, server_hostname=host),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    for _ in range(ROUNDS_MAX):
        for side in list(sides):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
                sides.remove(side)
    if sides:
        raise ssl.SSLError(ssl.SSL_ERROR_SSL, "the handshake does not complete")


def certificate_problem(cert: str, key: str, *, is_server: bool) -> str:
    """Return why even a peer that trusts a certificate would reject it, or an empty string.

    That is decided by its dates and its purpose, such as client authentication.
    """
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.verify_mode = ssl.CERT_NONE
    verifier = client if is_server else server
    verifier.verify_mode = ssl.CERT_REQUIRED
    verifier.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        verifier.load_verify_locations(cert)
        for context in (server, client):
            # Without a password, OpenSSL would prompt for that of an encrypted key.
            context.load_cert_chain(cert, key, password="")
        handshake(server, client)
    except ssl.SSLCertVerificationError as error:
        return f"{'clients' if is_server else 'servers'} would reject it: {error.verify_message}"
    except OSError as error:
        return str(error)
    return ""


@contextmanager
def private_copies(contents: Sequence[bytes]) -> Iterator[tuple[str, ...]]:
    """Provide a path for each PEM file's contents, because ``ssl`` loads keys only from files."""
    with ExitStack() as files:
        yield tuple(_copy(data, files) for data in contents)


def _copy(data: bytes, files: ExitStack) -> str:
    # Portable builds of Python, such as conda's, lack this function even on Linux.
    if hasattr(os, "memfd_create"):
        # In memory, so that the key never reaches a disk and none needs to be writable.
        memory = files.enter_context(os.fdopen(os.memfd_create("pem"), "wb"))
        memory.write(data)
        memory.flush()
        return f"/proc/self/fd/{memory.fileno()}"
    folder = _SHARED_MEMORY if os.access(_SHARED_MEMORY, os.W_OK) else None
    # Windows cannot open a temporary file a second time, so it is closed first.
    file = files.enter_context(tempfile.NamedTemporaryFile(dir=folder, delete_on_close=False))  # noqa: SIM115 - on the stack
    file.write(data)
    file.close()
    return file.name
