"""Random requests of any type, made of the names of two teams.

A request is generated from its type, so a new call or field is covered without a change here.
"""

import random
from typing import Any

import msgspec
from msgspec import inspect

from kvstore import types as t
from kvstore.store.mvcc.keyrange import prefix_end

LEASES = {"shop": 0x5000_0000, "blog": 0xB000_0000}
ROLLOUT_ID = "0123456789abcdef"
ADDRESS = b"10.0.0.7:80"
"""The address of blog's instance."""

_KEYS = [
    *(b"config/T.web/" + name for name in (b"port", b"new")),
    *(b"secrets/T.web/password", b"services/T.web/1", b"services/T.web/2"),
    *(b"gateway/routes/T." + name for name in (b"web", b"www", b"new")),
    *(b"gateway/consumers/T." + name for name in (b"ci", b"new")),
]
_PREFIXES = [
    *(b"config/T.web/", b"config/T.web/", b"config/T.web-staging/", b"secrets/T.web/"),
    *(b"services/T.web/", b"services/T.web", b"gateway/routes/T.", b"gateway/consumers/T."),
    b"config/T.",
]
_WIDE = [
    *(b"", b"\0", b"config/", b"config/base/", b"secrets/", b"services/", b"gateway/"),
    *(b"gateway/routes/", b"gateway/issuers/", b"gateway/members/", t.SYSTEM_PREFIX),
    *(t.CANDIDATES_PREFIX + b"config/blog.web/port", b"config/shop.web/../blog.web/"),
]
_CONDITIONS = [
    *("by_name: true", "path: /*", "host: www.test", "host: www.test, path: /shop/*"),
    *("host: www.test, path: /blog/post", "host: '*.test'", "hots: ["),
    *(f"host: {host}" for host in ("shop.test", "news.test", "blog.web", "blog.web.internal")),
    *(f"host: {host}" for host in ("localhost", "127.0.0.1", "shop.web.internal")),
    *("host: free.test", "host: free.test, path: /feed/new", "host: free.test, path: '/{page}'"),
    *("host: free.test, path: /cart/*", "host: ada.pages.test"),
]
_CONSUMERS = [
    *(b"groups: [%b]" % group for group in (b"shop.staff", b"blog.staff", b"staff")),
    *(b"tokens: [{issuer: id, subject: ada}]", b"certificates: [{dns: ci.test}]", b"subject: ["),
]
_TEXTS = {
    "id": [ROLLOUT_ID],
    "driver": ["dddddddd"],
    "steps": ["100%", "none"],
    "format": ["yaml", "json"],
    "schema": ["{}", '{"type": "object"}'],
    "rules": ["schema", "secret", "quota_bytes", "keep_versions"],
    "hint": ["", "number"],
    "session": ["first", "second"],
    "service": ["T.web/1", "services/T.web/1"],
}
_NAMES = ["T", "T.ci", "T.ci", "T.new", "T.web", "root"]
_REQUIRED = {
    *("key", "prefix", "prefixes", "name", "role", "value", "ID", "TTL", "id", "text", "target"),
    *("policy", "reporter", "changes", "steps", "timeout_ms", "success", "puts", "document"),
    *("session", "driver", "action", "permissions", "permType", "leader", "keys"),
    *("create_request", "base_revision", "source"),
}
"""The fields without which most requests are rejected before they reach a permission check."""
_ALSO_REQUIRED: dict[type, set[str]] = {
    t.RolloutStartRequest: {"rollout"},
    t.Rollout: {"by_leader"},
    t.Permission: {"range_end"},
    t.ConfigApplyRequest: {"keep"},
    t.CopySource: {"is_folder"},
}
_ONE_OF: dict[type, tuple[str, ...]] = {
    t.RequestOp: ("request_range", "request_put", "request_delete_range", "request_txn"),
    t.ChangeRequest: ("document", "keys", "batch", "revert", "copy", "promote"),
    t.RevertSource: ("undo", "revision", "time", "backup", "last"),
}
_DEPTH_MAX = 6


