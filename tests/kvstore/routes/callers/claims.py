"""An issuer's mapping of claims to headers, and a token with claims."""

from typing import Any

from tests.kvstore.routes.callers.support import token

TENANT = b"x-consumer-claim-tenant"
CLAIMS = {"headers": {"Tenant": "org.id", "email": "email"}}


def bearer(**claims: Any) -> tuple[bytes, bytes]:
    return b"authorization", b"Bearer " + token(**claims)
