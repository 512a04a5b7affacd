"""Helpers that request restart turns."""

from typing import Any

from kvstore import types as t
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from tests.support.host import Host


async def send(
    host: Host,
    name: str,
    turn: str = "",
    prefixes: tuple[bytes, ...] = (b"shop/",),
    caller: CallContext = ANONYMOUS_CALLER,
    **fields: Any,
) -> t.ConfigReportResponse:
    reporter = t.Reporter(list(prefixes), name, "s")
    fields.update({"revision": 1, "ttl": 60, "reload": "restart", "turn": turn} | fields)
    return await host.call("config_report", t.ConfigReportRequest(reporter, **fields), caller)


async def gets_turn(host: Host, name: str, **fields: Any) -> bool:
    await send(host, name, "wanted", **fields)
    return (await send(host, name, "wanted", **fields)).turn == "down"
