"""A public issuer's token passes only the rules that name its customer."""

import pytest

from tests.kvstore.gateway.delegated import apply, route
from tests.kvstore.gateway.messages import Message, RecordingInstance, call
from tests.kvstore.gateway.support import gateway
from tests.kvstore.routes.callers.support import public_jwk, token

GITHUB = "https://token.actions.githubusercontent.com"
OURS = {"sub": "repo:acme/shop:ref:main", "repository_owner": "acme", "repository_owner_id": "7"}
THEIRS = {"sub": "repo:ci/tool:ref:main", "repository_owner": "ci", "repository_owner_id": "9"}


@pytest.mark.parametrize(
    ("fields", "listed", "allow", "statuses"),
    [
        ({"groups": ["ci"]}, "", "groups: [ci]", [403, 403]),
        ({"groups": ["ci"]}, OURS["sub"], "groups: [ci]", [200, 403]),
        ({}, "", "consumers: ['*']", [403, 403]),
        ({}, OURS["sub"], "consumers: ['*']", [200, 403]),
        ({}, "", "consumers: ['gh:repo:acme/shop:ref:main']", [200, 403]),
        ({"claims": {"groups": "repository_owner_id"}}, "", "groups: ['7']", [200, 403]),
        ({"claims": {"groups": "repository_owner"}}, "", "groups: [ci]", [403, 403]),
        ({"claims": {"name": "repository_owner_id"}}, "7", "groups: [ci]", [200, 403]),
        ({"claims": {"name": "ref"}}, "main", "groups: [ci]", [401, 401]),
    ],
)
async def test_another_customer_is_never_admitted(
    fields: dict[str, object], listed: str, allow: str, statuses: list[int]
) -> None:
    document = {"issuer": GITHUB, "audience": "shop", "keys": [public_jwk("ES256")], **fields}
    consumer = {"groups": ["ci"], "tokens": [{"issuer": "gh", "subject": listed}]}
    async with gateway(await RecordingInstance().start()) as front:
        apply(front, {"issuers/gh": document, "consumers/shop": consumer if listed else None})
        route(front, app=f"host: web\nservice: web\nallow: {{{allow}}}")
        for claims, status in zip((OURS, THEIRS), statuses, strict=True):
            bearer = b"Bearer " + token("ES256", 0, None, iss=GITHUB, ref="main", **claims)
            response = await call(front, "http", Message(b"GET /", [(b"authorization", bearer)]))
            assert int(response.start) == status
