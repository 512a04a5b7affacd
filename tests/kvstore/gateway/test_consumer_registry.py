"""The slow parts of authentication: password checks and key fetches."""

import asyncio
import json
from base64 import b64encode
from collections.abc import AsyncIterator

import pytest

from kvstore.gateway import consumer_registry
from kvstore.gateway.consumer_registry import (
    CHECKS_MAX,
    CHECKS_PER_NAME_MAX,
    PasswordWait,
)
from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.callers.passwords import PasswordCheck, hash_of_password
from kvstore.routes.errors import GatewayError
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.issuers.jwks import KEYS_MAX
from kvstore.shared.issuers.jwks_cache import COOLDOWN_SECONDS, REFRESH_SECONDS, RETRY_SECONDS
from kvstore.util.password_gate import WINDOW_SECONDS
from tests.kvstore.gateway.consumers import URL, World, bearer, jwks, staff, status_of
from tests.kvstore.gateway.workers import running_gateways
from tests.kvstore.routes.callers.support import NOW, public_jwk


def consumer(name: str, **fields: object) -> dict[bytes, bytes]:
    return {b"gateway/consumers/" + name.encode(): json.dumps(fields).encode()}


def basic(name: str, password: str) -> bytes:
    return b"Basic " + b64encode(f"{name}:{password}".encode())


@pytest.fixture
async def world() -> AsyncIterator[World]:
    world = World()
    yield world
    world.registry.close()
    await asyncio.sleep(0)


async def test_keys_are_fetched_for_the_first_token_and_for_a_new_key(world: World) -> None:
    world.registry.apply(staff(URL))
    responses = await asyncio.gather(*[world.authenticate(bearer()) for _ in range(5)])
    assert responses == [Consumer("staff:ada")] * 5
    assert world.fetched == [URL]
    world.responses[URL] = jwks(0, 1)
    # Without the cooldown, every token with a made-up key ID would cost a fetch.
    rejected = await world.authenticate(bearer(1))
    assert isinstance(rejected, GatewayError)
    assert rejected.status == 401
    assert world.fetched == [URL]
    world.now += COOLDOWN_SECONDS
    assert await world.authenticate(bearer(1)) == Consumer("staff:ada")


