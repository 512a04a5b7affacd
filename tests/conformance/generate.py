"""Seeded call sequences. Few keys, small ranges and boundary revisions make calls interact.

Requests are derived from the message types. ``_GIVEN`` specifies how often a field is set and
``_CHOICES`` its possible values; ``Draw`` handles values that depend on the sequence or on other
fields.
"""

import random
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from kvstore.client import prefix_end
from kvstore.types import AuthenticateRequest, Compare, Permission
from kvstore.types.calls import CALLS
from kvstore.types.rows import Row, Shape
from kvstore.types.schema import Field, FieldKind, fields_of
from tests.conformance.calls import LOGIN, ROOT, WATCH, Call, Revision

LENGTH: Final = 50
WATCHES_MAX: Final = 3
WATCH_BYTES_MAX: Final = 400
"""The 3.4 gateway reads 512 bytes at a time, and may never read the rest once it starts responding
(Go's HTTP/1.1 server then drops the body). The harness adds one watcher of its own.
"""

_NOT_ASKED: Final = {
    # Added after 3.4.
    "/maintenance/hashkv", "/maintenance/downgrade", "/auth/status",
    # A server-specific database format, and an endless stream.
    "/maintenance/snapshot", "/election/observe",
}  # fmt: skip
_ROWS: Final = [
    row
    for row in CALLS
    if row.path and row.path not in _NOT_ASKED and not row.service.startswith("kvstorepb.")
]
_OFTEN: Final = {
    "/kv/put": 44, "/kv/range": 44, "/kv/txn": 44, "/kv/deleterange": 18, "/kv/compaction": 8,
    "/lease/grant": 10, "/lease/revoke": 4, "/lease/keepalive": 4, "/lease/timetolive": 4,
    "/kv/lease/timetolive": 4,
    WATCH: 16, LOGIN: 14, "/auth/role/grant": 12, "/auth/user/grant": 8, "/auth/disable": 2,
}  # fmt: skip
"""Relative call frequencies. The default is 4 for user and role calls, and 2 for the rest."""

_ROOT_ONLY: Final = {
    "/kv/compaction", "/lease/grant", "/lease/revoke", "/kv/lease/revoke", WATCH, "/auth/enable",
    "/maintenance/transfer-leadership",
}  # fmt: skip
"""With authentication enabled, 3.4 allows these calls for any user; newer versions restrict
them.
"""

_ALWAYS_RIGHT: Final = ("/lock/", "/election/", "/cluster/member/update", "/cluster/member/list")
"""Required fields: without them, the call blocks or 3.4 skips validation."""

_TOO_OPEN: Final = ("/lock/", "/election/")
"""3.4 does not authenticate these calls, so they are skipped while authentication is enabled."""

_GIVEN: Final = {
    "key": 0.99, "range_end": 0.6, "value": 0.93, "lease": 0.35, "ID": 0.9, "TTL": 1.0, "keys": 0.6,
    "prev_kv": 0.35, "ignore_value": 0.1, "ignore_lease": 0.1,
    "RangeRequest.revision": 0.3, "limit": 0.3, "sort_order": 0.35, "sort_target": 0.35,
    "min_mod_revision": 0.04, "max_mod_revision": 0.04,
    "min_create_revision": 0.04, "max_create_revision": 0.04,
    "CompactionRequest.revision": 0.95,
    # Transactions
    "compare": 0.8, "success": 0.9, "failure": 0.6,
    "request_put": 0.4, "request_range": 0.2, "request_delete_range": 0.2, "request_txn": 0.1,
    "result": 0.95, "target": 0.95, "Compare.range_end": 0.2, "Compare.value": 0.2,
    # Watches
    "create_request": 0.8, "cancel_request": 0.1, "progress_request": 0.05, "progress_notify": 0.0,
    "WatchCreateRequest.key": 0.9, "filters": 0.25, "fragment": 0.1,
    "WatchCancelRequest.watch_id": 1.0,
    # Users and roles
    "name": 0.99, "user": 0.99, "role": 0.99, "password": 1.0, "hashedPassword": 0.0,
    "perm": 1.0, "permType": 0.9, "Permission.key": 1.0,
    # Elections, members and alarms
    "leader": 0.9, "peerURLs": 0.8, "MemberUpdateRequest.peerURLs": 1.0, "targetID": 0.9,
    "action": 0.6, "alarm": 0.5,
}  # fmt: skip
"""The probability that a field is set (default 0.2), or its relative weight within a oneof."""

