"""Messages for configuration views and instance reports."""

from typing import Final

from kvstore.types.base import Int64, Record, ResponseHeader, masked
from kvstore.types.policy import Violation

INSTANCE_PREFIXES_MAX: Final = 64
INSTANCE_PREFIX_BYTES_MAX: Final = 256
INSTANCE_NAME_BYTES_MAX: Final = 128
REPORT_TTL_SECONDS: Final = 10
REPORT_TTL_SECONDS_MAX: Final = 300


class StoredRecord(Record, forbid_unknown_fields=False):
    """A record that is stored as the value of a key. Fields of newer versions are ignored."""


class Reporter(Record):
    """A process that reads configuration.

    Attributes:
        prefixes: Its layers, in order. A later layer overrides an earlier one.
        name: Its name, unique among a user's running processes. Empty if it does not report.
        session: A random string that changes when the process restarts.
    """

    prefixes: list[bytes] = []
    name: str = ""
    session: str = ""

    def problem(self) -> str:
        """Return why this is not a valid reporter, or an empty string."""
        if not 1 <= len(self.prefixes) <= INSTANCE_PREFIXES_MAX:
            return f"expected 1 to {INSTANCE_PREFIXES_MAX} prefixes, got {len(self.prefixes)}"
        for prefix in self.prefixes:
            is_text = prefix.decode(errors="ignore").encode() == prefix
            if len(prefix) > INSTANCE_PREFIX_BYTES_MAX or not is_text:
                return f"a prefix must be UTF-8 of at most {INSTANCE_PREFIX_BYTES_MAX} bytes"
        for what, text in (("an instance name", self.name), ("a session", self.session)):
            if not text.isprintable() or len(text.encode()) > INSTANCE_NAME_BYTES_MAX:
                return f"{what} must be printable text of at most {INSTANCE_NAME_BYTES_MAX} bytes"
        return ""


class ConfigViewRequest(Record):
    """Read an instance's values at one revision, with the candidates if it is a canary.

    Attributes:
        revision: The revision of the previous response.
        digest: The digest of the previous response.
        wait_ms: How long to wait for something newer than ``revision``.
    """

    reporter: Reporter | None = None
    revision: Int64 = 0
    digest: str = ""
    wait_ms: Int64 = 0


class ConfigItem(Record):
    """One value of a layer. The key is relative to the layer's prefix."""

    key: bytes = b""
    value: bytes = b""
    secret: bool = False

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
    """

    header: ResponseHeader | None = None
    revision: Int64 = 0
    digest: str = ""
    rollout: str = ""
    unchanged: bool = False
    layers: list[ConfigLayer] = []
    violations: list[Violation] = []


class ConfigReportRequest(Record):
    """Write, renew or remove an instance's report.

    Attributes:
        revision: The revision of the view, or 0 while the instance is starting.
        rollout: The view's ``rollout``.
        error: Why the view was rejected; empty if it was applied.
        ttl: The seconds until the report expires unless it is repeated; 0 for the default.
        remove: Remove the report, because the instance is exiting.
    """

    reporter: Reporter | None = None
    revision: Int64 = 0
    rollout: str = ""
    error: str = ""
    ttl: Int64 = 0
    remove: bool = False

    def __repr__(self) -> str:
        return masked(self, "error")


class ConfigReportResponse(Record):
    """The acknowledgment of a report."""

    header: ResponseHeader | None = None


class InstanceReport(StoredRecord):
    """The latest report of a live instance.

    Attributes:
        id: Identifies the user, name, prefixes and session together.
        revision: The revision that it applied or rejected, or 0 while it is starting.
        applied_revision: The last revision that it applied.
        rollout: The comma-separated IDs of the rollouts whose candidates ``revision`` included.
        error: Why it rejected ``revision``; empty if it applied it.
        affected: Whether it reads any of the request's ``keys`` without overriding it.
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

    def described(self) -> dict[str, object]:
        """Return the fields that the REST API and ``kvstore rollout status`` show."""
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
        }
