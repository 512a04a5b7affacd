"""The ``/v1/kv`` endpoints."""

import posixpath
from functools import partial
from typing import Final
from urllib.parse import unquote

import msgspec
from aiohttp import web

from kvstore.agent import queries
from kvstore.agent.cluster import Cluster, Range, Snapshot, under
from kvstore.agent.errors import AgentError, requiring, unsupported
from kvstore.agent.queries import Queries, Query
from kvstore.agent.request import Call, Route, json_response
from kvstore.client import ConflictError, attributed, op
from kvstore.errors import Code, KvError, is_unconfirmed_rejection
from kvstore.types import DeleteRangeRequest, KeyValue, RangeRequest, RequestOp, calls
from kvstore.types.prefixes import SERVICES

PATH: Final = "/v1/kv/"
_REVISION_MAX: Final = 2**63 - 1


class KeyEndpoints:
    """Reads and writes the store's own keys, except instances, which Consul keeps separate."""

    def __init__(self, cluster: Cluster, runner: Queries) -> None:
        self._cluster = cluster
        self._queries = runner
        reading = (*queries.PARAMETERS, "recurse", "keys", "separator", "raw")
        self.routes = [
            Route("GET", PATH, self._get, reading),
            Route("PUT", PATH, self._put, ("cas", "flags", "acquire", "release")),
            Route("DELETE", PATH, self._delete, ("cas", "recurse")),
        ]

    async def _first(self, call: Call, keys: Range) -> KeyValue | None:
        """Return the first key of a range, or None if the caller may not read it."""
        transport = self._cluster.store(call.token).transport
        stale = call.flag("stale")
        try:
            page = await transport.invoke(calls.RANGE, RangeRequest(*keys, 1, serializable=stale))
        except KvError as error:
            if error.code != Code.PERMISSION_DENIED and not is_unconfirmed_rejection(error):
                raise
            return None
        return page.kvs[0] if page.kvs else None

    async def _name(self, call: Call, *, is_prefix: bool = False) -> bytes:
        """Return the key or prefix, with its path cleaned as in Consul.

        Other clients can create keys such as ``/a``, so a name that exists is left as it is.
        """
        given = call.argument
        name = posixpath.normpath(b"/" + given.lstrip(b"/"))[1:]
        name += b"/" if name and given.endswith(b"/") else b""
        if name != given and await self._first(call, under(given) if is_prefix else Range(given)):
            return given
        if not (name or is_prefix):
            raise AgentError("Missing key name")
        return name

    async def _get(self, call: Call) -> web.Response:
        is_prefix = call.flag("keys") or call.flag("recurse")
        key = await self._name(call, is_prefix=is_prefix)
        if call.flag("keys"):
            separator = call.text("separator").encode()
            render = partial(_names, key, separator)
            query = Query(("keys", key, separator), under(key), render, keys_only=True, prefix=key)
        elif is_prefix:
            query = Query(("recurse", key), under(key), _entries, prefix=key)
        elif call.flag("raw"):
            query = Query(("raw", key), Range(key), _value, content_type="text/plain")
        else:
            query = Query(("key", key), Range(key), _entries)
        with requiring("read", key, is_prefix=is_prefix):
            return await self._queries.respond(call, query)

    async def _put(self, call: Call) -> web.Response:
        if call.has("acquire") or call.has("release"):
            raise unsupported("locks (acquire and release)", "use 'kvstore lock' or an etcd client")
        if call.number("flags"):
            raise unsupported("flags other than 0", "store them in the value")
        key, value, cas = await self._name(call), await call.request.read(), _cas(call)
        if key.startswith(SERVICES):
            raise unsupported("keys under services/, which holds instances", "rename the key")
        store, old = self._cluster.store(call.token), await self._first(call, Range(key))
        try:
            with attributed(_message(call)), requiring(_writing(call), key, is_prefix=False):
                if old and (old.value, old.lease) == (value, 0) and cas in (None, old.mod_revision):
                    # Authorize the write without making it: no key is ever at this revision.
                    await store.txn(when=[op.at_revision(key, -1)], then=[op.put(key, value)])
                else:
                    # Consul's clients cannot force a write, so theirs are all plain.
                    await store.put(key, value, if_revision=cas, force=True)
        except ConflictError:
            return json_response(value=False)
        return json_response(value=True)

    async def _delete(self, call: Call) -> web.Response:
        store, cas, recurse = self._cluster.store(call.token), _cas(call), call.flag("recurse")
        key = await self._name(call, is_prefix=recurse)
        if recurse and cas is not None:
            raise AgentError("cas cannot be combined with recurse")
        if not key:
            raise unsupported("deleting every key, including the gateway's routes")
        if key.startswith(SERVICES):
            raise unsupported("keys under services/, which holds instances", "deregister instead")
        try:
            with attributed(_message(call)), requiring(_writing(call), key, is_prefix=recurse):
                # Consul's prefixes are literal, so their neighbors are deleted too.
                if not recurse:
                    await store.delete(key, if_revision=cas, force=True)
                elif SERVICES.startswith(key):
                    await store.txn(then=_deletions_around_services(key), force=True)
                else:
                    await store.delete_prefix(key, force=True)
        except ConflictError as conflict:
            # Consul reports success if the key is already gone.
            return json_response(conflict.item is None)
        return json_response(value=True)


def _deletions_around_services(prefix: bytes) -> list[RequestOp]:
    keys, services = under(prefix), under(SERVICES)
    return [
        RequestOp(request_delete_range=DeleteRangeRequest(start, end))
        for start, end in ((keys.start, services.start), (services.end, keys.end))
    ]


def _cas(call: Call) -> int | None:
    revision = call.number("cas")
    if revision is None and call.has("cas"):
        raise AgentError("cas must be the key's ModifyIndex, or 0 if the key must not exist")
    return revision and min(revision, _REVISION_MAX)


def _writing(call: Call) -> str:
    return "readwrite" if call.has("cas") else "write"


def _message(call: Call) -> str:
    return unquote(call.request.headers.get("X-Kvstore-Message", ""))


def _entries(snapshot: Snapshot) -> bytes | None:
    entries = [
        {
            "LockIndex": 0,
            "Key": item.key.decode(errors="replace"),
            "Flags": 0,
            "Value": item.value or None,
            "CreateIndex": item.create_revision,
            "ModifyIndex": item.mod_revision,
        }
        for item in snapshot.items
    ]
    return msgspec.json.encode(entries) if entries else None


def _value(snapshot: Snapshot) -> bytes | None:
    return snapshot.items[0].value if snapshot.items else None


def _names(prefix: bytes, separator: bytes, snapshot: Snapshot) -> bytes | None:
    names: dict[str, None] = {}
    for item in snapshot.items:
        position = item.key.find(separator, len(prefix)) if separator else -1
        name = item.key if position < 0 else item.key[: position + len(separator)]
        names[name.decode(errors="replace")] = None
    # Consul lists an empty store as an empty array.
    return msgspec.json.encode(list(names)) if names or not prefix else None
