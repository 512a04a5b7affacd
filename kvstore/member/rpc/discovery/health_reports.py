"""The results of the checks that instances run themselves.

::

    __kvstore/health/<instance key> NUL <its lease>   "passing" or "failing", under its own lease
    __kvstore/health/                                 empty, written with each result
    __kvstore/failure                                 the latest report that a program has failed

A result applies only while the registration has that lease, so a successor does not inherit it.

A result may precede its registration, or else a failing instance would pass for a moment when it
registers again. A member cannot verify such a key, because a restore erases its history. Those
results therefore expire quickly, and cannot displace the results of other services' instances.
"""

from collections.abc import Iterable
from typing import Final

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.records.health import MARGIN_SECONDS, is_current, result_key, result_ttl
from kvstore.member.rpc.records.rollouts import mod_revision
from kvstore.member.rpc.rollouts.transactions import put
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.apply.failures import encode_failure
from kvstore.store.commands import Kind
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
from kvstore.types.prefixes import SERVICES, SERVICES_TEXT
from kvstore.types.service_health import (
    DRAINING,
    FAILING,
    PASSING,
    registered_status,
    service_prefix,
)

SERVICE_SURPLUS_MAX: Final = 10_000
"""How many more results than instances a service may have."""
CLUSTER_SURPLUS_MAX: Final = 100_000
"""The same for all services together. It rejects only the results for unregistered keys."""

_END: Final = prefix_end(t.HEALTH_PREFIX)


async def store_report(
    access: SystemAccess, request: t.HealthReportRequest, caller: CallContext
) -> t.HealthReportResponse:
    """Store a result, or renew it if it is unchanged."""
    await access.admit_current(request, caller)
    service = service_prefix(request.key)
    if not (service.startswith(SERVICES) and request.key.startswith(service)):
        raise KvError(Code.INVALID_ARGUMENT, f"the key must start with {SERVICES_TEXT}SERVICE/")
    if len(request.key) > t.INSTANCE_KEY_BYTES_MAX:
        message = f"the key must have at most {t.INSTANCE_KEY_BYTES_MAX} bytes"
        raise KvError(Code.INVALID_ARGUMENT, message)
    if request.failure:
        await _store_failure(access, request)
        return t.HealthReportResponse(access.backend.header())
    granted = access.backend.machine.lessor.get(t.LeaseId(request.lease))
    if granted is None:
        raise ErrorKind.LEASE_NOT_FOUND.error()
    key = result_key(request.key, request.lease)
    value = (FAILING if request.failing else PASSING).encode()
    is_registered = access.store.get(request.key) is not None
    ttl = result_ttl(granted.ttl_seconds) if is_registered else MARGIN_SECONDS
    record, lease = access.store.get(key), 0
    if record is not None and await access.renew(record.lease, ttl):
        lease = record.lease
        if is_current(access.store, record, value):
            return t.HealthReportResponse(access.backend.header())
    if record is None:
        _check_surplus(access.store, service, SERVICE_SURPLUS_MAX)
        if not is_registered:
            _check_surplus(access.store, SERVICES, CLUSTER_SURPLUS_MAX)
    if access.backend.machine.would_exceed(len(key) + len(value)):
        raise ErrorKind.NO_SPACE.error()
    writes = [put(key, value, lease or await access.grant(ttl)), put(t.HEALTH_PREFIX, b"", 0)]
    await access.propose(Kind.TXN, t.TxnRequest([], writes))
    return t.HealthReportResponse(access.backend.header())


async def _store_failure(access: SystemAccess, request: t.HealthReportRequest) -> None:
    """Tell all members that a program has failed, unless it was drained in order to be stopped."""
    store, key = access.store, request.key
    last = store.get(key) or store.get_deleted(key, store.revision, -1)
    if last and last.lease == request.lease and registered_status(key, last.value) == DRAINING:
        return
    value = encode_failure(request)
    if access.backend.machine.would_exceed(len(t.FAILURE_KEY) + len(value)):
        raise ErrorKind.NO_SPACE.error()
    await access.propose(Kind.TXN, t.TxnRequest([], [put(t.FAILURE_KEY, value, 0)]))


def _check_surplus(store: Store, prefix: bytes, surplus_max: int) -> None:
    """Reject a new result if those under a prefix already outnumber its instances by the limit."""
    end = prefix_end(prefix)
    results = store.count_keys(t.HEALTH_PREFIX + prefix, t.HEALTH_PREFIX + end)
    if results >= store.count_keys(prefix, end) + surplus_max:
        raise KvError(
            Code.RESOURCE_EXHAUSTED,
            f"too many health results without a registration under "
            f"{prefix.decode(errors='replace')!r} (limit {surplus_max}); retry once they expire",
        )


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
