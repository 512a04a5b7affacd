"""The ``/v1/services`` endpoints for service discovery. Each instance is a key with a TTL.

The key is ``services/<service>/<instance>``. Its value is an address, or a JSON object with one.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Annotated, Any, Final

import msgspec

from kvstore.api.await_reply import await_response, response_to
from kvstore.api.event_cache import SharedEvents
from kvstore.api.response import HttpResponse, HttpStatusError
from kvstore.api.rest.drain import clear_draining, mark_draining, merge_registration
from kvstore.api.rest.errors import JSON_HEAD
from kvstore.api.rest.keys import KeyHandlers, renewed, stored
from kvstore.api.rest.request import (
    Parameters,
    Range,
    RestRequest,
    after_revision,
    bad_request,
    below,
    decode_key,
)
from kvstore.api.rest.serialize import as_of, joined, json_as_of, listed, revision_of
from kvstore.api.rest.ttl import put_for
from kvstore.api.rest.watch import WAIT_SECONDS_MAX, RestWatches, Streaming, unchanged
from kvstore.errors import Code, KvError
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service
from kvstore.types import (
    Compare,
    CompareResult,
    CompareTarget,
    Event,
    EventType,
    KeyValue,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
    TxnResponse,
)

PATH: Final = "/v1/services"
ROOT: Final = b"services/"

READ_PARAMETERS: Final = {
    "watch": "send each change as a server-sent event",
    "wait": "respond at the next change, or with 304 after this duration",
    "revision": "with 'watch' or 'wait', report changes after this revision",
}
LIST_PARAMETERS: Final = READ_PARAMETERS | {
    "format": "with 'prometheus', return the instances as targets for HTTP service discovery",
}
WRITE_PARAMETERS: Final = {
    "ttl": "expire the instance after this duration, unless it registers again",
    "draining": "stop sending new requests to the instance, or resume if false (takes no body)",
}
ATTEMPTS_MAX: Final = 10
"""Maximum attempts at a read-modify-write of an instance."""


class InstanceRecord(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    """An instance's registration."""

    address: str
    weight: Annotated[int, msgspec.Meta(ge=0)] | None = None
    zone: str | None = None
    version: str | None = None
    tags: list[str] | None = None
    protocol: str | None = None
    health: str | None = None
    metadata: dict[str, str] | None = None
    draining: bool | None = None


_ADDRESS: Final = re.compile(r"""[^\s"']+""")
_decode: Final = msgspec.json.Decoder(InstanceRecord).decode
_json: Final = msgspec.json.Encoder().encode


