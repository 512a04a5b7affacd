"""The results of the checks that instances run themselves.

::

    __kvstore/health/<instance key> NUL <its lease>   "passing" or "failing", under its own lease
    __kvstore/health/                                 empty, written with each result

A result applies only while the registration has that lease, so a successor does not inherit it.
"""

from collections.abc import Iterable
from typing import Final

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.gateway_reports import SERVICES
from kvstore.member.rpc.rollout_records import mod_revision
from kvstore.member.rpc.rollouts.access import SystemAccess
from kvstore.member.rpc.rollouts.transactions import put
from kvstore.store.commands import Kind
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
from kvstore.types.service_health import FAILING, PASSING

REPORTS_MAX: Final = 100_000
MARGIN_SECONDS: Final = 30
"""How much longer than its registration a result lasts without a renewal."""
TTL_SECONDS_MAX: Final = 3600

_END: Final = prefix_end(t.HEALTH_PREFIX)


async def store_report(
    access: SystemAccess, request: t.HealthReportRequest, caller: CallContext
) -> t.HealthReportResponse:
    """Store a result, or renew it if it is unchanged."""
    await access.admit_current(request, caller)
    if not request.key.startswith(SERVICES.encode()) or len(request.key) > t.INSTANCE_KEY_BYTES_MAX:
        message = f"the key must start with {SERVICES} and have at most"
        raise KvError(Code.INVALID_ARGUMENT, f"{message} {t.INSTANCE_KEY_BYTES_MAX} bytes")
    registered = access.backend.machine.lessor.get(t.LeaseId(request.lease))
    if registered is None:
        raise ErrorKind.LEASE_NOT_FOUND.error()
    key = b"%b%b\0%d" % (t.HEALTH_PREFIX, request.key, request.lease)
    value = (FAILING if request.failing else PASSING).encode()
    ttl = min(registered.ttl_seconds + MARGIN_SECONDS, TTL_SECONDS_MAX)
    record, lease = access.store.get(key), 0
    if record is not None and await access.renew(record.lease, ttl):
        lease = record.lease
        is_current = record.mod_revision > mod_revision(access.store, t.RESTORED_KEY)
        if is_current and record.value == value:
            return t.HealthReportResponse(access.backend.header())
    if record is None and access.store.count_keys(t.HEALTH_PREFIX, _END) > REPORTS_MAX:
        message = (
            f"{REPORTS_MAX} instances already report their health; let gateways check the rest"
        )
        raise KvError(Code.RESOURCE_EXHAUSTED, message)
    if access.backend.machine.would_exceed(len(key) + len(value)):
        raise ErrorKind.NO_SPACE.error()
    writes = [put(key, value, lease or await access.grant(ttl)), put(t.HEALTH_PREFIX, b"", 0)]
    await access.propose(Kind.TXN, t.TxnRequest([], writes))
    return t.HealthReportResponse(access.backend.header())


def change_stamp(store: Store) -> tuple[int, int]:
    """Return a value that changes whenever a result is written or expires."""
    written = mod_revision(store, t.HEALTH_PREFIX)
    return written, written and store.count_keys(t.HEALTH_PREFIX, _END)


def reported(records: Iterable[t.KeyValue], status: str) -> frozenset[tuple[bytes, int]]:
    """Return the key and lease of each registration that reports a status."""
    value, start = status.encode(), len(t.HEALTH_PREFIX)
    names = (each.key[start:].rpartition(b"\0") for each in records if each.value == value)
    return frozenset(
        (key, int(lease[:20])) for key, _, lease in names if lease.removeprefix(b"-").isdigit()
    )
