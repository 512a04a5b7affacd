"""Short descriptions of connection errors."""

import re
from typing import Any, Final
lazy import ssl

from kvstore.resolver import is_ssl_error

_NOT_TRUSTED: Final = "server certificate is not trusted"
_TLS_ERROR: Final = "TLS error"
_CERTIFICATE_ALERT: Final = re.compile(rf"{_TLS_ERROR}: [\w ]*alert [\w ]*(certificate|unknown ca)")
_PLAIN_RESPONSE: Final = re.compile(rf"{_TLS_ERROR}: (wrong version number|record layer failure)")
"""OpenSSL's errors for a response that is not TLS, before and since version 3.2."""
_SOURCE_LOCATION: Final = re.compile(r"_ssl\.c:\d+: | \(_ssl\.c:\d+\)")


def is_certificate_alert(error: Exception) -> bool:
    """Return whether the error is a TLS alert that rejects the client's certificate.

    With TLS 1.3, the client sees the alert only after sending its request, which is never read.
    """
    code = getattr(error, "reason", None) if is_ssl_error(error) else None
    reason = str(code or "")
    return "ALERT" in reason and ("CERTIFICATE" in reason or "UNKNOWN_CA" in reason)


def names_certificate_alert(message: str) -> bool:
    """Return whether a message includes the description of such an alert."""
    return _CERTIFICATE_ALERT.search(message) is not None


def is_tls_error(message: str) -> bool:
    """Return whether a result of ``describe_error`` describes a TLS error."""
    return _NOT_TRUSTED in message or _TLS_ERROR in message


def is_plain_response(message: str) -> bool:
    """Return whether a result of ``describe_error`` means that the server does not use TLS."""
    return _PLAIN_RESPONSE.search(message) is not None


def describe_error(error: Any) -> str:
    """Return a short description of an error."""
    if is_ssl_error(error) and isinstance(error, ssl.SSLCertVerificationError):
        return f"{_NOT_TRUSTED}: {error.verify_message}"
    if is_ssl_error(error) and getattr(error, "reason", None):
        # For example TLSV13_ALERT_CERTIFICATE_REQUIRED, sent by the server.
        return f"{_TLS_ERROR}: {error.reason.lower().replace('_', ' ')}"
    message = getattr(error, "strerror", None) or str(error) or type(error).__name__
    if isinstance(error, TimeoutError) and "handshake" in message:
        return "no response to the TLS handshake (the server is frozen, or does not use TLS)"
    without_location = _SOURCE_LOCATION.sub("", message)
    # Python includes its source location when a handshake fails without a reason.
    return message if without_location == message else f"{_TLS_ERROR}: {without_location}"
