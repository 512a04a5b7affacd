"""Member health checks, with the same names and failure messages as etcd's."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.formatting import alarm_name
from kvstore.member.node.membership.peer_links import PeerLinks
from kvstore.member.node.membership.reachability import Reachability
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.types import AlarmType, RangeRequest
from raft.types import NodeId

OWN_CHECKS: Final = ("disk_space", "memory", "commits", "peer_url", "peer_links", "shutdown")
"""Checks that etcd lacks."""
READINESS_CHECKS: Final = (
    "data_corruption",
    "serializable_read",
    "linearizable_read",
    "non_learner",
    *OWN_CHECKS,
)
"""The checks of ``/readyz``, in display order."""

_PROBE: Final = RangeRequest(b"health", limit=1, serializable=True)


class HealthHandlers:
    """Health checks for load balancers and supervisors. They need no authentication and reveal no
    stored data.
    """

    def __init__(self, backend: Backend, reachability: Reachability, links: PeerLinks) -> None:
        self._backend = backend
        self._reachability = reachability
        self._links = links

    def health(
        self, serializable: bool, exclude: frozenset[AlarmType], reply: Callable[[str], None]
    ) -> None:
        """Check alarms, the leader and a read, as etcd's ``/health`` does.

        Args:
            serializable: Skip the leader check and read locally.
            exclude: Alarms to ignore.
            reply: Receives the reason for failure, or "" if healthy.
        """
        if not serializable and self._backend.view.is_stopping:
            reply("STOPPING")
            return
        if not serializable and self._backend.driver.is_out_of_space:
            reply("DISK FULL")
            return
        for raised in self._backend.machine.alarms:
            if raised.alarm not in exclude:
                reply(f"ALARM {alarm_name(raised.alarm)}")
                return
        if not serializable and self._backend.driver.is_leaderless:
            reply("RAFT NO LEADER")
            return
        if not serializable and self._backend.view.commit_error:
            reply("RAFT COMMITS STALLED")
            return

        def done(reason: str) -> None:
            reply(reason and f"RANGE ERROR:{reason}")

        if serializable:
            done(self._local_read())
        else:
            self._linearizable_read(done)

    def checks(self, names: Iterable[str], reply: Callable[[dict[str, str]], None]) -> None:
        """Run the given ``/livez`` and ``/readyz`` checks.

        Args:
            names: Any of ``READINESS_CHECKS``.
            reply: Receives each check's reason for failure ("" if it passed), in the given order.
        """
        results = dict.fromkeys(names, "")
        immediate: dict[str, Callable[[], str]] = {
            "data_corruption": self._corruption,
            "serializable_read": self._local_read,
            "non_learner": self._learner,
            "disk_space": self._disk_space,
            "memory": lambda: self._backend.view.memory_error,
            "commits": lambda: self._backend.view.commit_error,
            "shutdown": self._shutdown,
        }
        if "shutdown" in results and self._backend.view.is_stopping:
            # The result is certain. If the whole cluster is stopping, a read would wait for a
            # leader, and delay both the response and the exit.
            results = {name: "" for name in results if name in immediate}
        # The read goes first: a member that just started learns its role only by catching up.
        waiting = [
            (name, check)
            for name, check in (
                ("linearizable_read", self._linearizable_read),
                ("peer_url", self._reachability.when_known),
                ("peer_links", self._links.check),
            )
            if name in results
        ]

        def finish() -> None:
            reply(results | {name: immediate[name]() for name in results if name in immediate})

        _run_in_order(waiting, results, finish)

    def failed_checks(self, reply: Callable[[tuple[str, ...]], None]) -> None:
        """Run the checks of ``/readyz`` for a health report, and reply with those that fail."""
        if self._backend.driver.is_leaderless:
            # The read would wait in vain, and delay the diagnosis of a lost quorum.
            reply(("linearizable_read failed: no leader",))
            return

        def done(reasons: dict[str, str]) -> None:
            reply(tuple([f"{name} failed: {why}" for name, why in reasons.items() if why]))

        self.checks(READINESS_CHECKS, done)

    def _corruption(self) -> str:
        alarms = {raised.alarm for raised in self._backend.machine.alarms}
        return "alarm activated: CORRUPT" if AlarmType.CORRUPT in alarms else ""

    def _learner(self) -> str:
        configuration = self._backend.raft.configuration
        if self._backend.view.is_replica:
            return ""
        if self._backend.view.is_learner or self._backend.member_id in configuration.learners:
            return "not supported for learner"
        is_voter = configuration.is_voter(NodeId(self._backend.member_id))
        return "" if is_voter else "this member has not joined the cluster yet"

    def _disk_space(self) -> str:
        if not self._backend.driver.is_out_of_space:
            return ""
        return "the disk is full; this member resumes replication when there is space"

    def _shutdown(self) -> str:
        return "this member is stopping" if self._backend.view.is_stopping else ""

    def _local_read(self) -> str:
        try:
            self._backend.machine.store.range_now(_PROBE)
        except KvError as error:
            return error.message
        return ""

    def _linearizable_read(self, reply: Callable[[str], None]) -> None:
        if self._backend.rebuild.active:
            reply(ErrorKind.REBUILDING.error().message)
            return

        def current() -> None:
            # The entries that the read waited for may have shown that this member is a learner.
            if self._backend.view.is_stale:
                reply(ErrorKind.NOT_CAUGHT_UP.error().message)
            elif not self._backend.reject_if_unavailable(
                ANONYMOUS_CALLER, lambda error: reply(error.message)
            ):
                reply(self._local_read())

        self._backend.read(ANONYMOUS_CALLER, lambda error: reply(error.message), current)


def _run_in_order(
    checks: Sequence[tuple[str, Callable[[Callable[[str], None]], object]]],
    results: dict[str, str],
    finish: Callable[[], None],
) -> None:
    """Run named checks one after another, record their results, and then call ``finish``."""
    if not checks:
        finish()
        return
    name, check = checks[0]

    def record(reason: str) -> None:
        results[name] = reason
        _run_in_order(checks[1:], results, finish)

    check(record)
