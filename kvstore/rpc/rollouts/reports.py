"""Instance reports, which a member stores under a lease that it keeps for the instance."""

from typing import Final

from kvstore import types as t
from kvstore.commands import Kind
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.mvcc.keyrange import prefix_end
from kvstore.node.formatting import history_advice
from kvstore.rpc.context import CallContext
from kvstore.rpc.rollouts.access import SystemAccess
from kvstore.rpc.rollouts.records import encode, instance_id, report_in, report_key, reports_of
from kvstore.rpc.rollouts.views import ConfigViews, checked

REPORTS_PER_USER_MAX: Final = 20_000
BURST_BYTES: Final = 32 * 1024 * 1024
BYTES_PER_SECOND: Final = 32 * 1024
"""Reports need only read permission, and each version stays until compaction."""
OVERHEAD_BYTES: Final = 128
"""The approximate cost of a version or lease, beyond its key and value."""
QUOTA_FRACTION: Final = 0.9
ROLLOUT_IDS_LENGTH_MAX: Final = 1024

_NO_LEASE: Final = ErrorKind.LEASE_NOT_FOUND.error()


class Reports:
    """Writes, renews and removes reports. The key includes the user, who can reach no other."""

    def __init__(self, access: SystemAccess, views: ConfigViews) -> None:
        self._access = access
        self._views = views
        self._paid_until: dict[str, float] = {}
        """When each user's allowance of bytes is full again."""

    async def report(
        self, request: t.ConfigReportRequest, caller: CallContext
    ) -> t.ConfigReportResponse:
        """Store or remove a report. An unchanged one only renews its lease."""
        access = self._access
        reporter = _checked(request)
        # A stale read of the previous report is corrected by the next renewal.
        admit = access.admit_current if request.remove else access.admit
        user = (await admit(request, caller)).name
        key = report_key(user, reporter)
        report = t.InstanceReport(
            instance_id(key, reporter.session), reporter.name, user, reporter.prefixes
        )
        record = access.store.get(key)
        previous = report_in(record)
        if previous is not None and previous.id != report.id:
            # It belongs to an earlier or later process with this name.
            previous = None
        lease = record.lease if record is not None and previous is not None else 0
        if not request.remove:
            await self._fill(report, request, previous)
            ttl = request.ttl or t.REPORT_TTL_SECONDS
            if record is None:
                await self._check_count(user)
            lease = lease if lease and await access.renew(lease, ttl) else 0
            if not lease or report != previous:
                await self._write(user, t.PutRequest(key, encode(report), lease), ttl)
        elif lease:
            await self._revoke(lease)
        return t.ConfigReportResponse(access.backend.header())

    async def _fill(
        self,
        report: t.InstanceReport,
        request: t.ConfigReportRequest,
        previous: t.InstanceReport | None,
    ) -> None:
        report.revision = report.applied_revision = request.revision
        report.rollout = request.rollout
        if request.error:
            report.applied_revision = 0 if previous is None else previous.applied_revision
            has_secrets = any(policy.secret for policy in self._access.backend.machine.policies)
            secrets = await self._views.secrets(report.prefixes) if has_secrets else []
            report.error = t.redact(request.error, secrets)

    async def _check_count(self, user: str) -> None:
        prefix = reports_of(user)
        request = t.RangeRequest(prefix, prefix_end(prefix), count_only=True)
        if (await self._access.read(request)).count >= REPORTS_PER_USER_MAX:
            raise KvError(
                Code.RESOURCE_EXHAUSTED,
                f"this user already has {REPORTS_PER_USER_MAX} reporting instances; "
                "stop some, or give each service its own user",
            )

    async def _write(self, user: str, put: t.PutRequest, ttl: int) -> None:
        self._charge(user, len(put.key) + len(put.value) + OVERHEAD_BYTES)
        if put.lease:
            try:
                await self._access.propose(Kind.PUT, put)
            except KvError as error:
                if error != _NO_LEASE:
                    raise
            else:
                return
        lease = await self._access.grant(ttl)
        await self._access.propose(Kind.PUT, t.PutRequest(put.key, put.value, lease))

    async def _revoke(self, lease: int) -> None:
        try:
            await self._access.propose(Kind.LEASE_REVOKE, t.LeaseRevokeRequest(lease))
        except KvError as error:
            if error != _NO_LEASE:
                raise

    def _charge(self, user: str, size_bytes: int) -> None:
        """Take a write from the user's allowance, unless it would endanger the quota."""
        backend = self._access.backend
        machine = backend.machine
        reserve = int(machine.size_bytes * (1 / QUOTA_FRACTION - 1))
        if machine.would_exceed(size_bytes + reserve):
            raise KvError(
                Code.RESOURCE_EXHAUSTED,
                f"reports are rejected while the store is over {QUOTA_FRACTION:.0%} of its quota; "
                "delete keys and compact, or raise --quota-backend-bytes"
                f"{history_advice(machine.store)}",
            )
        now = backend.loop.time()
        paid_until = max(self._paid_until.get(user, now), now) + size_bytes / BYTES_PER_SECOND
        if paid_until - now > BURST_BYTES / BYTES_PER_SECOND:
            raise KvError(
                Code.RESOURCE_EXHAUSTED,
                f"this user's reports change by more than {BYTES_PER_SECOND} bytes per second; "
                "report only when the configuration changes, and repeat that report unchanged",
            )
        self._paid_until[user] = paid_until


def _checked(request: t.ConfigReportRequest) -> t.Reporter:
    reporter = checked(request.reporter)
    problem = ""
    if not reporter.name:
        problem = "a report needs an instance name"
    elif not 0 <= request.ttl <= t.REPORT_TTL_SECONDS_MAX:
        problem = f"the TTL of a report must be at most {t.REPORT_TTL_SECONDS_MAX} seconds"
    elif request.revision < 0:
        problem = "revision must be copied from the view"
    elif len(request.rollout) > ROLLOUT_IDS_LENGTH_MAX or request.rollout.strip(
        ",0123456789abcdef"
    ):
        problem = "rollout must be copied from the view"
    if problem:
        raise KvError(Code.INVALID_ARGUMENT, problem)
    return reporter
