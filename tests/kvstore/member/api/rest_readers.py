"""Two stored layers, and the requests that write and read them."""

import json
from typing import Any

from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.types.definitions import Definition, definition_key, encode_definition
from tests.kvstore.member.api.rest_client import RestClient
from tests.support.cluster import Cluster
from tests.support.host import Host

LAYERS = "/v1/config?prefix=base/&prefix=prod/"


async def ready(cluster: Cluster) -> Host:
    """Store two layers, and return the leader."""
    await cluster.wait(
        lambda: all(host.machine.state_format >= t.FORMAT_WITH_HINTS for host in cluster.hosts)
    )
    leader = await cluster.wait_leader()
    await patch(RestClient(leader), "base/", {"db": {"host": "localhost", "port": 1}})
    await patch(RestClient(leader), "prod/", {"db": {"host": "db1"}})
    return leader


async def patch(client: RestClient, prefix: str, document: Any) -> list[str]:
    response = await client("PATCH", f"/v1/config?prefix={prefix}", json.dumps(document).encode())
    assert response.status == 200, response.body
    return response.json["warnings"]


async def define(
    host: Host, name: str, *layers: str, caller: CallContext = ANONYMOUS_CALLER, **fields: Any
) -> None:
    """Store a service's definition, by default with the two layers."""
    definition = Definition(layers or ("base/", "prod/"), **fields)
    await host.call(
        "put", t.PutRequest(definition_key(name), encode_definition(definition)), caller
    )


async def read(host: Host, query: str, caller: CallContext = ANONYMOUS_CALLER) -> int:
    return (await RestClient(host, replace(caller, address="10.0.0.7"))("GET", query)).status
