"""The handler of the ConfigView call, through which instances and REST read a configuration."""

from collections.abc import Callable, Coroutine
from typing import Any

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.context import CallContext, Reply, nothing
from kvstore.member.rpc.document_reads.poll import ViewPoll
from kvstore.member.rpc.document_reads.snapshot import FindViolations
from kvstore.member.rpc.document_reads.views import ConfigViews
from kvstore.member.rpc.records.rollouts import StoredRollout
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.member.rpc.watch import WatchHandlers
from kvstore.store.watch.hub import WatchHub


class DocumentReadHandlers:
    """The handler for views, and the snapshots that it serves them from.

    Args:
        find_violations: Checks the rules that span keys.
        end_conflicted: Aborts a rollout whose keys another write has changed.
    """

    def __init__(
        self,
        access: SystemAccess,
        hub: WatchHub,
        watch: WatchHandlers,
        tasks: Tasks,
        find_violations: FindViolations,
        end_conflicted: Callable[[StoredRollout], Coroutine[Any, Any, None]],
    ) -> None:
        self._tasks = tasks
        self._end_conflicted = end_conflicted
        self.views = ConfigViews(access, hub, watch, tasks, find_violations, self._on_conflict)

    def config_view(
        self, request: t.ConfigViewRequest, caller: CallContext, reply: Reply[t.ConfigViewResponse]
    ) -> Callable[[], None]:
        """Read an instance's values, or wait for newer ones.

        Returns:
            A callback to call if the client disconnects first, which cancels the wait.
        """
        try:
            poll = ViewPoll(self.views, request, caller, reply)
        except KvError as error:
            reply(error)
            return nothing
        poll.start()
        return poll.cancel

    async def stop(self) -> None:
        """End all polls and watches at shutdown."""
        self.views.close()

    def _on_conflict(self, stored: StoredRollout) -> None:
        # If this fails, views still omit the candidates, and the next call tries again.
        self._tasks.start(self._end_conflicted(stored), lambda _: None)