class Requests:
    """Generates requests that mix the names of the team shop with those of the team blog."""

    def __init__(self, rng: random.Random, revision: int) -> None:
        self._rng = rng
        self._revision = revision
        self._key = b""
        """The last key or prefix, which the following fields refer to."""
        self._optional_fields = 0.0
        """How many of them each record of this request has, on average."""

    def make(self, kind: type[t.Record]) -> Any:
        """Return a request of a type."""
        self._optional_fields = self._rng.choice((0, 0.5, 2))
        self._key = b""
        return self._record(kind, 0)

    def _record(self, kind: type[msgspec.Struct], depth: int) -> Any:
        rng, described = self._rng, inspect.type_info(kind)
        assert isinstance(described, inspect.StructType)
        options = _ONE_OF.get(kind, ())
        required = _REQUIRED.difference(options) | {rng.choice(options or ("",))}
        required |= _ALSO_REQUIRED.get(kind, set())
        chance = min(0.4, self._optional_fields / (len(described.fields) or 1))
        return kind(
            **{
                field.name: self._value(field.name, field.type, depth + 1)
                for field in described.fields
                if depth < _DEPTH_MAX
                and (
                    field.name in required or (field.name not in options and rng.random() < chance)
                )
            }
        )

    def _value(self, name: str, kind: inspect.Type, depth: int) -> Any:
        rng = self._rng
        match kind:
            case inspect.Metadata():
                return self._value(name, kind.type, depth)
            case inspect.UnionType():
                return self._value(name, kind.types[0], depth)
            case inspect.ListType():
                count = rng.choice((1, 1, 1, 2))
                return [self._value(name, kind.item_type, depth) for _ in range(count)]
            case inspect.StructType():
                return self._record(kind.cls, depth)
            case inspect.EnumType():
                return rng.choice(list(kind.cls))
            case inspect.BoolType():
                return rng.random() < 0.8
            case inspect.IntType():
                return self._number(name)
            case inspect.StrType():
                return rng.choice(_TEXTS.get(name, _NAMES)).replace("T", self._team())
            case inspect.BytesType():
                return self._bytes(name)
        raise AssertionError(f"cannot generate {name}, which is {kind}")

    def _team(self) -> str:
        # Most requests need one of the caller's own names to get past the first check.
        return self._rng.choice(("shop", "shop", "blog"))

    def _number(self, name: str) -> int:
        if name in ("ID", "lease"):
            return LEASES[self._team()]
        if name == "base_revision":
            return t.CURRENT_REVISION
        if name in ("TTL", "ttl"):
            return 300
        if name in ("timeout_ms", "quota_bytes"):
            return 3600
        if "revision" in name or name in ("undo", "rev", "after", "merge_base"):
            return self._rng.randint(1, self._revision)
        return self._rng.randrange(3)

    def _bytes(self, name: str) -> bytes:
        rng, key = self._rng, self._key
        if name == "range_end":
            return rng.choice((*[prefix_end(key)] * 4, prefix_end(key[:8]), t.OPEN_END))
        if name == "key" and key.endswith((b"/", b".")) and rng.random() < 0.5:
            self._key = key + rng.choice((b"port", b"new", b"web"))
            return self._key
        if name == "text":
            return b"hidden"
        if name == "document":
            return b'{"port": 81, "own": 1, "new": {"a": "b"}}'
        if name in ("value", "content"):
            return self._stored(key)
        if name == "name" and rng.random() < 0.5:
            return rng.choice((b"new", b"port", b"../blog.web/port"))
        names = _KEYS + _PREFIXES[:4] if name in ("key", "keys") else _PREFIXES
        chosen = rng.choice(_WIDE if rng.random() < 0.15 else names)
        self._key = chosen.replace(b"T", self._team().encode())
        return self._key

    def _stored(self, key: bytes) -> bytes:
        rng = self._rng
        if key.startswith(b"gateway/routes/"):
            fields = [f"service: {self._team()}.web", rng.choice(_CONDITIONS)]
            fields += rng.choice(([], ["allow: anyone"], ["allow: {groups: [shop.staff]}"]))
            return ("{" + ", ".join(fields) + "}").encode()
        if key.startswith(b"gateway/consumers/"):
            return rng.choice(_CONSUMERS)
        if key.startswith(b"services/"):
            return rng.choice((ADDRESS, b'{"Addr": "10.7:80"}', b"10.0.0.9:80"))
        return rng.choice((b"81", b"text"))
