"""Selects one of several certificates by the name that the client requests (RFC 6066 §3)."""

import ssl
import sys
import warnings
from collections.abc import Callable, Mapping
from typing import NamedTuple

lazy from cryptography import x509

from kvstore.errors import ConfigError


class Coverage(NamedTuple):
    """The lowercase DNS names of a certificate, and its key algorithm."""

    names: frozenset[str]
    algorithm: str


def coverage_of(path: str, data: bytes) -> Coverage:
    """Describe the first certificate in a PEM file.

    Raises:
        ConfigError: The certificate cannot be parsed.
    """
    try:
        with warnings.catch_warnings(action="ignore"):
            certificate = x509.load_pem_x509_certificate(data)
            names = [
                *extension.value.get_values_for_type(x509.DNSName)
                for extension in certificate.extensions
                if isinstance(extension.value, x509.SubjectAlternativeName)
            ]
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise ConfigError(f"--cert-file {path}: cannot read its host names: {error}") from error
    algorithm = certificate.public_key_algorithm_oid.dotted_string
    return Coverage(frozenset(name.lower().rstrip(".") for name in names), algorithm)


def select_by_name(default: ssl.SSLContext, by_name: Mapping[str, ssl.SSLContext]) -> None:
    """Make ``default`` switch to the context for the exact name, or else for its wildcard."""
    # Without a reference to itself, a replaced context is freed without the garbage collector.
    others = {name: None if each is default else each for name, each in by_name.items()}

    def select(connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, _: object) -> None:
        name = (name or "").lower().rstrip(".")
        context = others.get(name if name in others else f"*.{name.partition('.')[2]}")
        if context is not None:
            connection.context = context

    default.sni_callback = select
    if not isinstance(sys.unraisablehook, _InvalidNameFilter):
        sys.unraisablehook = _InvalidNameFilter(sys.unraisablehook)


class _InvalidNameFilter:
    """Drops the traceback that ``ssl`` prints for each server name that is not ASCII.

    Any client could fill the log with them. The failed handshake is still counted.
    """

    def __init__(self, previous: Callable[[sys.UnraisableHookArgs], object]) -> None:
        self._previous = previous

    def __call__(self, args: sys.UnraisableHookArgs) -> None:
        if not (
            args.exc_type is UnicodeDecodeError and "servername callback" in (args.err_msg or "")
        ):
            self._previous(args)
