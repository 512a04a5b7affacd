"""Checks each policy and token change by an admin against the state in which it is applied."""

from typing import TYPE_CHECKING

import kvstore.types as t
from kvstore.errors import KvError
from kvstore.store import commands
from kvstore.store.apply import CommandOutcome
from tests.sim.observer import NodeChecker, violation_by
from tests.sim.workloads.teams import CONFIG, LEAD, POLICY, ROLE, SERVICES

if TYPE_CHECKING:
    from kvstore.store.apply import Applied
    from raft.types import Entry
    from tests.sim.world import World
    from tests.support.host import Host

FORMAT_WITH_ADMINS = 9


class Teams(NodeChecker):
    """Follows the log as it is first applied, with its own model of the workload ``teams``."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._entries: dict[int, Entry] = {}
        self._index = 0
        self._has_role = False
        self._administered: set[bytes] = set()
        self._of_root: set[bytes | str] = set()
        """The prefixes of root's policies, and the names of its tokens."""

    def on_committed(self, _: Host, entries: list[Entry]) -> None:
        """Remember the entries until they are applied."""
        self._entries.update({entry.index: entry for entry in entries if entry.index > self._index})

    def on_outcome(self, host: Host, outcome: Applied) -> None:
        """Check and record a successful command that is applied for the first time."""
        entry = self._entries.pop(outcome.index, None)
        self._index = max(self._index, outcome.index)
        if entry is None or not isinstance(outcome, CommandOutcome):
            return
        if outcome.response is None or isinstance(outcome.response, KvError):
            return
        command = commands.decode(entry.data)
        body = commands.decode_body(command)
        if command.user != LEAD[0]:
            self._record(host, body)
        elif problem := self._problem(body):
            raise violation_by(host, "delegation", f"applied {body}, although {problem}")

    def _record(self, host: Host, body: commands.Body) -> None:
        match body:
            case t.AuthUserGrantRoleRequest(_, role) if role == ROLE:
                self._has_role = True
            case t.AuthUserRevokeRoleRequest(_, role) if role == ROLE:
                self._has_role = False
            case t.AuthRoleGrantPermissionRequest(_, t.Permission(key=key, admin=True)):
                self._administered.add(key)
                if host.machine.state_format < FORMAT_WITH_ADMINS:
                    raise violation_by(host, "delegation", "granted admin before its format")
            case t.AuthRoleGrantPermissionRequest(_, t.Permission(key=key)):
                self._administered.discard(key)
            case t.PolicySetRequest(t.Policy(prefix=subject)) | commands.ServiceToken(subject):
                self._of_root.add(subject)
            case t.PolicyDeleteRequest(subject) | t.TokenRevokeRequest(subject):
                self._of_root.discard(subject)

    def _problem(self, body: commands.Body) -> str:
        subject: bytes | str
        match body:
            case t.PolicySetRequest() | t.PolicyDeleteRequest():
                subject, needed = POLICY, {CONFIG}
            case commands.ServiceToken(subject):
                needed = {CONFIG, SERVICES}
            case commands.TokenRotation(subject) | t.TokenRevokeRequest(subject):
                needed = {SERVICES}
            case _:
                return ""
        if not (self._has_role and needed <= self._administered):
            return "its author was no longer an admin"
        return f"{subject!r} is root's" if subject in self._of_root else ""
