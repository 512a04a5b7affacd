"""The complete table of known differences between etcd 3.4 and 3.7.

Each row is a function with a test of the same name; its docstring describes what changed after 3.4.
It rewrites etcd's response to what 3.7 would return, and changes nothing else.

Calls for which the newer behavior stores different data are never generated, because the two stores
would diverge. Separate tests make those calls against kvstore alone.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec

from kvstore.errors import ErrorKind
from tests.conformance.calls import WATCH, Call
from tests.conformance.responses import Response


class Exchange(msgspec.Struct):
    """A call and both normalized responses. Rows rewrite the differences that they explain."""

    call: Call
    etcd: Response
    kvstore: Response
    compacted: int = 0

    def agrees(self) -> bool:
        """Return whether the responses are equal."""
        return self.etcd == self.kvstore

    def both_are(self, status: int, *paths: str) -> bool:
        """Return whether the call has one of these paths and both responses have this status."""
        return self.call.path in paths and self.etcd.status == self.kvstore.status == status


Row = Callable[[Exchange], None]
TABLE: Final[list[Row]] = []
"""All known differences. Any other difference is a failure."""


def _row(row: Row) -> Row:
    TABLE.append(row)
    return row


def explain(exchange: Exchange) -> list[str]:
    """Apply rows until the responses match, and return the names of the rows that had an effect."""
    used = []
    for row in TABLE:
        if exchange.agrees():
            break
        before = msgspec.json.encode((exchange.etcd, exchange.kvstore))
        row(exchange)
        if msgspec.json.encode((exchange.etcd, exchange.kvstore)) != before:
            used.append(row.__name__)
    return used


# --- Messages, codes and fields ---------------------------------------------------------------


@_row
def failed_precondition_is_400(exchange: Exchange) -> None:
    """Accept 400 where the 3.4 gateway returns 412."""
    if exchange.etcd.status == 412 and exchange.etcd.body["code"] == 9:
        exchange.etcd.status = 400


@_row
def alarm_has_a_header(exchange: Exchange) -> None:
    """Add the header that 3.4 omits."""
    if exchange.both_are(200, "/maintenance/alarm"):
        exchange.etcd.body.setdefault("header", exchange.kvstore.body.get("header"))


@_row
def status_has_newer_fields(exchange: Exchange) -> None:
    """Add the fields introduced in 3.6."""
    if exchange.both_are(200, "/maintenance/status"):
        for field in ("storageVersion", "dbSizeQuota", "downgradeInfo"):
            if field in exchange.kvstore.body:
                exchange.etcd.body.setdefault(field, exchange.kvstore.body[field])


@_row
def syntax_error_messages_differ(exchange: Exchange) -> None:
    """Ignore the message for malformed JSON, which changed with the parser in 3.6."""
    if (
        exchange.both_are(400, exchange.call.path)
        and exchange.etcd.body["code"] == exchange.kvstore.body["code"] == 3
        and not exchange.etcd.message.startswith("etcdserver:")
        and not exchange.kvstore.message.startswith("etcdserver:")
    ):
        exchange.etcd = exchange.kvstore


@_row
def errors_may_include_details(exchange: Exchange) -> None:
    """Ignore the ``details`` field that kvstore adds to errors."""
    if isinstance(exchange.kvstore.body, dict) and exchange.kvstore.status != 200:
        exchange.kvstore.body.pop("details", None)


@_row
def unknown_path_returns_json(exchange: Exchange) -> None:
    """Convert a plain-text 404 to the JSON error returned by the router of 3.6 and later."""
    message = {"error": "Not Found", "message": "Not Found", "code": 5}
    if exchange.etcd == Response(404, "Not Found\n", "text/plain"):
        exchange.etcd = Response(404, message, "application/json")


# --- Keys and transactions --------------------------------------------------------------------


def _ranges(request: Any, response: Any) -> Iterator[tuple[dict[str, Any], dict[str, Any]]]:
    """Yield each executed range request of a transaction, nested ones too, with its response."""
    branch = request.get("success" if response.get("succeeded") else "failure") or []
    for operation, reply in zip(branch, response.get("responses", []), strict=False):
        if "request_range" in operation:
            yield operation["request_range"], reply["response_range"]
        elif "request_txn" in operation:
            yield from _ranges(operation["request_txn"], reply["response_txn"])


@_row
def keys_only_drops_the_lease(exchange: Exchange) -> None:
    """Remove the lease from keys-only results, because 3.7 no longer reads it."""
    body = exchange.call.body
    if exchange.both_are(200, "/kv/range", "/kv/txn") and body:
        is_txn = exchange.call.path == "/kv/txn"
        ranges = _ranges(body, exchange.etcd.body) if is_txn else [(body, exchange.etcd.body)]
        for request, response in ranges:
            if request.get("keys_only") and request.get("sort_target") not in ("VALUE", 4):
                for item in response.get("kvs", []):
                    item.pop("lease", None)


_NO_KEY: Final = "etcdserver: key not found"
_NO_LEASE: Final = "etcdserver: requested lease not found"
_RANGE_ERRORS: Final = (
    "etcdserver: mvcc: required revision is a future revision",
    "etcdserver: mvcc: required revision has been compacted",
)


@_row
def transaction_reports_its_first_error(exchange: Exchange) -> None:
    """Accept the error order of 3.7, which validates operations in sequence. 3.4 checks all puts
    before all ranges, and a put's key before its lease.
    """
    old, new = exchange.etcd.message, exchange.kvstore.message
    if exchange.call.path == "/kv/txn" and (
        (old in (_NO_KEY, _NO_LEASE) and new in _RANGE_ERRORS) or (old, new) == (_NO_KEY, _NO_LEASE)
    ):
        exchange.etcd = exchange.kvstore


@_row
def delete_at_compacted_revision_is_kept(exchange: Exchange) -> None:
    """Ignore deletes at the compacted revision, which watches receive only since 3.4.34."""
    if exchange.call.path == WATCH:
        for events in (exchange.etcd.body, exchange.kvstore.body):
            for watcher, entries in events.items():
                events[watcher] = [
                    entry
                    for entry in entries
                    if not (
                        isinstance(entry, dict)
                        and entry.get("type") == "DELETE"
                        and entry["kv"]["mod_revision"] <= exchange.compacted
                    )
                ]


# --- Users and permissions --------------------------------------------------------------------

_LEASE_PATHS: Final = (
    "/lease/timetolive", "/kv/lease/timetolive", "/lease/leases", "/kv/lease/leases",
    "/lease/keepalive",
)  # fmt: skip
_CLUSTER_PATHS: Final = ("/maintenance/status", "/maintenance/alarm", "/cluster/member/list")
_DENIED: Final = "permission denied"
_NO_USER: Final = ("user name is empty", "invalid auth token")


@_row
def anonymous_calls_are_rejected(exchange: Exchange) -> None:
    """Accept rejection of anonymous calls, which 3.4 allows and 3.5 or 3.7 no longer do."""
    rejected = exchange.kvstore.message.removeprefix("etcdserver: ") in _NO_USER
    if (
        rejected
        and exchange.etcd.status == 200
        and exchange.call.path in (*_CLUSTER_PATHS, *_LEASE_PATHS)
    ):
        exchange.etcd = exchange.kvstore


@_row
def lease_access_requires_key_permissions(exchange: Exchange) -> None:
    """Accept permission checks on leases; 3.4 lets any user inspect or renew any lease."""
    rejected = exchange.kvstore.message == f"etcdserver: {_DENIED}" and exchange.call.user != "root"
    if rejected and exchange.etcd.status == 200 and exchange.call.path in _LEASE_PATHS:
        exchange.etcd = exchange.kvstore


@_row
def admin_calls_return_specific_codes(exchange: Exchange) -> None:
    """Accept translated errors where 3.4 returns code 2 with a different message."""
    message = exchange.etcd.message.removeprefix("auth: ")
    if (
        exchange.call.path in ("/maintenance/defragment", "/maintenance/hash", "/maintenance/alarm")
        and exchange.etcd.status == 500
        and message in (_DENIED, *_NO_USER)
        and exchange.kvstore.message == f"etcdserver: {message}"
    ):
        exchange.etcd = exchange.kvstore


@_row
def user_without_a_password_looks_unknown(exchange: Exchange) -> None:
    """Accept the error for a wrong password where every version of etcd reveals the user."""
    if exchange.etcd.message.endswith("password was given for no password user") and (
        exchange.kvstore.message == ErrorKind.AUTH_FAILED.message
    ):
        exchange.etcd = exchange.kvstore
