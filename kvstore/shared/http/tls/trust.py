"""Certificate verification for collectors and issuers, by the same rules as for members."""

import ssl


def verifying_context() -> ssl.SSLContext:
    """Create a client context that trusts no CA yet.

    ``ssl.create_default_context`` rejects many private CAs, such as those that
    ``openssl req -x509`` creates without a key usage.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # Accept an intermediate CA as the trust anchor, as Go and curl do.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def system_context() -> ssl.SSLContext:
    """Create a client context that trusts the system's CAs. This reads files."""
    context = verifying_context()
    context.load_default_certs()
    return context
