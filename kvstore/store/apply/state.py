"""The replicated state: everything that commands change and snapshots contain."""

from typing import TYPE_CHECKING

from kvstore.store.apply.dedup import DedupTable
from kvstore.store.apply.members import MemberList
from kvstore.store.apply.snapshot_format import FORMAT_WITHOUT_TIMES
from kvstore.store.auth.store import AuthStore
from kvstore.store.commands import Downgrade
from kvstore.store.mvcc.store import Store
from kvstore.types import AlarmMember, AlarmType, Member

if TYPE_CHECKING:
    from kvstore.store.auth.tokens import TokenSink
    from kvstore.store.lease.lessor import Lessor


class ReplicatedState:
    """The state as of one applied entry. ``StateMachine`` adds the commands.

    Args:
        members: The initial members.
        lessor: An empty lessor.
        tokens: Notified when tokens are issued or revoked. Tokens are not replicated state.

    Attributes:
        store: Keys and their versions.
        policies: The store's prefix policies.
        lessor: The leases.
        roster: The member list.
        auth: Users, roles, permissions, and whether authentication is enabled.
        alarms: Active alarms, sorted by member and type.
        cluster_version: The lowest version among the members; empty until decided.
        state_format: A format that all members can read. Determines which features are available,
            and which rules commands follow.
        downgrade: Whether a downgrade is enabled, and its target version.
        applied_index: The index of the last applied entry.
        applied_term: The term of that entry.
        effects_hash: A rolling hash of all effects, equal across members at the same index.
        origins: The deduplication table.
    """

    __slots__ = (
        "_corrupt",
        "_puts_blocked",
        "alarms",
        "applied_index",
        "applied_term",
        "auth",
        "cluster_version",
        "downgrade",
        "effects_hash",
        "lessor",
        "origins",
        "policies",
        "roster",
        "state_format",
        "store",
        "tokens",
    )

    def __init__(self, members: list[Member], lessor: Lessor, tokens: TokenSink) -> None:
        self.store = Store()
        self.policies = self.store.policies
        self.lessor = lessor
        self.roster = MemberList(members)
        self.auth = AuthStore()
        self.tokens = tokens
        self.alarms: tuple[AlarmMember, ...] = ()
        self.cluster_version = ""
        self.state_format = FORMAT_WITHOUT_TIMES
        self.downgrade = Downgrade(enabled=False)
        self.applied_index = 0
        self.applied_term = 0
        self.effects_hash = 0
        self.origins = DedupTable()
        self._corrupt = False
        self._puts_blocked = False

    @property
    def agreed_format(self) -> int:
        """The state format, or 0 until a new cluster has chosen one."""
        return self.state_format if self.cluster_version else 0

    def set_alarms(self, alarms: tuple[AlarmMember, ...]) -> None:
        """Replace the active alarms and update the write restrictions that they imply."""
        self.alarms = tuple(sorted(alarms, key=lambda alarm: (alarm.memberID, alarm.alarm)))
        types = {alarm.alarm for alarm in self.alarms}
        self._corrupt = AlarmType.CORRUPT in types
        self._puts_blocked = self._corrupt or AlarmType.NOSPACE in types