_EXCLUSIVE: Final = {"ignore_value": "value", "ignore_lease": "lease", "options": "password"}
_OPERANDS: Final = {"version", "create_revision", "mod_revision", "value", "lease"}
_KEEPS: Final = {"PutRequest.ignore_value", "PutRequest.ignore_lease"}
_OPEN_END: Final = "a range without an end"

UNKNOWN_LEASE: Final = 999
_USERS: Final = ("ann", "ann", "bob", "bob", "root", "unknown")
_ROLES: Final = ("r1", "r1", "r2", "root", "norole")
_CHOICES: Final[dict[str, Sequence[Any]]] = {
    "limit": (0, 1, 1, 2, 2, 3, 10, -1),
    "version": (0, 1, 2, 3),
    "TTL": (0, -5, 3, 100, 100, 9_000_000_000, 9_000_000_001),
    "watch_id": (1, 2, 5, -3),
    "filters": (["NOPUT"], ["NODELETE"], ["NOPUT", "NODELETE"], [0], [1]),
    "user": _USERS,
    "role": _ROLES,
    "name": _USERS,
    "AuthRoleAddRequest.name": _ROLES,
    # 3.4 stores and returns any permission granted to the root role.
    "AuthRoleGrantPermissionRequest.name": ("r1", "r1", "r2", "norole"),
    "AuthRoleGetRequest.role": ("r1", "r1", "r2", "norole"),
    "password": ("pw", "pw", "pw2"),
    "no_password": (True,),
    # Unknown members and invalid URLs, so that membership never changes.
    "targetID": (77,),
    "memberID": (77,),
    "MemberRemoveRequest.ID": (77,),
    "MemberPromoteRequest.ID": (77,),
    "MemberUpdateRequest.ID": (77,),
    "MemberUpdateRequest.peerURLs": (["http://127.0.0.1:1"],),
    "peerURLs": ([], ["nonsense"]),
    "action": ("GET", "DEACTIVATE", 2),
}

_KEYS: Final = (
    b"a", b"b", b"c", b"ab", b"a\0", b"b\xff", b"d/1", b"d/2", b"\0", b"\xff", b"\xff\xff",
)  # fmt: skip

_NO_MESSAGE: Final = (
    b"", b"{", b"{}", b"[]", b"7", b'"a"', b"nonsense", b'{"unknown":{"a":[1]}}', b'{"ttl":"5"}',
)  # fmt: skip
_WRONG: Final[dict[FieldKind, Sequence[Any]]] = {
    FieldKind.BYTES: (7, True, {}, "Y*=="),
    FieldKind.STRING: (7, []),
    FieldKind.INT64: ("x", 1.5, 1 << 63),
    FieldKind.UINT64: ("x", -1, 1 << 64),
    FieldKind.BOOL: ("true",),
    FieldKind.ENUM: (0.5,),
    FieldKind.MESSAGE: (7, {}, [7]),
}


