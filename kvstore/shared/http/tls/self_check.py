"""In-memory handshakes of a member with itself, to find TLS errors before peers and clients do."""

import os
import ssl
from collections.abc import Iterable
from contextlib import suppress

from kvstore.certificate_checks import handshake
from kvstore.shared.http.tls.contexts import reason


def check_handshake(server: ssl.SSLContext, dial: ssl.SSLContext, host: str) -> str:
    """Return why a member could not connect to its own port, or "" if it could.

    Args:
        server: The context that it listens with.
        dial: The context that it dials with.
        host: The host that peers dial.
    """
    try:
        handshake(server, dial, host)
    except (ssl.SSLError, ValueError) as error:
        return reason(error)
    return ""


def name_problem(server: ssl.SSLContext, certs: Iterable[str], host: str) -> str:
    """Return why a client that trusts the certificates could not connect to a host, or ""."""
    problem = check_handshake(server, _client(certs), host)
    return problem and f"clients would fail to connect to the advertised host {host}: {problem}"


def issuer_problem(cert: str, key: str, ca_files: Iterable[str]) -> str:
    """Return a problem if neither these CAs nor the system's have issued a certificate, or ""."""
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), _client(ca_files)
    client.check_hostname = False
    try:
        server.load_cert_chain(cert, key, password="")
    except OSError as error:
        return reason(error)
    if not check_handshake(server, client, "localhost"):
        return ""
    # This comes second because it is slow.
    system = ssl.create_default_context()
    folder = ssl.get_default_verify_paths().capath
    with suppress(OSError):
        if not system.cert_store_stats()["x509_ca"] and not (folder and os.listdir(folder)):
            return ""  # Without the public CAs, nothing shows that it is not from one of them.
    client.load_default_certs()
    problem = check_handshake(server, client, "localhost")
    return problem and (
        f"it is from no CA that this member or its system trusts ({problem}); include any "
        "intermediate certificates, or, if the clients trust its CA, restart the member"
    )


def _client(ca_files: Iterable[str]) -> ssl.SSLContext:
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    for path in filter(None, ca_files):
        # The port that owns an unreadable file reports it.
        with suppress(OSError):
            client.load_verify_locations(path)
    return client
