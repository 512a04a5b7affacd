"""The issuers and auth services among stored documents, for commands and reports."""

from collections.abc import Mapping
from contextlib import suppress

from kvstore.errors import ConfigError
from kvstore.routes.callers.auth_service import AuthService, InvalidAuthService, scan_auth_services
from kvstore.routes.callers.issuers import read_issuer
from kvstore.routes.parsing.document_types import validation_error
from kvstore.shared.issuers.issuer import Issuer
from kvstore.types.prefixes import ISSUERS, ISSUERS_TEXT


def valid_issuers(documents: Mapping[bytes, bytes]) -> list[Issuer | AuthService]:
    """Parse the documents under ``gateway/issuers/``, and omit the invalid ones."""
    issuers = []
    for key, value in documents.items():
        if key.startswith(ISSUERS):
            with suppress(ConfigError):
                name = key.decode(errors="replace").removeprefix(ISSUERS_TEXT)
                issuers.append(read_issuer(name, value))
    return issuers


def valid_auth_services(documents: Mapping[bytes, bytes]) -> list[AuthService]:
    """Return the valid auth services among some documents."""
    return [each for each in valid_issuers(documents) if isinstance(each, AuthService)]


def invalid_auth_services(documents: Mapping[bytes, bytes]) -> tuple[InvalidAuthService, ...]:
    """Return the invalid auth services among some documents."""
    return scan_auth_services(
        value
        for key, value in documents.items()
        if key.startswith(ISSUERS) and validation_error(key, value)
    )


def void_grants(documents: Mapping[bytes, bytes]) -> dict[str, str]:
    """Return why a part of each public issuer's document has no effect, by the issuer's name."""
    issuers = (each for each in valid_issuers(documents) if isinstance(each, Issuer))
    return {each.name: each.void_reason for each in issuers if each.void_reason}