class Draw:
    """Generates the calls for one seed from a small set of keys, leases and users."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.keys = self.rng.sample(_KEYS, self.rng.randint(3, 6))
        self.leases = self.rng.sample((1, 2, 3, -7), self.rng.randint(1, 3))
        self.auth = self.chance(0.25)
        self.hidden: set[str] = set()
        self.fixed: dict[str, Any] = {}
        self._ends: dict[Any, Any] = {}
        """Permission range ends, by start key."""

    def chance(self, probability: float) -> bool:
        """Return True with the given probability."""
        return self.rng.random() < probability

    def sequence(self) -> list[Call]:
        """Generate the call sequence."""
        calls = self.auth_setup() if self.auth else []
        unasked = _TOO_OPEN if self.auth else ("/auth/",)
        rows = [row for row in _ROWS if not row.path.startswith(unasked)]
        others = {row.path: 4 if row.path.startswith("/auth/") else 2 for row in rows}
        watches = WATCHES_MAX if self.chance(0.4) else 0
        while len(calls) < LENGTH:
            weights = [(others | _OFTEN)[row.path] for row in rows]
            row = self.rng.choices(rows, weights)[0]
            if row.path == WATCH:
                watches -= 1
                if watches < 0:
                    continue
            calls.append(self.call(row))
        return calls

    def auth_setup(self) -> list[Call]:
        """Create root, users, roles and permissions, occasionally skipping a step, then enable
        authentication.
        """
        ann, bob = ({"name": name, "password": "pw"} for name in ("ann", "bob"))
        calls: list[tuple[str, Any]] = [
            ("role/add", {"name": "root"}),
            ("user/add", ROOT),
            ("user/grant", {"user": "root", "role": "root"}),
            ("role/add", {"name": "r1"}),
            ("role/grant", {"name": "r1", "perm": self.message(Permission)}),
            ("role/grant", {"name": "r1", "perm": self.message(Permission)}),
            ("user/add", ann),
            ("user/grant", {"user": "ann", "role": "r1"}),
            ("user/add", bob),
        ]
        for _, body in calls:
            self._bound(body)
        if self.chance(0.2):
            calls.pop(self.rng.randrange(len(calls)))
        if self.chance(0.85):
            calls += [("enable", {}), ("authenticate", ann), ("authenticate", bob)]
        return [Call("/auth/" + path, body) for path, body in calls]

    def call(self, row: Row) -> Call:
        """Generate one call as a random user, occasionally a malformed one."""
        user = self.rng.choices(("root", "ann", "bob", ""), (50, 25, 15, 10))[0]
        if not self.auth or row.path == LOGIN:
            # Only 3.4 rejects a login that carries an invalid token.
            user = ""
        elif row.path in _ROOT_ONLY:
            user = "root"
        self.hidden = self._omitted_fields(row, user)
        self.fixed = self._candidacy() if row.path.startswith(_TOO_OPEN) else {}
        if row.path == WATCH:
            return self.watch(row, user)
        if not self.auth and not row.path.startswith(_ALWAYS_RIGHT) and self.chance(0.06):
            return self.malformed(row)
        body: Any = self.message(row.request)
        while self.auth and row.path == "/kv/txn" and not any(body.values()):
            # etcd accepts an empty request without a user; kvstore does not.
            body = self.message(row.request)
        self._bound(body)
        if row.shape is Shape.BIDI_STREAM:
            body = [self.message(row.request) for _ in range(self.rng.randint(0, 3))]
        return Call(row.path, body, user, other_names=self.chance(0.1))

    def _bound(self, body: dict[str, Any]) -> None:
        """Give permissions with the same start key the same range end. Otherwise etcd lists the
        second one twice when it is granted again.
        """
        permission = body.get("perm")
        if permission is not None:
            end = permission.pop("range_end", None)
            end = self._ends.setdefault(permission.get("key"), end)
            if end is not None:
                permission["range_end"] = end

    def _omitted_fields(self, row: Row, user: str) -> set[str]:
        """Return the fields to omit because 3.4 ignores them or crashes on them."""
        hidden = set()
        if row.path == "/kv/txn":
            # 3.4 crashes on a put that keeps data removed by an unbounded delete beside it.
            hidden |= self.rng.choice(({_OPEN_END}, _KEEPS))
            if self.auth:
                hidden.add("RequestOp.request_txn")
        if user != "root" and self.auth:
            hidden.add("AlarmRequest.action")
            if row.path == "/kv/txn":
                hidden |= {"PutRequest.prev_kv", "PutRequest.lease"}
        return hidden

    def _candidacy(self) -> dict[str, Any]:
        """Tie each lock or election name to one lease, so that no call blocks."""
        lease = self.rng.choice([*self.leases, UNKNOWN_LEASE])
        name = b"l%d" % lease
        return {"name": name, "lease": lease, "key": name + b"/%x" % (lease % (1 << 64))}

    def watch(self, row: Row, user: str) -> Call:
        """Generate a watch stream. All requests are sent together, as 3.4 requires over
        HTTP/1.1.
        """
        call = Call(row.path, [], user)
        for _ in range(self.rng.randint(1, 4)):
            request = self.message(row.request)
            longer = msgspec.structs.replace(call, body=[*call.body, request])
            if len(longer.payload(10**6, 10**6)) > WATCH_BYTES_MAX:
                break
            call = longer
            if "start_revision" in request.get("create_request", {}):
                # Catching up would race with the cancellation.
                self.hidden.add("WatchRequest.cancel_request")
        if self.chance(0.05):
            raw = self.rng.choice((b'{"create_request":7}', b"}", b"7"))
            call = msgspec.structs.replace(call, raw=raw)
        return call

    def malformed(self, row: Row) -> Call:
        """Generate a call with invalid JSON, the wrong message or an unknown path."""
        roll = self.rng.random()
        message: type = row.request
        fields = fields_of(message)
        if row.shape is Shape.BIDI_STREAM:
            # 3.4 reports a malformed first stream message; newer versions send nothing.
            return Call(row.path, [self.message(row.request)], raw=b"{")
        if roll < 0.1:
            path = self.rng.choice((row.path + "/", row.path + "x", "alpha" + row.path))
            return Call(path)
        if roll < 0.5 or not fields:
            return Call(row.path, None, raw=self.rng.choice(_NO_MESSAGE))
        field = self.rng.choice(fields)
        wrong = self.rng.choice((None, *_WRONG[field.kind]))
        body = self.message(row.request) | {field.name: wrong}
        return Call(row.path, body, raw=self.rng.choice((b"", b"", b"}", b" tail")))

    # --- Message contents ---------------------------------------------------------------------

    def message(self, record: type[msgspec.Struct]) -> dict[str, Any]:
        """Generate a message with a random subset of its fields and at most one field per oneof."""
        shares = {}
        for field in fields_of(record):
            name = f"{record.__name__}.{field.name}"
            # etcd lacks the admin permission.
            if name not in self.hidden and name != "Permission.admin":
                shares[field] = _GIVEN.get(name, _GIVEN.get(field.name, 0.2))
        union = {field: share for field, share in shares.items() if field.oneof}
        (chosen,) = self.rng.choices([*union, None], [*union.values(), 0.02])
        tree: dict[str, Any] = {}
        for field, share in shares.items():
            given = field is chosen if field.oneof else self.chance(share)
            if given or field.name in self.fixed:
                tree[field.name] = self.value(record, field, tree)
        return self._make_consistent(record, tree)

    def _make_consistent(
        self, record: type[msgspec.Struct], tree: dict[str, Any]
    ) -> dict[str, Any]:
        """Make the fields consistent with each other, so that most messages are valid."""
        if record is Compare and self.chance(0.95):
            # The target is named after the operand; there is at most one.
            for operand in _OPERANDS & tree.keys():
                tree["target"] = operand.partition("_")[0].upper()
        if tree.get("start_revision", 0) not in (0, Revision(1)):
            # Progress notifications show when a historical watcher has caught up.
            tree["progress_notify"] = True
        if tree.get("name") == "root" and "password" in tree and record is not AuthenticateRequest:
            return ROOT
        for field, without in _EXCLUSIVE.items():
            if field in tree and self.chance(0.8):
                tree.pop(without, None)
        return tree

    def value(self, record: type[msgspec.Struct], field: Field, tree: dict[str, Any]) -> Any:
        """Generate a field value; ``tree`` holds the preceding fields."""
        rng, name = self.rng, field.name
        choices = _CHOICES.get(f"{record.__name__}.{name}") or _CHOICES.get(name)
        if name in self.fixed:
            return self.fixed[name]
        if choices:
            return rng.choice(choices)
        if field.message is not None:
            # Occasionally exceed the operation limit of a transaction.
            count = rng.choices((0, 1, 2, 3, 4, 9), (5, 40, 30, 15, 9, 1))[0]
            messages = [self.message(field.message) for _ in range(count if field.repeated else 1)]
            return messages if field.repeated else messages[0]
        if field.enum_type is not None:
            member = rng.choice(list(field.enum_type))
            return rng.choice((member.name, member.name, int(member)))
        if field.kind is FieldKind.BOOL:
            return True
        if name == "key":
            return rng.choice(self.keys)
        if name == "range_end":
            return self.range_end(tree.get("key", b""))
        if name == "value":
            # The order of the "request too large" and "no user" errors is unspecified.
            if not self.auth and self.chance(0.01):
                return rng.randbytes(1) * rng.choice((3_000, 20_000))
            return rng.choice((b"", b"1", b"2", b"10", b"\xff"))
        if name in ("lease", "ID"):
            return rng.choice((*self.leases, *self.leases, UNKNOWN_LEASE, 0))
        return self.revision()

    def range_end(self, key: bytes) -> bytes:
        """Choose the end of a range starting at ``key``: a prefix, all keys or an empty range."""
        other = self.rng.choice(self.keys)
        end = self.rng.choice(
            (b"\0", b"\0", prefix_end(key), prefix_end(key), other, other + b"\0")
        )
        if end == b"\0":
            return key + b"\0" if _OPEN_END in self.hidden else end
        # In etcd, permission for an empty range depends on the shape of an internal tree.
        return key + b"\0" if self.auth and end <= key else end

    def revision(self) -> Any:
        """Choose a revision: usually a recent one, sometimes at or beyond the limits of history."""
        near, far = -self.rng.randint(0, 4), -self.rng.randint(0, 12)
        early = Revision(self.rng.randint(0, 2), from_start=True)
        return self.rng.choice(
            (Revision(near), Revision(near), Revision(far), early, Revision(1), 0)
        )


def sequence(seed: int) -> list[Call]:
    """Generate the calls for a seed."""
    return Draw(seed).sequence()[:LENGTH]
