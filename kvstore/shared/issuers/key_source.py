"""The location of an issuer's keys: their URL, OpenID Connect discovery, and the CA to trust."""

import ssl
from typing import Final
from urllib.parse import urlsplit

import msgspec

from kvstore.shared.http.tls.trust import verifying_context

DISCOVERY_PATH: Final = "/.well-known/openid-configuration"


class _ProviderMetadata(msgspec.Struct):
    issuer: str
    jwks_uri: str


def is_discovery_url(url: str) -> bool:
    """Return whether a URL names a discovery document instead of a key set."""
    return urlsplit(url).path.endswith(DISCOVERY_PATH)


def discovered_keys_url(data: bytes, issuer: str) -> str:
    """Return the key set URL in an issuer's discovery document.

    Raises:
        ValueError: The document is malformed, describes another issuer, or has an unsafe URL.
    """
    try:
        metadata = msgspec.json.decode(data, type=_ProviderMetadata)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"not an OpenID Connect discovery document: {error}") from None
    if metadata.issuer != issuer:
        # OpenID Connect Discovery 1.0 §4.3.
        raise ValueError(
            f"the discovery document is for issuer {metadata.issuer[:200]!r}, not {issuer!r}; "
            "'issuer' must match exactly"
        )
    if problem := url_problem(metadata.jwks_uri, issuer):
        raise ValueError(f"jwks_uri: {problem}")
    return metadata.jwks_uri


def url_problem(url: str, issuer: str) -> str:
    """Return why an issuer's keys must not be fetched from a URL, or an empty string."""
    if not is_url(url):
        return f"expected a URL such as https://id.example.org/jwks.json, not {url[:200]!r}"
    if url.startswith("http://") and not issuer.startswith("http://"):
        # Anyone who can tamper with the response could forge tokens.
        return "use https; http is allowed only if the issuer URL also uses it"
    return ""


def is_url(text: str) -> bool:
    """Return whether the text is an HTTP or HTTPS URL without credentials."""
    try:
        parts = urlsplit(text)
        return (
            text.startswith(("https://", "http://"))
            and text.isascii()
            and text.isprintable()
            and " " not in text
            and bool(parts.hostname)
            and parts.port != 0
            and parts.username is None
        )
    except ValueError:
        return False


def context_trusting(ca: str) -> ssl.SSLContext:
    """Return a client context that trusts only these PEM certificates.

    Raises:
        ValueError: The text has no certificate, or it has a private key.
    """
    if "PRIVATE KEY" in ca:
        raise ValueError("this includes a private key; give only the CA's certificate")
    context = verifying_context()
    try:
        # Bundles have comments between the certificates, and ``cadata`` must be ASCII.
        context.load_verify_locations(cadata=ca.encode("ascii", "ignore").decode())
    except ssl.SSLError, ValueError:
        raise ValueError("expected PEM certificates, pasted into the document") from None
    return context
