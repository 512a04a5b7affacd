"""The handlers of the Rollouts service, which is an extension to etcd's API."""

from collections.abc import Callable

from kvstore import types as t
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.document_reads.views import ConfigViews
from kvstore.member.rpc.readers.report_index import ReportIndex
from kvstore.member.rpc.rollouts.control import RolloutControl
from kvstore.member.rpc.rollouts.reports import Reports
from kvstore.member.rpc.rollouts.services import RolloutServices
from kvstore.member.rpc.rollouts.waits import Waits
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks


class RolloutHandlers:
    """Handlers for reports and rollouts. Until they are called, they cost nothing."""

    def __init__(
        self,
        access: SystemAccess,
        views: ConfigViews,
        index: ReportIndex,
        control: RolloutControl,
        waits: Waits,
        tasks: Tasks,
    ) -> None:
        self.access = access
        self.control = control
        self._tasks = tasks
        self._reports = Reports(access, views, waits)
        self._index = index
        self._services = RolloutServices(access)

    def config_report(
        self,
        request: t.ConfigReportRequest,
        caller: CallContext,
        reply: Reply[t.ConfigReportResponse],
    ) -> Callable[[], None] | None:
        """Write, renew or remove an instance's report. See ``Reports.start`` for the result."""
        self._index.follow()
        return self._reports.start(request, caller, reply)

    def rollout_status(
        self,
        request: t.RolloutStatusRequest,
        caller: CallContext,
        reply: Reply[t.RolloutStatusResponse],
    ) -> None:
        """List the instances and rollouts under a prefix."""
        self._tasks.start(self.control.status(request, caller), reply)

    def rollout_services(
        self,
        request: t.RolloutServicesRequest,
        caller: CallContext,
        reply: Reply[t.RolloutServicesResponse],
    ) -> None:
        """List the registered services that have canaries."""
        self._tasks.start(self._services.read(request, caller), reply)

    def rollout_start(
        self,
        request: t.RolloutStartRequest,
        caller: CallContext,
        reply: Reply[t.RolloutStartResponse],
    ) -> None:
        """Check a change, and store it as a rollout."""
        self._tasks.start(self.control.start(request, caller), reply)

    def rollout_update(
        self,
        request: t.RolloutUpdateRequest,
        caller: CallContext,
        reply: Reply[t.RolloutUpdateResponse],
    ) -> None:
        """Drive, advance or end a rollout."""
        self._tasks.start(self.control.update(request, caller), reply)

    async def stop(self) -> None:
        """End the watch on reports at shutdown."""
        self._index.stop()
