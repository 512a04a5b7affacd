"""A fake client for membership changes."""

from types import SimpleNamespace

from kvstore.errors import ErrorKind
from kvstore.health.models import ClusterHealth, MemberHealth
from kvstore.tools.doctor.diagnose import Survey
from kvstore.types import Member, ResponseHeader, StatusResponse


class FakeCluster:
    """A fake client. ``running`` holds the IDs of the members that respond."""

    def __init__(self, members: list[Member], running: set[int]) -> None:
        self.members = {member.ID: member for member in members}
        self.running = running
        self.calls: list[str] = []

    def member_list(self, *, linearizable: bool) -> SimpleNamespace:
        assert linearizable
        return SimpleNamespace(members=[self.members[key] for key in sorted(self.members)])

    def member_remove(self, member: int) -> None:
        self.calls.append(f"remove {member:x}")
        del self.members[member]

    def member_add(self, urls: tuple[str, ...], *, learner: bool, replica: bool) -> SimpleNamespace:
        assert learner
        self.calls.append(f"add {','.join(urls)}")
        # The new member starts immediately.
        added = Member(32, "m3", urls, ("http://new:2379",), isLearner=True, isReplica=replica)
        self.members[32] = added
        self.running.add(32)
        return SimpleNamespace(member=added)

    def member_promote(self, member: int) -> None:
        self.calls.append(f"promote {member:x}")

    def survey(self) -> Survey:
        """Return the health that the running members report."""
        down = tuple(f"{it:x}" for it in self.members if it not in self.running)
        rows = [
            MemberHealth(id=f"{it:x}", reachable=True, leader="1", not_linked=down)
            if it in self.running
            else MemberHealth(id=f"{it:x}")
            for it in self.members
        ]
        return Survey((), (("http://m1:2379",),), ClusterHealth(members=tuple(rows)))

    def clone(self, urls: list[str]) -> FakeMember:
        (member,) = [row.ID for row in self.members.values() if list(row.clientURLs) == urls]
        return FakeMember(member, is_running=member in self.running)


class FakeMember:
    """A fake client for one member."""

    def __init__(self, member: int, *, is_running: bool) -> None:
        self.member = member
        self.is_running = is_running
        self.transport = SimpleNamespace(login=None)

    def __enter__(self) -> FakeMember:
        return self

    def __exit__(self, *error: object) -> None:
        pass

    def status(self) -> StatusResponse:
        if not self.is_running:
            raise ErrorKind.TIMEOUT.error()
        return StatusResponse(ResponseHeader(1, self.member, 1, 1), leader=1)
