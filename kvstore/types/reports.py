"""Messages for configuration views and instance reports."""

import re
from typing import Final

from kvstore.types.base import Int64, Record, ResponseHeader, masked
from kvstore.types.file_access import FileAccess
from kvstore.types.policy import Violation
from kvstore.types.traffic import Traffic

INSTANCE_PREFIXES_MAX: Final = 64
INSTANCE_PREFIX_BYTES_MAX: Final = 256
INSTANCE_NAME_BYTES_MAX: Final = 128
SERVICE_BYTES_MAX: Final = 1024
KEPT_FILES_MAX: Final = 32
KEPT_FILE_LENGTH_MAX: Final = 1000
REPORT_TTL_SECONDS: Final = 10
REPORT_TTL_SECONDS_MAX: Final = 300
TURN_SECONDS: Final = 120
TURN_SECONDS_MAX: Final = 3600
MAX_DOWN: Final = "25%"
FILES_FORMAT: Final = "files"
"""The format of an instance that reads each key as a file, which a later layer replaces whole."""

RELOAD_RESTART: Final = "restart"
RELOAD_LIVE: Final = "live"
TURN_WANTED: Final = "wanted"
TURN_FAILING: Final = "failing"
TURN_WAITING: Final = "waiting"
TURN_DOWN: Final = "down"
TURN_OVERDUE: Final = "overdue"
HEALTH_STARTING: Final = "starting"
HEALTH_PASSING: Final = "passing"
HEALTH_EJECTED: Final = "ejected"
HEALTH_FAILING: Final = "failing"
DEPARTURE_DRAINED: Final = "drained"
DEPARTURE_REMOVED: Final = "removed"

_MAX_DOWN: Final = re.compile(r"[1-9][0-9]{0,8}|([1-9][0-9]?|100)%")
_TURN_NOTES: Final = {
    TURN_WAITING: "waiting for its turn",
    TURN_DOWN: "restarting",
    TURN_OVERDUE: "turn overdue",
}


def max_down_problem(max_down: str) -> str:
    """Return why this is not a limit on the instances that are down, or an empty string."""
    if _MAX_DOWN.fullmatch(max_down):
        return ""
    return "the limit on instances that are down must be a count or a percentage, such as 2 or 25%"


def service_problem(service: str) -> str:
    """Return why this does not name a registration, or an empty string."""
    is_short = len(service.encode(errors="replace")) <= SERVICE_BYTES_MAX
    if service.isprintable() and is_short and not service.startswith("/"):
        return ""
    return f"service must be SERVICE or SERVICE/INSTANCE, in at most {SERVICE_BYTES_MAX} bytes"


