"""The handlers of the Rollouts service, which is an extension to etcd's API."""

from collections.abc import Callable

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.node.sliced_task import DeliveryQueue
from kvstore.member.rpc.context import CallContext, Reply, nothing
from kvstore.member.rpc.kv import KvHandlers
from kvstore.member.rpc.policy.handlers import PolicyHandlers
from kvstore.member.rpc.records.rollouts import StoredRollout
from kvstore.member.rpc.rollouts.access import SystemAccess
from kvstore.member.rpc.rollouts.control import RolloutControl
from kvstore.member.rpc.rollouts.poll import ViewPoll
from kvstore.member.rpc.rollouts.report_index import ReportIndex
from kvstore.member.rpc.rollouts.reports import Reports
from kvstore.member.rpc.rollouts.services import RolloutServices
from kvstore.member.rpc.rollouts.status import States
from kvstore.member.rpc.rollouts.views import ConfigViews
from kvstore.member.rpc.waiter import Tasks
from kvstore.member.rpc.watch import WatchHandlers
from kvstore.store.watch.hub import WatchHub


class RolloutHandlers:
    """Handlers for views, reports and rollouts. Until they are called, they cost nothing."""

    def __init__(
        self,
        access: SystemAccess,
        hub: WatchHub,
        index: ReportIndex,
        watch: WatchHandlers,
        kv: KvHandlers,
        policies: PolicyHandlers,
        states: States,
        deliveries: DeliveryQueue,
    ) -> None:
        self.access = access
        self._tasks = Tasks(deliveries)
        self._views = ConfigViews(
            access, hub, watch, self._tasks, policies.view_violations, self._on_conflict
        )
        self.local_view = self._views.local_view
        self.is_delivering = self._views.is_delivering
        self._reports = Reports(access, self._views)
        self._index = index
        self._services = RolloutServices(access)
        self.control = RolloutControl(access, kv, policies, self._index, states)

    def config_view(
        self, request: t.ConfigViewRequest, caller: CallContext, reply: Reply[t.ConfigViewResponse]
    ) -> Callable[[], None]:
        """Read an instance's values, or wait for newer ones.

        Returns:
            A callback to call if the client disconnects first, which cancels the wait.
        """
        try:
            poll = ViewPoll(self._views, request, caller, reply)
        except KvError as error:
            reply(error)
            return nothing
        poll.start()
        return poll.cancel

    def config_report(
        self,
        request: t.ConfigReportRequest,
        caller: CallContext,
        reply: Reply[t.ConfigReportResponse],
    ) -> Callable[[], None] | None:
        """Write, renew or remove an instance's report. See ``Reports.start`` for the result."""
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
        """End all calls and watches at shutdown."""
        self._views.close()
        self._index.close()
        await self._tasks.stop()

    def _on_conflict(self, stored: StoredRollout) -> None:
        # If this fails, views still omit the candidates, and the next call tries again.
        self._tasks.start(self.control.end_conflicted(stored), lambda _: None)
