"""Key sets as identity providers publish them: pasted, fetched and discovered."""

import json
from collections.abc import AsyncIterator
from typing import Any

import pytest

from kvstore.shared.issuers.jwks_cache import COOLDOWN_SECONDS
from tests.kvstore.gateway.consumers import URL, World, bearer, staff, status_of
from tests.kvstore.routes.callers.support import public_jwk, token

DISCOVERY = "https://id.test/.well-known/openid-configuration"


def rsa(**members: object) -> dict[str, Any]:
    key = public_jwk("RS256")
    return {name: key[name] for name in ("kty", "kid", "n", "e")} | members


def key_set(provider: str) -> list[dict[str, Any]]:
    """Return a test key with the members that a provider publishes."""
    chain = {"x5c": ["MIIC+/8="], "x5t": "dGh1bWI"}
    return {
        "Keycloak": [
            rsa(kid="other", alg="RSA-OAEP", use="enc", **chain),
            rsa(alg="RS256", use="sig", **chain, **{"x5t#S256": "dGh1bWI"}),
        ],
        "Entra ID": [
            rsa(
                use="sig",
                issuer="https://id.test/{tenantid}/v2.0",
                cloud_instance_name="t",
                **chain,
            ),
            *(rsa(use="sig", kid=str(number), **chain) for number in range(7)),
        ],
        "Auth0": [rsa(kid="next", use="sig", alg="RS256"), rsa(use="sig", alg="RS256", **chain)],
        "Google": [rsa(kid="0123e4", use="sig", alg="RS256"), rsa(use="sig", alg="RS256")],
        "Kubernetes": [public_jwk("ES256", use="sig", alg="ES256"), rsa(use="sig", alg="RS256")],
        "null members": [rsa(alg=None, use=None, d=None, key_ops=None, x5c=None)],
        "unknown types": [
            {"kty": "AKP", "alg": "ML-DSA-44", "pub": "AA"},
            {"kty": "OKP", "crv": "X25519", "x": "AA"},
            {"kty": "oct", "k": "AA"},
            rsa(),
        ],
    }[provider]


@pytest.fixture
async def world() -> AsyncIterator[World]:
    world = World()
    yield world
    world.registry.close()


def discover(world: World, **metadata: object) -> None:
    world.responses[DISCOVERY] = json.dumps(
        {"issuer": "https://id.test/", "jwks_uri": URL} | metadata
    ).encode()
    world.registry.apply({b"gateway/issuers/staff": b"issuer: https://id.test/\naudience: shop"})


@pytest.mark.parametrize(
    "provider",
    ["Keycloak", "Entra ID", "Auth0", "Google", "Kubernetes", "null members", "unknown types"],
)
async def test_key_set_works_pasted_or_fetched(world: World, provider: str) -> None:
    jwks = {"keys": key_set(provider)}
    world.responses[URL] = json.dumps(jwks).encode()
    for keys in (jwks, jwks["keys"], json.dumps(jwks), URL):
        world.registry.apply(staff(keys))
        assert world.registry.problems == {}
        assert status_of(await world.authenticate(b"Bearer " + token("RS256"))) == 200
        if provider == "Keycloak":
            by_encryption_key = token("RS256", header={"kid": "other"})
            assert status_of(await world.authenticate(b"Bearer " + by_encryption_key)) == 401


async def test_pasted_set_without_a_usable_key_withdraws_the_previous_keys(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    world.registry.apply(staff({"keys": [public_jwk("ES256")]}))
    assert status_of(await world.authenticate(bearer())) == 200
    world.registry.apply(staff({"keys": [public_jwk("ES256", use="enc")]}))
    assert status_of(await world.authenticate(bearer())) == 401
    assert "issuer staff: the JWKS has no usable key: the key is not a signature" in caplog.text


async def test_rotation_is_noticed_when_keys_have_no_id(world: World) -> None:
    world.registry.apply(staff(URL))
    for number in (0, 1):
        keys = [public_jwk("ES256", number, kid=None)]
        world.responses[URL] = json.dumps({"keys": keys}).encode()
        world.now += COOLDOWN_SECONDS
        assert status_of(await world.authenticate(bearer(number))) == 200


async def test_key_replaced_under_its_id_is_fetched_after_the_cooldown(world: World) -> None:
    async def status_with(number: int) -> int:
        signed = token("ES256", number, header={"kid": "main"})
        return status_of(await world.authenticate(b"Bearer " + signed))

    def publish(number: int) -> None:
        keys = [public_jwk("ES256", number, kid="main")]
        world.responses[URL] = json.dumps({"keys": keys}).encode()

    world.registry.apply(staff(URL))
    publish(0)
    assert await status_with(0) == 200
    publish(1)
    assert await status_with(1) == 401
    world.now += COOLDOWN_SECONDS
    # A valid token causes no fetch, so the old key is still in effect.
    assert await status_with(0) == 200
    assert [await status_with(number) for number in (1, 0, 2)] == [200, 401, 401]


async def test_keys_are_discovered_and_may_move(world: World) -> None:
    discover(world)
    assert status_of(await world.authenticate(bearer())) == 200
    moved = "https://keys.test/new"
    world.responses[moved] = json.dumps({"keys": [public_jwk("ES256", 1)]}).encode()
    discover(world, jwks_uri=moved)
    world.now += COOLDOWN_SECONDS
    assert status_of(await world.authenticate(bearer(1))) == 200
    assert world.fetched == [DISCOVERY, URL, DISCOVERY, moved]


@pytest.mark.parametrize(
    ("metadata", "message"),
    [
        ({"issuer": "https://id.test"}, "is for issuer 'https://id.test', not 'https://id.test/'"),
        ({"jwks_uri": "http://id.test/jwks"}, "jwks_uri: use https"),
        ({"jwks_uri": "keys.json"}, "jwks_uri: expected a URL"),
        ({"jwks_uri": None}, "not an OpenID Connect discovery document"),
    ],
)
async def test_invalid_discovery_document_is_not_followed(
    world: World, metadata: dict[str, object], message: str
) -> None:
    discover(world, **metadata)
    assert status_of(await world.authenticate(bearer())) == 503
    assert message in world.registry.keys.failures["staff"]
    assert world.fetched == [DISCOVERY]
