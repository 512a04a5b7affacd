"""Sample layers of a document, and helpers that store them over REST."""

import json
from typing import Any

from kvstore import types as t
from tests.kvstore.member.api.rest_client import RestClient
from tests.support.host import Host

SHOP = "/v1/config?prefix=shop/&format=json"
LAYERS = "/v1/config?prefix=base/&prefix=shop/&format=json"
PORT = {"properties": {"port": {"type": "integer"}}, "required": ["port"]}


async def put(host: Host, **values: str) -> None:
    for name, value in values.items():
        await host.call("put", t.PutRequest(name.replace("_", "/").encode(), value.encode()))


async def set_schema(client: RestClient, schema: Any, **rules: Any) -> None:
    body = json.dumps({"schema": schema, **rules}).encode()
    assert (await client("PUT", "/v1/policies/shop/?force", body)).status < 300