def down_max(max_down: str, instances: int) -> int:
    """Return how many instances may be down at a time. A percentage is rounded down."""
    limit = max_down or MAX_DOWN
    return max(int(limit[:-1]) * instances // 100, 1) if limit.endswith("%") else int(limit)


class StoredRecord(Record, forbid_unknown_fields=False):
    """A record that is stored as the value of a key. Fields of newer versions are ignored."""


class Reporter(Record):
    """A process that reads configuration.

    Attributes:
        prefixes: Its layers, in order. A later layer overrides an earlier one.
        name: Its name, unique among a user's running processes. Empty if it does not report.
        session: A random string that changes when the process restarts.
        main_name: For a worker, the name of its program's main process, if that reports too.
        main_session: For a worker, the session that identifies its program. A worker's own name
            ends in a hyphen and its process ID.
        format: The format of the document that it builds from the layers, or ``FILES_FORMAT``.
    """

    prefixes: list[bytes] = []
    name: str = ""
    session: str = ""
    main_name: str = ""
    main_session: str = ""
    format: str = ""

    def problem(self) -> str:
        """Return why this is not a valid reporter, or an empty string."""
        if not 1 <= len(self.prefixes) <= INSTANCE_PREFIXES_MAX:
            return f"expected 1 to {INSTANCE_PREFIXES_MAX} prefixes, got {len(self.prefixes)}"
        for prefix in self.prefixes:
            is_text = prefix.isascii() or prefix.decode(errors="ignore").encode() == prefix
            if len(prefix) > INSTANCE_PREFIX_BYTES_MAX or not is_text:
                return f"a prefix must be UTF-8 of at most {INSTANCE_PREFIX_BYTES_MAX} bytes"
        joined = f"{self.name}{self.session}{self.main_name}{self.main_session}"
        if joined.isprintable() and len(joined.encode()) <= INSTANCE_NAME_BYTES_MAX:
            # This is on the hot path of every poll and report.
            return ""
        names = [("an instance name", name) for name in (self.name, self.main_name)]
        for what, text in (*names, ("a session", self.session), ("a session", self.main_session)):
            if not text.isprintable() or len(text.encode()) > INSTANCE_NAME_BYTES_MAX:
                return f"{what} must be printable text of at most {INSTANCE_NAME_BYTES_MAX} bytes"
        return ""


class ConfigViewRequest(Record):
    """Read an instance's values at one revision, with the candidates if it is a canary.

    Attributes:
        revision: The revision of the previous response.
        digest: The digest of the previous response.
        wait_ms: How long to wait for something newer than ``revision``.
        hints: No effect: a response always has hints.
    """

    reporter: Reporter | None = None
    revision: Int64 = 0
    digest: str = ""
    wait_ms: Int64 = 0
    hints: bool = False


class ConfigItem(Record):
    """One value of a layer. The key is relative to the layer's prefix."""

    key: bytes = b""
    value: bytes = b""
    secret: bool = False
    hint: str = ""

    def __repr__(self) -> str:
        return masked(self, "value")


class ConfigLayer(Record):
    """The values under one prefix, sorted by key."""

    prefix: bytes = b""
    items: list[ConfigItem] = []


class ConfigViewResponse(Record):
    """An instance's values.

    Attributes:
        revision: The revision to report. It equals the request's if the wait timed out.
        digest: A hash of the layers and violations.
        rollout: The comma-separated IDs of the rollouts whose candidates are included.
        unchanged: Whether the digest is the request's, so layers and violations are omitted.
        violations: Violations of the policy rules that span keys.
        policy_stamp: Changes with any policy.
    """

    header: ResponseHeader | None = None
    revision: Int64 = 0
    digest: str = ""
    rollout: str = ""
    unchanged: bool = False
    layers: list[ConfigLayer] = []
    violations: list[Violation] = []
    policy_stamp: Int64 = 0


class Renewal(Record):
    """A registration to renew with a report, even if the report is rejected.

    Attributes:
        health: ``passing`` or ``failing``, to also renew that result of the instance's own check.
    """

    key: bytes = b""
    lease: Int64 = 0
    health: str = ""


class RenewalResult(Record):
    """The result of a ``Renewal``.

    Attributes:
        ttl: The lease's TTL, or 0 if it was not renewed.
        mod_revision: The key's revision at this member, or 0 if it is missing.
        has_health: Whether the health result is the stored one, and was renewed.
        overloaded: Whether clients wait for this member, so that its next response may be slow.
    """

    ttl: Int64 = 0
    mod_revision: Int64 = 0
    has_health: bool = False
    overloaded: bool = False


class ConfigReportRequest(Record):
    """Write, renew or remove an instance's report.

    Attributes:
        revision: The revision of the view, or 0 while the instance is starting.
        rollout: The view's ``rollout``.
        error: Why the view was rejected; empty if it was applied. With ``remove``, how the
            process crashed; empty for a planned exit.
        ttl: The seconds until the report expires unless it is repeated; 0 for the default.
        remove: Remove the report, because the instance is exiting.
        reload: ``restart`` if the instance takes turns, or ``live`` if it needs none.
        turn: ``wanted`` or ``failing`` to ask for a turn, or ``down`` to take or keep one.
        hold_seconds: The longest time that a turn may last; 0 for the default.
        max_down: The count or percentage of instances that may be down; empty for the default.
        program: A string that is equal for instances that run the same program.
        service: Its registration, as ``SERVICE/INSTANCE``, or as ``SERVICE`` if it is registered
            under the reporter's name. It is ignored unless the caller may read that key, and
            decides the instance's group only if the caller may write it.
        unready: Why the program is no longer ready, although it applied the view, or why it is
            not ready yet with the candidates that it is loading.
        kept_files: The deleted keys whose files the program still has, without their prefixes and
            the latest first. Members store ``KEPT_FILES_MAX``.
        file_access: Its program's access to its files.
        worker_access: The same for each user of the workers of a main process that stays root.
            Members store ``WORKER_USERS_MAX``.
        stopping: Whether an instance that takes turns has begun to exit, and so counts as down.
        pending_service: The ``service`` that it will name once it has started. Until then, this
            decides its group.
    """

    reporter: Reporter | None = None
    revision: Int64 = 0
    rollout: str = ""
    error: str = ""
    ttl: Int64 = 0
    remove: bool = False
    reload: str = ""
    turn: str = ""
    hold_seconds: Int64 = 0
    max_down: str = ""
    program: str = ""
    service: str = ""
    unready: str = ""
    renewal: Renewal | None = None
    kept_files: list[str] = []
    file_access: FileAccess | None = None
    worker_access: list[FileAccess] = []
    stopping: bool = False
    pending_service: str = ""

    def __repr__(self) -> str:
        return masked(self, "error", "unready")


class ConfigReportResponse(Record):
    """The acknowledgment of a report.

    Attributes:
        turn: As in ``InstanceReport``. An instance may restart unless this is ``waiting``.
        outage_round: The group, from 1, in which it restarts if the cluster becomes unavailable.
        member_stamp: Changes with the member list.
        renewal: The result of the request's renewal. It is absent unless the caller may read and
            write the key.
        pause_ms: While many instances wait for turns, about how long this one should pause before
            it asks again. It must still repeat its report within the TTL.
    """

    header: ResponseHeader | None = None
    turn: str = ""
    outage_round: Int64 = 0
    member_stamp: Int64 = 0
    renewal: RenewalResult | None = None
    pause_ms: Int64 = 0


class InstanceHealth(StoredRecord):
    """The health and traffic of a registered instance.

    Attributes:
        state: ``starting``, ``passing``, ``ejected`` after failed requests, ``failing`` its health
            check, or empty if nobody reports the result of that check.
        is_counted: Whether a gateway counts its failed requests.
        requests_per_hour: Its share of the service's recent traffic.
        requests: With ``failures``, set only while an instance of its service is clearly failing.
        earlier_requests: With ``earlier_failures``, its counts from before that.
        traffic: Its running totals while its service has canaries, summed over all gateway
            processes. It is unset if any of them does not publish those.
        earlier_traffic: Its traffic shortly before the rollout.
        source: Identifies the gateway processes. Totals from different sources are not comparable.
        is_sticky: Whether its service has canaries, and clients that stay with one instance.
        last_traffic: Its requests and failures in the last 10, 20, 40 and 80 seconds before the
            rollout.
        is_drained: Whether it is draining or has no weight.
        is_standby: Whether the gateway's routes give its version no share. It is set only for an
            affected instance, if the caller may read the routes, and never stored.
    """

    state: str = ""
    is_counted: bool = False
    requests_per_hour: Int64 = 0
    requests: Int64 = 0
    failures: Int64 = 0
    earlier_requests: Int64 = 0
    earlier_failures: Int64 = 0
    traffic: Traffic | None = None
    earlier_traffic: Traffic | None = None
    source: Int64 = 0
    is_sticky: bool = False
    last_traffic: list[Traffic] = []
    is_drained: bool = False
    is_standby: bool = False

    @property
    def has_gateway(self) -> bool:
        """Whether a gateway is running."""
        return self.is_counted or bool(self.source)

    @property
    def passes_own_check(self) -> bool:
        """Whether it is passing, although no gateway checks it."""
        return self.state == HEALTH_PASSING and not self.has_gateway

    @property
    def is_failing(self) -> bool:
        """Whether it is avoided because of its health check or its responses."""
        return self.state in (HEALTH_EJECTED, HEALTH_FAILING)


class InstanceOwner(StoredRecord):
    """Who an instance belongs to, by its reporter's permissions. This decides its group.

    Attributes:
        service: The service that it names, if its reporter may register it there.
        team: The name prefix of its team, if it has one.
    """

    service: str = ""
    team: str = ""


def with_registration(name: str, key: str) -> str:
    """Name an instance, as in ``host-41 [web/10.0.0.7:80]`` if it registered under another name."""
    registration = key.partition("/")[2]
    return name if registration.partition("/")[2] in ("", name) else f"{name} [{registration}]"


class InstanceReport(StoredRecord):
    """The latest report of a live instance.

    Attributes:
        id: Identifies the user, name, prefixes and session together.
        revision: The revision that it applied or rejected, or 0 while it is starting.
        applied_revision: The last revision that it applied.
        rollout: The comma-separated IDs of the rollouts whose candidates ``revision`` included.
        error: Why it rejected ``revision``; empty if it applied it.
        affected: Whether it reads any of the request's ``keys`` without overriding it.
        reload: ``restart``, ``live``, or empty if it knows nothing of turns.
        turn: ``waiting``, ``down`` during its turn, ``overdue`` after that ran out, or empty.
        address: The IP address that the report came from.
        workers: The IDs of its processes, or nothing if it has only its main process.
        recycling: Whether all its workers have just exited, and no new one has reported yet.
        crashed: For a process that has exited, whether ``error`` describes how it crashed.
        registration: Its key under ``services/``, if it has named one.
        health: In listings, set while that key exists.
        departure: In listings, how that key ended: ``drained`` first, or ``removed`` without a
            drain. Empty if it exists or has expired, or if the member does not know.
        format: As in ``Reporter``. Writes are checked against it.
        kept_files: As in ``ConfigReportRequest``.
        file_access: As in ``ConfigReportRequest``.
        worker_access: As in ``ConfigReportRequest``, but empty in listings.
        owner: Its service and team. It is unset if a member of 0.14.0 stored or listed the report.
    """

    id: str = ""
    name: str = ""
    user: str = ""
    prefixes: list[bytes] = []
    revision: Int64 = 0
    applied_revision: Int64 = 0
    rollout: str = ""
    error: str = ""
    affected: bool = False
    reload: str = ""
    turn: str = ""
    address: str = ""
    workers: list[str] = []
    recycling: bool = False
    crashed: bool = False
    program: str = ""
    registration: str = ""
    unready: str = ""
    health: InstanceHealth | None = None
    departure: str = ""
    format: str = ""
    kept_files: list[str] = []
    file_access: FileAccess | None = None
    worker_access: list[FileAccess] = []
    owner: InstanceOwner | None = None

    @property
    def service(self) -> str:
        """The name of the service that it is registered in, or an empty string."""
        return self.registration.partition("/")[2].partition("/")[0]

    @property
    def reads_files(self) -> bool:
        """Whether it reads each key as a file."""
        return self.format == FILES_FORMAT

    @property
    def display_name(self) -> str:
        """Its name in messages, with its registration."""
        return with_registration(self.name, self.registration)

    @property
    def label(self) -> str:
        """Its name in the reason for a rollback, which another rollout may have caused."""
        note = " (also a canary of another rollout)" if "," in self.rollout else ""
        return self.display_name + note

    def has(self, rollout_id: str) -> bool:
        """Return whether this report is about a rollout's candidates."""
        return rollout_id in self.rollout.split(",")

    def runs(self, rollout_id: str) -> bool:
        """Return whether it has applied a rollout's candidates, and is not restarting."""
        return self.has(rollout_id) and not self.error and self.turn != TURN_DOWN

    @property
    def processes(self) -> list[str]:
        """The IDs of its live processes. The main process has the ID of the instance."""
        return [] if self.recycling else self.workers or [self.id]

    @property
    def is_failing(self) -> bool:
        """Whether it is no longer ready, fails its health check, or is ejected."""
        is_unready = bool(self.unready) and self.turn != TURN_DOWN  # A slow restart is no failure.
        return is_unready or (self.health is not None and self.health.is_failing)

    @property
    def is_drained(self) -> bool:
        """Whether it is registered, but gets neither requests nor health checks."""
        return self.health is not None and self.health.is_drained

    @property
    def is_serving(self) -> bool:
        """In listings, whether it is registered, and is not drained, starting or failing."""
        if self.health is None or self.health.state == HEALTH_STARTING:
            return False
        return not (self.is_drained or self.is_failing)

    @property
    def lacks_registration(self) -> bool:
        """In listings, whether it names a registration that does not exist."""
        return bool(self.registration) and self.health is None

    @property
    def is_waiting(self) -> bool:
        """Whether it waits for its turn to restart, which no timeout should count."""
        return self.turn == TURN_WAITING

    def notes(self) -> list[str]:
        """Describe its workers, its health and its turn, for a listing."""
        health = self.health or InstanceHealth()
        # The first start takes a turn too, but is not a restart.
        turn = "" if self.turn == TURN_DOWN and not self.revision else self.turn
        # Gateways publish all counts during a rollout, and otherwise only those of clear failures.
        has_rollout = any(e and e.requests for e in (health.traffic, health.earlier_traffic))
        counts = health.traffic if health.traffic and has_rollout else health
        is_counted = counts.requests if counts is health.traffic else counts.failures
        notes = [
            f"{len(self.workers)} processes" if len(self.workers) > 1 else "",
            "not ready" if self.unready else "",
            health.state if health.is_failing else "",
            f"{counts.failures} of {counts.requests} requests failed" if is_counted else "",
            "its workers have exited" if self.recycling else "",
            _TURN_NOTES.get(turn, "") if self.reload else "does not take turns",
        ]
        return [note for note in notes if note]

    def described(self) -> dict[str, object]:
        """Return the fields that the REST API and ``kvstore rollout status`` show."""
        traffic = (self.health and self.health.traffic) or Traffic()
        file_warning = self.file_access and self.file_access.warning()
        return {
            "id": self.id,
            "name": self.name,
            "user": self.user,
            "prefixes": [prefix.decode(errors="replace") for prefix in self.prefixes],
            "state": "rejected" if self.error else "applied" if self.revision else "starting",
            "revision": self.revision,
            "applied_revision": self.applied_revision,
            "rollout": self.rollout,
            "error": self.error,
            "reload": self.reload,
            "turn": self.turn,
            "address": self.address,
            "processes": len(self.processes),
            "registration": self.registration,
            "health": self.health.state if self.health else "",
            "unready": self.unready,
            "requests": traffic.requests,
            "failures": traffic.failures,
            **({"kept_files": self.kept_files} if self.kept_files else {}),
            **({"file_warning": file_warning} if file_warning else {}),
            "format": self.format,
        }
