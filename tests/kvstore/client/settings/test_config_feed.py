"""The configuration feed: when it yields, and what it reports."""

import asyncio

import pytest
from msgspec.structs import replace

from kvstore import aconnect
from kvstore import types as t
from kvstore.client.settings.config_feed import ConfigFeed
from tests.kvstore.client.virtual import serve, store
from tests.kvstore.member.rpc.rollouts.support import status, upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@pytest.mark.parametrize(
    ("prefixes", "options"),
    [([], {}), (["a"], {"instance": ""}), (["a"], {"instance": "a\n"}), (["a"], {"ttl": 301})],
)
def test_invalid_arguments_are_rejected(prefixes, options):
    with pytest.raises(ValueError, match=r"prefixes|name|ttl"):
        ConfigFeed(aconnect().transport, prefixes, **options)


@scenario(size=1)
async def test_feed_reports_only_what_the_application_has_judged(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await serve(host)

    async def reported() -> list[tuple[int, str]]:
        await asyncio.sleep(0.2)
        return [(each.revision, each.error) for each in (await status(host)).instances]

    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"shop/", secret=True)))
    async with store(host) as db:
        await db.put("shop/a", "first-secret")
        async with ConfigFeed(db.transport, ["shop/"], instance="a") as feed:
            first = await anext(feed)
            assert "secret" not in repr(first)
            assert await reported() == [(0, "")]
            await feed.applied(first)
            rewritten = await db.put("shop/a", "first-secret")
            assert await feed.next(0.2) is None
            assert await reported() == [(rewritten, "")]

            # The old values return while the application is still switching to the new ones.
            await db.put("shop/a", "other-value")
            second = await anext(feed)
            restored = await db.put("shop/a", "first-secret")
            assert await reported() == [(rewritten, "")]
            await feed.rejected(second, "other-value is not first-secret")
            assert await reported() == [(second.revision, "******** is not ********")]
            await feed.applied(await anext(feed))
            assert await reported() == [(restored, "")]

            host.kill()
            await cluster.wait(lambda: feed.error)
            await cluster.start()
            await serve(host)
            await cluster.wait(lambda: not feed.error)
            assert await feed.next(0.2) is None
            waiting = asyncio.create_task(feed.next())
        assert await waiting is None
        assert await reported() == []


@scenario(size=1)
async def test_rejection_of_stable_values_names_the_candidates_in_effect(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await serve(host)
    async with store(host) as db, ConfigFeed(db.transport, ["shop/"], instance="a") as feed:
        stable = await anext(feed)
        await feed.applied(replace(stable, layers=({b"a": b"candidate"},), rollout="ab12"))
        await feed.rejected(stable, "too old")
        await asyncio.sleep(0.2)
        [report] = (await status(host)).instances
        assert report.error == "still runs the candidates of rollout ab12: too old"