class RestServices:
    """REST handlers for service discovery."""

    def __init__(self, service: Service, keys: KeyHandlers, watches: RestWatches) -> None:
        self._service = service
        self._keys = keys
        self._watches = watches
        self._shared = SharedEvents(_event)

    async def read(self, request: RestRequest, caller: CallContext) -> HttpResponse | Streaming:
        """Return all services, the instances of one service, or one instance."""
        name, instance = _names(request.path)
        parameters = Parameters(request.query, READ_PARAMETERS if instance else LIST_PARAMETERS)
        as_targets = "format" in parameters
        if as_targets and parameters.raw("format") != b"prometheus":
            raise bad_request("parameter 'format' must be prometheus")
        key = ROOT + name + (b"/" if name else b"") + instance
        watched = Range(key) if instance else below(key)
        after = after_revision(request, parameters)
        if request.method == "GET" and parameters.flag("watch"):
            parameters.reject(("wait", "format"), "watch")
            return self._watches.stream(watched, after, caller, self._shared)
        seconds = parameters.seconds("wait", WAIT_SECONDS_MAX)
        if seconds is None:
            if after is not None:
                raise bad_request("parameter 'revision' requires 'watch' or 'wait'")
        elif not await self._watches.changes_within(seconds, watched, after, caller):
            return unchanged(after)
        query = RangeRequest(*watched, keys_only=not name and not as_targets)
        response: RangeResponse = await response_to(self._service.range, query, caller)
        revision = revision_of(response)
        if as_targets:
            # Imported lazily here and below, so that nodes start without the client library.
            from kvstore.api.rest.prometheus_targets import target_groups

            return json_as_of(
                revision, chain([b"["], joined(target_groups(response.kvs)), [b"]\n"])
            )
        if not instance:
            items = map(_instance, response.kvs) if name else _services(response.kvs)
            head = b'{"revision":%d,"%b":[' % (revision, b"instances" if name else b"services")
            return json_as_of(revision, listed(head, items))
        if not response.kvs:
            # A long-polling client continues from this revision.
            raise HttpStatusError(404, Code.NOT_FOUND, "there is no such instance", as_of(revision))
        head = JSON_HEAD + as_of(revision)
        return HttpResponse(_instance(response.kvs[0]) + b"\n", None, 200, head)

    async def register(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Register an instance, or renew it."""
        parameters = Parameters(request.query, WRITE_PARAMETERS)
        if "draining" in parameters:
            parameters.reject(("ttl",), "draining")
            change = mark_draining if parameters.flag("draining") else clear_draining
            return await self._change(_instance_key(request.path), change, caller)
        seconds = parameters.seconds("ttl")
        if seconds is None:
            raise bad_request(
                "parameter 'ttl' is missing: with ttl=30s the instance expires after 30 seconds, "
                "unless it is registered again"
            )
        put = _as_key(request.with_body(_stored_value(request.body)))
        return await put_for(self._service, self._keys, put, seconds, caller, merge_registration)

    async def _change(
        self, key: bytes, change: Callable[[bytes], bytes], caller: CallContext
    ) -> HttpResponse:
        """Apply a function to an instance's value, keeping its lease."""
        for _ in range(ATTEMPTS_MAX):
            response: RangeResponse = await response_to(
                self._service.range, RangeRequest(key), caller
            )
            if not response.kvs:
                raise HttpStatusError(404, Code.NOT_FOUND, "there is no such instance")
            item = response.kvs[0]
            try:
                value = change(item.value)
            except (ValueError, RecursionError) as error:
                raise bad_request(f"the stored value is not a valid instance: {error}") from None
            if value == item.value:
                return renewed(response)
            same = Compare(
                CompareResult.EQUAL, CompareTarget.MOD, key, mod_revision=item.mod_revision
            )
            put = RequestOp(request_put=PutRequest(key, value, ignore_lease=True))
            result: TxnResponse = await response_to(
                self._service.txn, TxnRequest([same], [put]), caller
            )
            if result.succeeded:
                return stored(revision_of(result), is_new=False)
        raise KvError(Code.ABORTED, "too many concurrent updates to the instance", retryable=True)

    async def remove(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Deregister an instance."""
        Parameters(request.query, {})
        return await await_response(self._keys.pending(_as_key(request), caller))


def _names(path: str) -> tuple[bytes, bytes]:
    """Return the service and instance names in a path. Either may be empty."""
    parts = [decode_key(part) for part in path.removeprefix("/").split("/")]
    if len(parts) > 2 or b"/" in b"".join(parts) or (len(parts) == 2 and not parts[0]):
        raise bad_request(f"the path must be {PATH}/SERVICE/INSTANCE, without further slashes")
    try:
        b"".join(parts).decode()
    except UnicodeDecodeError:
        raise bad_request("service and instance names must be UTF-8") from None
    return parts[0], parts[1] if len(parts) == 2 else b""


def _as_key(request: RestRequest) -> RestRequest:
    """Rewrite a request to target the instance's key."""
    if not all(_names(request.path)):
        raise bad_request(f"the path must be {PATH}/SERVICE/INSTANCE")
    path = ROOT.decode() + request.path.removeprefix("/")
    return RestRequest(request.method, path, "", request.headers, request.body)


def _instance_key(path: str) -> bytes:
    """Return an instance's key. Instances written by other programs may contain slashes."""
    service, _, instance = decode_key(path).partition(b"/")
    if not service or not instance:
        raise bad_request(f"the path must be {PATH}/SERVICE/INSTANCE")
    return ROOT + service + b"/" + instance


def _stored_value(value: bytes) -> bytes:
    """Return the value to store for an address, or an object with one and no unknown fields."""
    try:
        is_object = value.lstrip().startswith(b"{")
        record = _decode(value) if is_object else InstanceRecord(value.decode())
    except ValueError as error:
        names = ", ".join(InstanceRecord.__struct_fields__)
        raise bad_request(f"invalid registration: {error}; allowed fields: {names}") from None
    if not _ADDRESS.fullmatch(record.address) or not record.address.isprintable():
        raise bad_request(
            "the body must be an address such as 10.0.0.7:8080, without spaces, quotes or line "
            "breaks, or a JSON object with such an 'address'"
        )
    if record.health != "tcp":
        return value
    from kvstore.client.recipes.registry import as_stored

    return _json(as_stored(record))


def _registration(value: bytes) -> InstanceRecord:
    """Decode a stored value as it was registered."""
    record = _decode(value)
    if "tcp" not in (record.metadata or {}).values():
        return record
    from kvstore.client.recipes.registry import with_tcp_health

    return with_tcp_health(record)


def _instance(item: KeyValue) -> bytes:
    """Encode an instance for a listing. A value written directly to the key can be anything."""
    service, _, instance = item.key.removeprefix(ROOT).decode("utf-8", "replace").partition("/")
    fields: dict[str, Any] = {"service": service, "instance": instance}
    if item.version:
        try:
            fields |= msgspec.to_builtins(_registration(item.value))
        except (ValueError, RecursionError):
            fields["address"] = item.value.decode("utf-8", "replace")
    return _json(fields)


def _services(items: list[KeyValue]) -> Iterator[bytes]:
    counts = Counter(item.key.removeprefix(ROOT).partition(b"/")[0] for item in items)
    for name, count in counts.items():
        yield _json({"service": name.decode("utf-8", "replace"), "instances": count})


def _event(change: Event) -> bytes:
    assert change.kv is not None, "an event has a key"
    name = b"delete" if change.type is EventType.DELETE else b"put"
    return b"event: %b\ndata: %b\n" % (name, _instance(change.kv))
