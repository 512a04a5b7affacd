"""The cluster as the checks see it. Whatever several checks need is read only once."""

from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from kvstore import types as t
from kvstore.changes.policies import Policies
from kvstore.client import Client, Store
from kvstore.client.discovery.gateway_status import Gateway, gateways
from kvstore.client.lowlevel import KeyOperations, run
from kvstore.errors import ErrorKind
from kvstore.health.models import MemberHealth
from kvstore.routes.dry_run import apply_fallbacks, build_table, document_errors
from kvstore.routes.table.table import RoutingTable
from kvstore.tools.upgrade.findings import Unchecked, shell_word
from kvstore.types import calls
from kvstore.types.prefixes import ROUTES_TEXT
from kvstore.util.version_order import version_order
from kvstore.version import KVSTORE_VERSION


class BackupKey(NamedTuple):
    """The backup encryption in the command's own configuration.

    Attributes:
        is_chosen: Whether it has a key, or asks for plaintext.
        command: Creates the key that backups use by default; empty without a configuration file.
    """

    is_chosen: bool = False
    command: str = ""


def is_current(version: str) -> bool:
    """Return whether a version is known, and is this release or a later one."""
    return bool(version) and version_order(version) >= version_order(KVSTORE_VERSION)


def skipped_keys(skipped: Sequence[str]) -> Iterator[Unchecked]:
    """Report that a listing omitted what the user may not read."""
    if t.SKIPPED_FORBIDDEN in skipped:
        yield Unchecked("", "this user may not read all keys; run the command as root")


class Cluster:
    """Reads a cluster on demand. Each read raises ``KvError`` if it fails."""

    def __init__(
        self, client: Client, members: Sequence[MemberHealth], backup_key: BackupKey
    ) -> None:
        self._client = client
        self.members = members
        self.backup_key = backup_key
        self._documents: dict[str, dict[bytes, bytes]] = {}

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

    @cached_property
    def readers(self) -> t.ConfigReadersResponse:
        """The clients that have read ``/v1/config``."""
        return self.client.call(calls.CONFIG_READERS, t.ConfigReadersRequest())

    @cached_property
    def reports(self) -> t.RolloutStatusResponse:
        """The reports of the running instances."""
        return self.client.call(calls.ROLLOUT_STATUS, t.RolloutStatusRequest())

    def documents(self, prefix: str) -> dict[bytes, bytes]:
        """Return the gateway's documents under a prefix, by key."""
        if prefix not in self._documents:
            self._documents[prefix] = {it.key_bytes: it.value for it in self.store.items(prefix)}
        return self._documents[prefix]

    @cached_property
    def table(self) -> RoutingTable:
        """The routes as a gateway of this release would have them, without instances."""
        stored = dict(self.documents(ROUTES_TEXT))
        invalid = document_errors(stored)
        run(apply_fallbacks(KeyOperations(self.client.transport), stored, invalid, 0))
        return build_table(stored)

    def write_command(self, verb: str, key: bytes, *arguments: str) -> str:
        """Return a ``put`` or ``edit`` command, with the options that the key's policies need."""
        words = ["kvstore", verb, shell_word(key), *map(shell_word, arguments)]
        needs_rollout = self.policies.rollout_policy(key) is not None
        if needs_rollout:
            words.append("--emergency")
        if needs_rollout or self.policies.match(key).require_message:
            words.append("-m 'Prepare the upgrade'")
        return " ".join(words)
