"""Server-sent events on a three-member cluster."""

import asyncio
import base64
import json

from kvstore.member.rpc.context import CallContext
from kvstore.types import CompactionRequest
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import enable, password_of
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

EVENTS = "text/event-stream"
SWAP = b'{"then":[{"put":"a/1","value":"x"},{"delete":"a/0"}]}'


@scenario()
async def test_client_resumes_on_any_member_without_gaps(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    hosts = await cluster.followers()
    one, other = map(RestClient, hosts)
    heard = asyncio.ensure_future(one.events("/v1/kv/a/?prefix&watch&revision=1", 4))
    await one("PUT", "/v1/kv/a/0", b"v")
    await one("PUT", "/v1/kv/b", b"v")
    leader.kill()
    await cluster.wait_leader(other_than=leader)
    await other("POST", "/v1/txn", SWAP)
    await other("DELETE", "/v1/kv/a/?prefix")
    assert await heard == ["put 2", "put None", "delete 4", "delete 5"]
    again = await other.events("/v1/kv/a/?prefix&watch", 3, Last_Event_ID="2")
    assert again == ["put None", "delete 4", "delete 5"]
    await hosts[1].call("compact", CompactionRequest(5))
    assert await other.events("/v1/kv/a/?prefix&watch&revision=2", 1) == ["compacted 5"]
    await leader.start()


@scenario()
async def test_event_source_reconnects_while_there_is_no_leader(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    client = RestClient(host)
    await client("PUT", "/v1/kv/a", b"v")
    await client("GET", "/v1/kv/a")
    cluster.wire.isolate(host.known_id)
    await cluster.wait(lambda: not host.service.has_leader)
    for target in ("/v1/kv/a?watch", "/v1/services?watch", "/v1/services/web/1?watch"):
        resumed = await client("GET", target, Accept=EVENTS, Last_Event_ID="1")
        assert (resumed.status, resumed.headers["Content-Type"]) == (200, EVENTS)
        assert resumed.body.startswith(
            b'id: 1\n\nevent: end\ndata: {"error":"etcdserver: no leader'
        )
        assert b'"kind":"no_leader"' in resumed.body
        # A first connection gets a position too, so that it skips nothing when it reconnects.
        first = await client("GET", target, Accept=EVENTS)
        assert first.body.startswith(b'event: position\nid: 2\ndata: {"revision":2}\n\nevent: end')
        assert (await client("GET", target)).status == 503
    assert (await client("GET", "/v1/kv/a?wait=1s", Accept=EVENTS)).status == 503
    assert (await client("GET", "/v1/kv/a?watch&limit=1", Accept=EVENTS)).status == 400
    cluster.wire.heal()


@scenario(bcrypt_cost=4)
async def test_event_source_retries_a_login_without_quorum_but_not_a_wrong_password(
    cluster: Cluster,
) -> None:
    host = (await cluster.followers())[0]
    await enable(host)

    def client(password: str) -> RestClient:
        credentials = base64.b64encode(f"root:{password}".encode()).decode()
        return RestClient(host, CallContext(f"Basic {credentials}"))

    assert (await client("wrong")("GET", "/v1/kv/a?watch", Accept=EVENTS)).status == 401
    cluster.wire.isolate(host.known_id)
    response = await client(password_of("root"))("GET", "/v1/kv/a?watch", Accept=EVENTS)
    assert (response.status, b"event: end\n" in response.body) == (200, True)
    cluster.wire.heal()


@scenario()
async def test_resuming_from_a_future_revision_resets_the_event_source(cluster: Cluster) -> None:
    client = RestClient((await cluster.followers())[0])
    await client("PUT", "/v1/kv/a", b"v")
    response = await client("GET", "/v1/kv/a?watch", Accept=EVENTS, Last_Event_ID="90")
    head, _, data = response.body.partition(b"data: ")
    assert (response.status, head) == (200, b"event: compacted\nid: 2\n")
    assert json.loads(data)["reset"] is True
    assert (await client("GET", "/v1/kv/a?watch&revision=90", Accept=EVENTS)).status == 400