async def test_last_valid_keys_stay_until_the_issuer_withdraws_them(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    world.registry.apply(staff(URL))
    await world.registry.keys.refresh_due()
    for response in (OSError("no route"), b"<html>", b'{"error": "busy"}'):
        world.responses[URL] = response
        world.now += REFRESH_SECONDS
        await world.registry.keys.refresh_due()
        assert "staff" in world.registry.keys.failures
        assert await world.authenticate(bearer()) == Consumer("staff:ada")
    assert "no route; the last keys stay in effect" in caplog.text
    world.responses[URL] = jwks(1)
    world.now += RETRY_SECONDS
    await world.registry.keys.refresh_due()
    assert world.registry.keys.failures == {}
    assert isinstance(await world.authenticate(bearer()), GatewayError)


@pytest.mark.parametrize(
    "keys",
    [[], [{"kty": "oct", "k": "AA"}], [{}] * (KEYS_MAX + 1)],
    ids=["none", "unusable", "many"],
)
async def test_key_set_without_usable_keys_withdraws_the_last_key(
    world: World, caplog: pytest.LogCaptureFixture, keys: list[object]
) -> None:
    world.registry.apply(staff(URL))
    cached = bearer()
    assert await world.authenticate(cached) == Consumer("staff:ada")
    for response in (json.dumps({"keys": keys}).encode(), OSError("no route")):
        world.responses[URL] = response
        world.now += REFRESH_SECONDS
        await world.registry.keys.refresh_due()
        assert status_of(await world.authenticate(cached)) == 401
    assert "its tokens are rejected" in caplog.text
    world.responses[URL] = jwks(0)
    world.now += COOLDOWN_SECONDS
    assert await world.authenticate(cached) == Consumer("staff:ada")


@pytest.mark.parametrize("keys", [[], {"keys": []}])
async def test_empty_key_list_in_the_document_withdraws_the_last_key(
    world: World, keys: object
) -> None:
    world.registry.apply(staff([public_jwk("ES256")]))
    cached = bearer()
    assert await world.authenticate(cached) == Consumer("staff:ada")
    world.registry.apply(staff(keys))
    assert status_of(await world.authenticate(cached)) == 401


@pytest.mark.parametrize(
    ("key", "document", "is_blocked"),
    [
        ("consumers/ada", "grups: [guests]\ntokens: [{issuer: staff, subject: ada}]", True),
        ("consumers/adam", "grups: [guests]\ntokens: [{issuer: staff, subject: adam}]", False),
        ("issuers/guests", "issuer: https://id.test/", True),
        ("issuers/guests", "issuer: https://id.test/other", False),
        ("issuers/visitors", "issuer: https://id.test/", False),
    ],
)
async def test_invalid_document_does_not_give_a_token_wider_permissions(
    world: World, key: str, document: str, is_blocked: bool
) -> None:
    name = f"gateway/{key}".encode()
    world.registry.apply(staff(URL) | {name: document.encode()})
    assert status_of(await world.authenticate(bearer())) == (503 if is_blocked else 200)
    world.registry.apply({name: None})
    assert await world.authenticate(bearer()) == Consumer("staff:ada")


async def test_token_gets_503_before_any_keys_are_fetched(world: World) -> None:
    world.responses[URL] = OSError("no route")
    world.registry.apply(staff(URL))
    rejected = await world.authenticate(bearer())
    assert isinstance(rejected, GatewayError)
    assert rejected.status == 503


async def test_keys_are_discarded_when_the_url_changes(world: World) -> None:
    world.registry.apply(staff(URL))
    assert await world.authenticate(bearer()) == Consumer("staff:ada")
    world.responses[URL + "2"] = jwks(1)
    world.registry.apply(staff(URL + "2"))
    assert isinstance(await world.authenticate(bearer()), GatewayError)
    assert await world.authenticate(bearer(1)) == Consumer("staff:ada")
    assert world.fetched == [URL, URL + "2"]
    world.registry.apply({b"gateway/issuers/staff": None})
    assert world.registry.keys.published == {}


async def test_password_is_checked_once_and_off_the_loop(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    checked: list[bytes] = []
    check = PasswordCheck.run

    def run(self: PasswordCheck) -> bool:
        with pytest.raises(RuntimeError):
            asyncio.get_running_loop()
        checked.append(self.password)
        return check(self)

    monkeypatch.setattr(PasswordCheck, "run", run)
    world.registry.apply(consumer("ada", password=hash_of_password("right", 4)))
    responses = await asyncio.gather(
        *[world.authenticate(basic("ada", "right")) for _ in range(20)]
    )
    assert responses == [Consumer("ada")] * 20
    assert isinstance(await world.authenticate(basic("ada", "wrong")), GatewayError)
    assert isinstance(await world.authenticate(basic("ada", "wrong")), GatewayError)
    assert checked == [b"right", b"wrong"]


@pytest.mark.parametrize(
    ("names", "served"),
    [(["ada"] * 80, CHECKS_PER_NAME_MAX), ([f"n{number}" for number in range(80)], CHECKS_MAX)],
)
async def test_password_check_queue_is_bounded(world: World, names: list[str], served: int) -> None:
    world.registry.apply(consumer("ada", password=hash_of_password("right", 4)))
    requests = [world.authenticate(basic(name, f"{number}")) for number, name in enumerate(names)]
    statuses = [
        response.status
        for response in await asyncio.gather(*requests)
        if isinstance(response, GatewayError)
    ]
    assert sorted(statuses) == [401] * served + [503] * (80 - served)


async def test_remembered_password_is_not_confirmed_among_guesses(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    registry = world.registry
    registry.apply(consumer("ada", password=hash_of_password("right", 4)))
    for password in ("right", "outdated"):
        await world.authenticate(basic("ada", password))

    def head(password: str) -> RequestHead:
        return RequestHead(b"GET", b"/", ((b"authorization", basic("ada", password)),))

    def results(address: bytes, *passwords: str) -> list[type]:
        return [type(registry.identify(head(each), (), address, NOW)) for each in passwords]

    assert results(b"proxy", "right", "guess", "right") == [Consumer, PasswordWait, PasswordWait]
    assert results(b"other", "right", "outdated", "right") == [Consumer, GatewayError, Consumer]
    monkeypatch.setattr(consumer_registry, "WINDOW_SECONDS", 0.0)
    busy = await registry.complete(head("right"), (), PasswordWait(b"proxy"))
    assert isinstance(busy, GatewayError)
    assert busy.status == 503
    world.now += WINDOW_SECONDS
    assert isinstance(await registry.complete(head("right"), (), PasswordWait(b"proxy")), Consumer)


async def test_binary_password_is_rejected(world: World) -> None:
    world.registry.apply(consumer("ada", password=hash_of_password("right", 4)))
    for password in (b"\0", b"\xff", b"right\0", b""):
        rejected = await world.authenticate(b"Basic " + b64encode(b"ada:" + password))
        assert isinstance(rejected, GatewayError)
        assert rejected.status == 401


async def test_canceled_request_does_not_cancel_a_shared_fetch(world: World) -> None:
    world.registry.apply(staff(URL))
    first, second = (asyncio.create_task(world.authenticate(bearer())) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    assert await second == Consumer("staff:ada")


async def test_keys_are_prefetched(world: World) -> None:
    world.registry.apply(staff(URL))
    await asyncio.sleep(0)
    await world.registry.keys.refresh("staff")
    assert world.fetched == [URL]
    assert "staff" in world.registry.keys.published


async def test_invalid_document_admits_nobody(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    valid = consumer("ada", password=hash_of_password("right", 4))
    (key,) = valid
    world.registry.apply(
        {**valid, b"services/shop/1": b"10.0.0.7:80", b"gateway/consumers/\xff": b""}
    )
    world.registry.apply({key: b"password: right"})
    assert await world.authenticate(basic("ada", "right")) is None
    assert sorted(world.registry.problems) == [key, b"gateway/consumers/\xff"]
    assert "ada, line 1: password: expected a bcrypt hash" in caplog.text
    world.registry.apply({key: None, b"gateway/consumers/\xff": None})
    assert world.registry.problems == {}
    assert await world.authenticate(basic("ada", "right")) is None


async def test_unrelated_keys_do_not_rebuild_the_authenticator(world: World) -> None:
    world.registry.apply(staff(URL))
    before = world.registry.consumers
    world.registry.apply({b"gateway/routes/shop": b"?", b"services/shop/1": None})
    assert world.registry.consumers is before


async def test_worker_follows_an_auth_service_and_counts_checks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with running_gateways(monkeypatch) as gateways:
        worker = await gateways.start()
        await gateways.put("gateway/routes/app", "{service: web, allow: {groups: [staff]}}")
        assert await worker.status("http://app.test/") == 401
        await gateways.put("gateway/issuers/sso", "{service: verifier, path: /, groups: [staff]}")
        assert await worker.status("http://app.test/") == 503
        metrics = await worker.metrics()
        assert metrics['kvstore_gateway_service_instances{service="verifier"}'] == 0
        labels = 'route="issuers/sso",service="verifier",method="GET",code="503"'
        assert metrics[f"kvstore_gateway_requests_total{{{labels}}}"] == 1

        # The instance of web admits everyone.
        await gateways.put("gateway/issuers/sso", "{service: web, path: /, groups: [staff]}")
        assert await worker.status("http://app.test/") == 200
        await gateways.put("gateway/issuers/sso", "{service: web, path: /, groups: [others]}")
        assert await worker.status("http://app.test/") == 401
