"""TLS handshakes in memory."""

import ssl

from cryptography import x509

from tests.support.certificates import HOSTS


def meet(server: ssl.SSLContext, client: ssl.SSLContext, host: str = HOSTS[0]) -> ssl.SSLObject:
    """Run an in-memory handshake and return the client side."""
    return handshake(server, client, host)[0]


def handshake(
    server: ssl.SSLContext, client: ssl.SSLContext, host: str
) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """Run an in-memory handshake and return the client side and the server side."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ours = client.wrap_bio(to_client, to_server, server_hostname=host)
    theirs = server.wrap_bio(to_server, to_client, server_side=True)
    waiting = [ours, theirs]
    for _ in range(10):
        for side in list(waiting):
            try:
                side.do_handshake()
                waiting.remove(side)
            except ssl.SSLWantReadError:
                pass
    assert not waiting, "the handshake does not complete"
    return ours, theirs


def served_name(context: ssl.SSLContext, host: str, ciphers: str = "") -> str:
    """Return the Common Name of the certificate that a client gets when it asks for a host."""
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    client.verify_mode = ssl.CERT_NONE
    if ciphers:
        client.maximum_version = ssl.TLSVersion.TLSv1_2
        client.set_ciphers(ciphers)
    der = meet(context, client, host).getpeercert(binary_form=True)
    assert der is not None
    (name,) = x509.load_der_x509_certificate(der).subject.get_attributes_for_oid(
        x509.NameOID.COMMON_NAME
    )
    return str(name.value)
