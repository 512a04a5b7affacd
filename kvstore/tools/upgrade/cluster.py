"""The cluster as the checks see it. Whatever several checks need is read only once."""

from collections.abc import Iterator, Sequence
from functools import cached_property

from kvstore import types as t
from kvstore.changes.policies import Policies
from kvstore.client import Client, Store
from kvstore.client.discovery.gateway_status import Gateway, gateways
from kvstore.client.lowlevel import run
from kvstore.errors import ErrorKind
from kvstore.health.models import MemberHealth
from kvstore.tools.upgrade.findings import Unchecked
from kvstore.util.quoting import command
from kvstore.util.version_order import version_order
from kvstore.version import KVSTORE_VERSION


def is_current(version: str) -> bool:
    """Return whether a version is known, and is this release or a later one."""
    return bool(version) and version_order(version) >= version_order(KVSTORE_VERSION)


def skipped_keys(skipped: Sequence[str]) -> Iterator[Unchecked]:
    """Report that a listing omitted what the user may not read."""
    if t.SKIPPED_FORBIDDEN in skipped:
        yield Unchecked("", "this user may not read all keys; run the command as root")


class Cluster:
    """Reads a cluster on demand. Each read raises ``KvError`` if it fails."""

    def __init__(self, client: Client, members: Sequence[MemberHealth]) -> None:
        self._client = client
        self.members = members

    @property
    def client(self) -> Client:
        """The client. Without a leader, this fails immediately, so that no read times out."""
        if not any(member.reachable and member.leader for member in self.members):
            raise ErrorKind.NO_LEADER.error()
        return self._client

    @property
    def store(self) -> Store:
        """The keys."""
        return Store(self.client.transport)

    @property
    def has_current_member(self) -> bool:
        """Whether any member runs this release."""
        return any(is_current(member.version) for member in self.members)

    @cached_property
    def gateways(self) -> list[Gateway]:
        """The running gateway processes."""
        return run(gateways(self.client.transport))[0]

    @cached_property
    def policy_list(self) -> t.PolicyListResponse:
        """The policies that the user may read."""
        return self.client.policy_list()

    @cached_property
    def policies(self) -> Policies:
        """The same policies, by key."""
        return Policies(self.policy_list.policies)

    def write_command(self, verb: str, key: bytes, *arguments: str) -> str:
        """Return a ``put`` or ``edit`` command, with the options that the key's policies need."""
        words = ["kvstore", verb, command(key, *arguments)]
        needs_rollout = self.policies.rollout_policy(key) is not None
        if needs_rollout:
            words.append("--emergency")
        if needs_rollout or self.policies.match(key).require_message:
            words.append("-m 'Prepare the upgrade'")
        return " ".join(words)
