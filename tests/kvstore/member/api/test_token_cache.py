"""The cache of Basic credentials does not help anyone guess a password."""

import asyncio
from base64 import b64encode

import pytest

from kvstore.member.api.response import HttpStatusError
from kvstore.member.api.rest.basic_auth import TokenCache
from kvstore.member.rpc.context import CallContext
from kvstore.util.password_gate import WINDOW_SECONDS
from tests.kvstore.member.rpc.keyring import enable, password_of
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

RIGHT = password_of("root")


def resolve(
    host: Host, cache: TokenCache, password: str, address: str
) -> asyncio.Task[CallContext]:
    credentials = b64encode(f"root:{password}".encode()).decode()
    assert host.process is not None
    return host.process.spawn(cache.resolve(CallContext(f"Basic {credentials}", address=address)))


@pytest.mark.parametrize("address", ["elsewhere", "proxy"])
def test_right_guess_waits_behind_wrong_ones_and_abandoned_ones_are_counted(address: str) -> None:
    async def work(cluster: Cluster) -> None:
        host = cluster[0]
        await enable(host)
        cache = TokenCache(host.service)
        await resolve(host, cache, RIGHT, "proxy")
        service = await resolve(host, cache, RIGHT, "service")
        await asyncio.sleep(WINDOW_SECONDS)
        resume = host.disk.hang("passwords")
        passwords = [*(f"guess{number}" for number in range(30)), RIGHT]
        guesses = [resolve(host, cache, password, address) for password in passwords]
        await cluster.wait(lambda: len(host.node.auth_worker.logins) == len(guesses) - 1)
        assert await resolve(host, cache, RIGHT, "service") == service
        assert not any(guess.done() for guess in guesses)
        for guess in guesses:
            guess.cancel()
        await cluster.wait(lambda: not host.node.auth_worker.logins)
        resume()
        await cluster.wait(lambda: host.service.authorizer.failed_logins.total == len(guesses))

    run_scenario(work, 1, size=1, bcrypt_cost=4)


@scenario(1, size=1, bcrypt_cost=4)
async def test_only_a_new_wrong_password_makes_the_right_one_log_in_again(cluster: Cluster) -> None:
    host = cluster[0]
    await enable(host)
    cache = TokenCache(host.service)
    for is_new in (True, False):
        before = await resolve(host, cache, RIGHT, "proxy")
        with pytest.raises(HttpStatusError):
            await resolve(host, cache, "outdated", "proxy")
        after = await resolve(host, cache, RIGHT, "proxy")
        assert (after.token != before.token) is is_new
        await asyncio.sleep(WINDOW_SECONDS)
