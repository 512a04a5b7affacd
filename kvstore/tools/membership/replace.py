"""``kvstore member replace``: remove a member, add a learner, and promote it.

Each step is derived from the current member list. The command can therefore be interrupted at any
point and run again, and a step with an unknown outcome is not repeated. Between the removal and the
new member's start, the member list has no name for it, so its peer URLs identify it. A replica
is replaced by a replica.
"""

import time
from collections.abc import Callable, Sequence
from typing import Final

from kvstore.changes.consequences.cluster import CERTIFICATE_STAYS_VALID
from kvstore.client import Client, is_transient
from kvstore.errors import ErrorKind, KvError, UnknownOutcomeError
from kvstore.tools.errors import ToolError
from kvstore.tools.membership.liveness import is_alive, still_alive_message
from kvstore.types import Member, StatusResponse
from kvstore.util import quoting

DEFAULT_WAIT_SECONDS: Final = 600.0
POLL_SECONDS: Final = 0.5

_NOT_READY = ErrorKind.LEARNER_NOT_READY.error()


def current_members(client: Client) -> list[Member]:
    """Return the member list, as confirmed by a quorum."""
    try:
        return client.member_list(linearizable=True).members
    except KvError as error:
        if is_transient(error) and not error.hint:
            error.hint = "changing the members needs a quorum; run 'kvstore doctor --cluster'"
        raise


def start_instructions(name: str, member: Member, members: Sequence[Member]) -> str:
    """Return instructions for starting a member that was just added."""
    cluster = [
        f"{name if row.ID == member.ID else row.name or f'{row.ID:x}'}={url}"
        for row in members
        for url in row.peerURLs
    ]
    urls = quoting.command(",".join(member.peerURLs))
    command = " \\\n  ".join(
        [
            f"kvstore serve --name={quoting.command(name)}",
            "--initial-cluster-state=existing",
            f"--initial-cluster={quoting.command(','.join(cluster))}",
            f"--initial-advertise-peer-urls={urls}",
            f"--listen-peer-urls={urls}",
        ]
    )
    return (
        f"Start it with an empty data directory (--data-dir) and client URLs of your choice "
        f"(--listen-client-urls, --advertise-client-urls):\n\n  {command}\n\n"
        "If it has a configuration file, such as one from 'kvstore init', add --config-file FILE, "
        "which provides its data directory, client URLs and certificates. Under systemd, set "
        "initial-cluster-state and initial-cluster in that file, and restart the unit. If there is "
        "no file, put these in /etc/default/kvstore instead:\n\n"
        "  KVSTORE_INITIAL_CLUSTER_STATE=existing\n"
        f"  KVSTORE_INITIAL_CLUSTER={','.join(cluster)}\n"
    )


