"""Only a write under its prefixes invalidates a snapshot."""

from tests.kvstore.member.rpc.rollouts.support import SHOP, upgraded, values_of, view
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario(size=1)
async def test_snapshot_is_replaced_only_after_a_write_to_its_prefixes(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    views = host.service.handlers.document_reads.views
    await view(host)
    first = views.local_view(SHOP.prefixes)
    assert first is not None

    await host.put(b"other", b"1")
    await view(host)
    assert views.local_view(SHOP.prefixes) is first

    await host.put(b"shop/a", b"1")
    assert values_of(await view(host)) == {b"shop/a": b"1"}
    assert views.local_view(SHOP.prefixes) is not first
