"""The renewal of a registration, which shares a report's request and quorum round."""

from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.records.health import current_lease
from kvstore.member.rpc.records.rollouts import mod_revision
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.auth.authorize import authorize_get
from kvstore.store.auth.identity import SYSTEM, Identity


class JointRenewal:
    """Renews a registration, whatever becomes of the report, and replies once both have ended.

    It writes nothing. If a part fails, the client repeats it with the separate call, which repairs
    the state or returns the error.
    """

    def __init__(
        self,
        access: SystemAccess,
        renewal: t.Renewal,
        caller: CallContext,
        reply: Reply[t.ConfigReportResponse],
    ) -> None:
        self._access = access
        self._renewal = renewal
        self._caller = caller
        self._reply = reply
        self._result = t.RenewalResult()
        self._is_permitted = True
        self._pending = 2
        """The outcomes to wait for: the report, the lease and perhaps the health result."""

    def start(self) -> None:
        """Renew the leases, if the caller may read and write the key."""
        write = t.HealthReportRequest(self._renewal.key)
        self._access.backend.admit(write, self._caller, self._on_rejection, self._renew)

    def on_report(self, outcome: t.ConfigReportResponse | KvError) -> None:
        """Receive the report's own outcome."""
        self._report = outcome
        self._finish()

    def _renew(self, identity: Identity) -> None:
        access, renewal, seconds = self._access, self._renewal, self._caller.timeout_seconds
        auth = access.backend.machine.auth
        try:
            if auth.enabled:
                authorize_get(auth, identity, renewal.key)
        except KvError as error:
            self._on_rejection(error)
            return
        if renewal.health and (lease := current_lease(access.backend.machine, renewal)):
            self._pending += 1
            access.leases.keep_alive(lease, self._on_health, seconds, SYSTEM)
        # The leader checks the caller's permission for the lease's keys.
        access.leases.keep_alive(renewal.lease, self._on_lease, seconds, identity)

    def _on_rejection(self, _: KvError) -> None:
        self._is_permitted = False
        self._finish()

    def _on_lease(self, ttl: int | KvError) -> None:
        if not isinstance(ttl, KvError):
            self._result.ttl = ttl
            self._result.mod_revision = mod_revision(self._access.store, self._renewal.key)
        self._finish()

    def _on_health(self, ttl: int | KvError) -> None:
        self._result.has_health = not isinstance(ttl, KvError) and ttl > 0
        self._finish()

    def _finish(self) -> None:
        self._pending -= 1
        if self._pending:
            return
        if isinstance(self._report, KvError) or not self._is_permitted:
            self._reply(self._report)
        else:
            self._result.overloaded = self._access.is_overloaded
            self._reply(replace(self._report, renewal=self._result))