class Replacement:
    """The replacement of one member.

    Args:
        client: A client for the running members.
        member: The old member's name, or its ID in hexadecimal.
        peer_urls: The new member's peer URLs; empty to reuse the old ones.
        wait_seconds: How long the new member may take to start and catch up.
        sleep: Sleeps for a number of seconds.
        clock: A monotonic clock.
        on_progress: Receives a description of each step.
        is_replica: Whether the old member was a replica, in case it is no longer listed.
    """

    def __init__(
        self,
        client: Client,
        member: str,
        peer_urls: Sequence[str],
        wait_seconds: float,
        sleep: Callable[[float], None] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
        *,
        on_progress: Callable[[str], None],
        is_replica: bool = False,
    ) -> None:
        self._on_progress = on_progress
        self._is_replica = is_replica
        self._client = client
        self._member = member
        self._peer_urls = tuple(sorted(peer_urls))
        self._sleep = sleep
        self._clock = clock
        self._deadline = clock() + wait_seconds
        self._last_message = ""
        self._added_id = 0
        self._new_member_id = 0
        self._removed: set[int] = set()
        self.name = member

    def run(self) -> None:
        """Perform the remaining steps.

        Raises:
            ToolError: The replacement is impossible or timed out.
            KvError: The cluster rejected a step.
        """
        while True:
            members = current_members(self._client)
            try:
                if self._step(members):
                    return
            except UnknownOutcomeError as error:
                self._report(f"checking the outcome: {error.message}")
            if self._clock() >= self._deadline:
                raise ToolError(
                    "the new member did not catch up in time (is it running?): to keep waiting, "
                    f"run {self._resume_command(self._peer_urls)}"
                )
            self._sleep(POLL_SECONDS)

    def preview(self) -> None:
        """Report what ``run`` would do, without doing it.

        Raises:
            ToolError: The replacement is impossible.
        """
        members = current_members(self._client)
        new, old = self._find_new(members), self._find_old(members)
        self._note_role(new or old)
        if new is not None:
            promotion = "" if self._is_replica else ", and promote it"
            self._report(f"would wait for member {new.ID:x} to catch up{promotion}")
            return
        if old is not None:
            self._check_not_alive(old)
            self._report(f"would remove member {old.ID:x} ({old.name})")
        elif not self._peer_urls:
            raise self._unknown_member(members)
        urls = self._peer_urls or (old.peerURLs if old is not None else ())
        self._report(f"would add a {self._role} with the peer URLs {','.join(urls)}")
        promotion = "" if self._is_replica else ", and promote it once it has caught up"
        self._report(f"would wait for you to start it{promotion}")

    @property
    def _role(self) -> str:
        return "replica" if self._is_replica else "learner"

    def _note_role(self, member: Member | None) -> None:
        """Adopt the role of the old or the new member."""
        if member is None:
            return
        if self._is_replica and not member.isReplica:
            raise ToolError(
                f"member {member.ID:x} ({member.name}) is not a replica: omit --replica"
            )
        self._is_replica = member.isReplica

    def _report(self, message: str) -> None:
        if message != self._last_message:
            self._last_message = message
            self._on_progress(message)

    def _step(self, members: list[Member]) -> bool:
        """Perform one step, and return whether the replacement is complete."""
        new, old = self._find_new(members), self._find_old(members)
        self._note_role(new or old)
        if new is not None:
            return self._promote(new, members)
        if old is not None:
            self._remove(old)
            if self._is_replica:
                # Do not pause: until the addition, only this process knows the role.
                self._add()
        elif self._peer_urls:
            self._add()
        else:
            raise self._unknown_member(members)
        return False

    def _add(self) -> None:
        added = self._client.member_add(self._peer_urls, learner=True, replica=self._is_replica)
        if added.member is not None:
            self._added_id = added.member.ID
            self._report(f"added member {added.member.ID:x} as a {self._role}")

    def _how_to_start(self, new: Member, members: list[Member], /) -> str:
        return start_instructions(self.name, new, members)

    def _resume_command(self, peer_urls: Sequence[str], /) -> str:
        member = quoting.command(self.name)
        urls = quoting.command(",".join(peer_urls) or "http://HOST:2380")
        flag = " --replica" if self._is_replica else ""
        return f"kvstore member replace {member} --peer-urls={urls}{flag}"

    def _unknown_member(self, members: list[Member]) -> ToolError:
        """Build the error. Unnamed learners are only suggested: they may replace other members."""
        rows = [
            f"{row.ID:x} ({row.name or 'not started'}, {','.join(row.peerURLs)})" for row in members
        ]
        urls = [*row.peerURLs for row in members if row.isLearner and not row.name]
        return ToolError(
            f"no member {self._member}; the members are {', '.join(rows)}. Nothing was changed. "
            "If an interrupted replacement already removed it, pass the new peer URLs (and "
            "--replica if it was a replica): " + self._resume_command(urls)
        )

    def _find_old(self, members: list[Member], /) -> Member | None:
        for row in members:
            if row.ID not in self._removed and self._member in (row.name, f"{row.ID:x}"):
                return row
        return None

    def _find_new(self, members: list[Member]) -> Member | None:
        """Find the replacement learner by its peer URLs, or else by its name.

        An unstarted learner has no name and matches only by ID. Otherwise a mistyped name could
        claim a learner that replaces another member.
        """
        old = self._find_old(members)
        for row in members:
            # A started replica is the old member, unless this process has seen it before.
            is_new = self._is_known(row) or (not row.name and old in (None, row))
            if row.isReplica and is_new and (row is old or row.peerURLs == self._peer_urls):
                return row
        learners = [row for row in members if row.isLearner and not row.isReplica]
        for row in learners:
            if self._peer_urls and row.peerURLs == self._peer_urls:
                return row
        if self._peer_urls:
            promoted = [
                row for row in members if row.peerURLs == self._peer_urls and self._is_known(row)
            ]
            return promoted[0] if promoted else None
        if any(self._member in (row.name, f"{row.ID:x}") for row in members if not row.isLearner):
            return None
        for row in learners:
            if self._member == (row.name or f"{row.ID:x}"):
                return row
        return None

    def _is_known(self, row: Member) -> bool:
        """Check whether this is the new member, rather than the old one with the same URLs."""
        return row.ID in (self._added_id, self._new_member_id)

    def _remove(self, old: Member) -> None:
        if not self._peer_urls:
            self._peer_urls = tuple(sorted(old.peerURLs))
        self.name = old.name or self._member
        self._check_not_alive(old)
        self._report(
            f"removing member {old.ID:x} ({old.name}), which had the peer URLs "
            f"{','.join(old.peerURLs)}"
        )
        self._report(f"if interrupted, resume with: {self._resume_command(self._peer_urls)}")
        self._client.member_remove(old.ID)
        self._removed.add(old.ID)
        if any(url.startswith("https:") for url in old.peerURLs):
            self._report(f"warning: {CERTIFICATE_STAYS_VALID}")

    def _check_not_alive(self, old: Member) -> None:
        if is_alive(self._client, old):
            raise ToolError(still_alive_message(old))

    def _status(self, member: Member) -> StatusResponse:
        with self._client.clone(list(member.clientURLs)) as member_client:
            if login := member_client.transport.login:
                # A learner rejects logins, but accepts a token that a voter issued.
                login.token = self._client.transport.token()
            return member_client.status()

    def _promote(self, new: Member, members: list[Member]) -> bool:
        if not new.isLearner:
            self._report(f"member {new.ID:x} ({new.name}) is a voting member")
            return True
        self._peer_urls = tuple(sorted(new.peerURLs))
        if not new.name:
            if self._new_member_id != new.ID:
                self._new_member_id = new.ID
                self._on_progress(f"\n{self._how_to_start(new, members)}")
            self._report(f"waiting for member {new.ID:x} to start")
            return False
        if new.isReplica:
            self._report(f"member {new.ID:x} ({new.name}) has started as a replica")
            return True
        is_known = new.ID in (self._added_id, self._new_member_id)
        if not is_known and not is_alive(self._client, new):
            # Once promoted, it would count toward the quorum even though it is down.
            raise ToolError(
                f"learner {new.ID:x} ({new.name}) is not responding at {','.join(new.peerURLs)}"
                ", so nothing was changed. Start it, let it catch up, and run this again; or, if "
                f"it is lost too, replace it by ID: kvstore member replace {new.ID:x}"
            )
        self._new_member_id = new.ID
        try:
            self._client.member_promote(new.ID)
        except UnknownOutcomeError:
            raise
        except KvError as error:
            if error != _NOT_READY and not error.retryable:
                raise
            self._report(f"member {new.ID:x} ({new.name}) is catching up{self._progress(new)}")
            return False
        self._report(f"member {new.ID:x} ({new.name}) has caught up and was promoted")
        return True

    def _progress(self, new: Member) -> str:
        try:
            goal = self._client.status().raftIndex
            applied = self._status(new).raftAppliedIndex
        except KvError:
            return ""
        return f": at entry {applied} of {goal}"


class Addition(Replacement):
    """``kvstore member add --promote``: the same steps, with no member to remove."""

    def _resume_command(self, peer_urls: Sequence[str]) -> str:
        urls = quoting.command(",".join(peer_urls))
        return f"kvstore member add {quoting.command(self.name)} --promote --peer-urls={urls}"

    def _note_role(self, member: Member | None) -> None:
        if member is not None and member.isReplica and self._is_known(member):
            raise ErrorKind.REPLICA_NOT_PROMOTABLE.error()

    def _is_known(self, row: Member) -> bool:
        """Treat a voter with these URLs as the new member, added by an earlier run."""
        return row.peerURLs == self._peer_urls

    def _remove(self, old: Member) -> None:
        raise ToolError(
            f"member {old.ID:x} ({old.name}) already has this name, with the peer URLs "
            f"{','.join(old.peerURLs)}: nothing was changed. If it lost its data, run "
            f"'kvstore member replace {quoting.command(self._member)}'"
        )
