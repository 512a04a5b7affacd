"""The checks before an issuer is stored, and the handling of its write-only client secret."""

from collections.abc import Mapping

from msgspec.structs import replace

from kvstore.errors import ErrorKind
from kvstore.store.auth.service_accounts import check_issuer
from kvstore.types.credentials import HIDDEN_SECRET, TrustedIssuer
lazy from kvstore.shared.issuers.public_issuers import void_mappings, void_reason
lazy from kvstore.shared.issuers.trusted import settings_of


def without_secret(issuer: TrustedIssuer) -> TrustedIssuer:
    """Return an issuer as clients may read it."""
    if issuer.sign_in is None or not issuer.sign_in.client_secret:
        return issuer
    return replace(issuer, sign_in=replace(issuer.sign_in, client_secret=HIDDEN_SECRET))


def issuer_to_store(
    requested: TrustedIssuer | None, stored: Mapping[str, TrustedIssuer]
) -> TrustedIssuer:
    """Return the issuer to propose, with the sign-in settings that a request leaves unchanged.

    Raises:
        KvError: The issuer is invalid, or it conflicts with the stored ones.
    """
    issuer = check_issuer(requested)
    for other in stored.values():
        if other.issuer == issuer.issuer and other.name != issuer.name:
            raise ErrorKind.INVALID_CREDENTIAL.detailed(
                f"issuer {other.name} has the same 'iss' value, so equal subjects of the two would "
                "be one identity; give each signer its own 'iss' (in Kubernetes, with the API "
                "server's --service-account-issuer)"
            )
    current = stored.get(issuer.name)
    # Stored ones may stay, so that they can be replaced one at a time.
    kept = void_mappings(current) if current else []
    for mapping in void_mappings(issuer):
        if mapping not in kept:
            raise ErrorKind.INVALID_CREDENTIAL.detailed(void_reason(issuer, mapping))
    try:
        issuer = _with_sign_in(issuer, current)
        settings_of(issuer)
    except ValueError as error:
        raise ErrorKind.INVALID_CREDENTIAL.detailed(str(error)) from None
    return issuer


def _with_sign_in(issuer: TrustedIssuer, current: TrustedIssuer | None) -> TrustedIssuer:
    before = current.sign_in if current else None
    # An omitted field keeps the stored settings.
    client = issuer.sign_in or (without_secret(current).sign_in if current else None)
    if client is None or client == type(client)():
        return replace(issuer, sign_in=None)
    if client.client_secret == HIDDEN_SECRET:
        if current is None or before is None or not before.client_secret:
            raise ValueError("no client secret is stored; give the secret itself")
        if _recipient(issuer) != _recipient(current) or client.client_id != before.client_id:
            # Otherwise the secret could be read by sending it to another server.
            raise ValueError(
                "give the client secret again (--client-secret-file) when the issuer, its keys "
                "URL, its CA or the client ID changes"
            )
        client = replace(client, client_secret=before.client_secret)
    revision = issuer.revision or (current.revision if current and before else 0)
    return replace(issuer, sign_in=client, revision=revision)


def _recipient(issuer: TrustedIssuer) -> tuple[str, str, str]:
    return issuer.issuer, issuer.keys_url, issuer.ca
