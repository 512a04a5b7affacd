"""The ``/v1/kv`` endpoints."""

from __future__ import annotations

from functools import partial
from typing import Final
from urllib.parse import unquote

import msgspec
from aiohttp import web

from kvstore.agent import queries
from kvstore.agent.cluster import Cluster, Range, under
from kvstore.agent.errors import AgentError, requiring, unsupported
from kvstore.agent.queries import Queries, Query
from kvstore.agent.request import Call, Route, json_response
from kvstore.client import ConflictError, attributed
from kvstore.types import KeyValue

PATH: Final = "/v1/kv/"
_REVISION_MAX: Final = 2**63 - 1


class KeyEndpoints:
    """Reads and writes the store's own keys."""

    def __init__(self, cluster: Cluster, runner: Queries) -> None:
        self._cluster = cluster
        self._queries = runner
        reading = (*queries.PARAMETERS, "recurse", "keys", "separator", "raw")
        self.routes = [
            Route("GET", PATH, self._get, reading),
            Route("PUT", PATH, self._put, ("cas", "flags", "acquire", "release")),
            Route("DELETE", PATH, self._delete, ("cas", "recurse")),
        ]

    async def _get(self, call: Call) -> web.Response:
        key, separator = call.argument, call.text("separator").encode()
        if call.flag("keys"):
            render = partial(_names, key, separator)
            query = Query(("keys", key, separator), under(key), render, keys_only=True)
        elif separator:
            raise AgentError("separator requires keys")
        elif call.flag("recurse"):
            if call.flag("raw"):
                raise AgentError("raw cannot be combined with recurse")
            query = Query(("recurse", key), under(key), _entries)
        elif call.flag("raw"):
            query = Query(("raw", key), Range(_key(call)), _value, content_type="text/plain")
        else:
            query = Query(("key", key), Range(_key(call)), _entries)
        with requiring("read", key, is_prefix=bool(query.keys.end)):
            return await self._queries.respond(call, query)

    async def _put(self, call: Call) -> web.Response:
        if call.has("acquire") or call.has("release"):
            raise unsupported("locks (acquire and release)", "use 'kvstore lock' or an etcd client")
        if call.number("flags"):
            raise unsupported("flags other than 0", "store them in the value")
        key, value = _key(call), await call.request.read()
        try:
            with attributed(_message(call)), requiring(_writing(call), key, is_prefix=False):
                await self._cluster.store(call.token).put(key, value, if_revision=_cas(call))
        except ConflictError:
            return json_response(value=False)
        return json_response(value=True)

    async def _delete(self, call: Call) -> web.Response:
        store, cas = self._cluster.store(call.token), _cas(call)
        recurse = call.flag("recurse")
        try:
            with (
                attributed(_message(call)),
                requiring(_writing(call), call.argument, is_prefix=recurse),
            ):
                if not recurse:
                    await store.delete(_key(call), if_revision=cas)
                elif cas is not None:
                    raise AgentError("cas cannot be combined with recurse")
                elif not call.argument:
                    raise unsupported("deleting every key, including services and routes")
                else:
                    await store.delete_prefix(call.argument)
        except ConflictError as conflict:
            # Consul reports success if the key is already gone.
            return json_response(conflict.item is None)
        return json_response(value=True)


def _key(call: Call) -> bytes:
    if not call.argument:
        raise AgentError("Missing key name")
    return call.argument


def _cas(call: Call) -> int | None:
    revision = call.number("cas")
    if revision is None and call.has("cas"):
        raise AgentError("cas must be the key's ModifyIndex, or 0 if the key must not exist")
    return revision and min(revision, _REVISION_MAX)


def _writing(call: Call) -> str:
    return "readwrite" if call.has("cas") else "write"


def _message(call: Call) -> str:
    return unquote(call.request.headers.get("X-Kvstore-Message", ""))


def _entries(items: list[KeyValue]) -> bytes | None:
    entries = [
        {
            "LockIndex": 0,
            "Key": item.key.decode(errors="replace"),
            "Flags": 0,
            "Value": item.value or None,
            "CreateIndex": item.create_revision,
            "ModifyIndex": item.mod_revision,
        }
        for item in items
    ]
    return msgspec.json.encode(entries) if entries else None


def _value(items: list[KeyValue]) -> bytes | None:
    return items[0].value if items else None


def _names(prefix: bytes, separator: bytes, items: list[KeyValue]) -> bytes | None:
    names: dict[str, None] = {}
    for item in items:
        position = item.key.find(separator, len(prefix)) if separator else -1
        name = item.key if position < 0 else item.key[: position + len(separator)]
        names[name.decode(errors="replace")] = None
    # Consul lists an empty store as an empty array.
    return msgspec.json.encode(list(names)) if names or not prefix else None
