"""Messages that list the clients which read ``/v1/config``."""

from typing import Final

from kvstore.types.base import Int64, Record, ResponseHeader

FAILING_SECONDS: Final = 120
"""How long a reader counts as failing after an error. An agent reads again every 30 s."""
IDLE_REFRESH: Final = "idle"
"""The value of ``X-Kvstore-Refresh`` for a copy that nobody has read since its agent started."""


class ConfigReader(Record):
    """A client that has read some layers in one format, or what a write is checked for.

    Attributes:
        user: Its user or token, or empty without authentication.
        prefixes: Its layers. One that the caller may not read is replaced by ``(hidden)``.
        format: Empty if it reads the layers without merging them, or ``files`` for ``run --dir``.
        required: Whether it is known that none of its layers is optional.
        time: When it last read, in Unix milliseconds, or 0 if that is unknown. An agent's refresh
            counts only while it fails.
        revision: The revision of the last valid response that it got, or 0 if that is unknown.
        failed: Whether the last response was an error instead of a document.
        is_instance: Whether it is known from its reports, and so only while it runs.
        service: The service, if it is known from a definition.
        optional: The layers that a service's definition allows to be empty.
        env_separator: The separator in a service's definition, if its format has variables.
        is_layout: Whether its layers only follow from their names, and have no known format.
        keep_case: Whether a service's definition keeps the case of the variables of ``run``.
        expand: Whether it replaces each ``${NAME}`` in them.
    """

    user: str = ""
    address: str = ""
    prefixes: list[bytes] = []
    format: str = ""
    required: bool = False
    time: Int64 = 0
    revision: Int64 = 0
    failed: bool = False
    is_instance: bool = False
    service: str = ""
    optional: list[bytes] = []
    env_separator: str = ""
    is_layout: bool = False
    keep_case: bool = False
    expand: bool = False

    @property
    def display_name(self) -> str:
        """Its service, or else its user and its address, for a message."""
        if self.service:
            return f"service {self.service}"
        return f"{self.user or 'a client'} at {self.address or 'a Unix socket'}"


class ConfigReadersRequest(Record):
    """List the readers of any key under a prefix.

    Attributes:
        with_instances: Also list the reporting instances that writes are checked for.
        checked: Instead, list all that writes are checked for: the defined services, those
            instances, and the layout. A member of 0.14.0 ignores this.
    """

    prefix: bytes = b""
    with_instances: bool = False
    checked: bool = False


class ConfigReadersResponse(Record):
    """The readers that the members remember, the most recent first.

    Attributes:
        complete_since: Every client that read after this time is listed, in Unix milliseconds.
            It is 0 if a member is missing.
        missing_members: The members whose readers are unknown, each with the reason.
        skipped: Why results may be missing; see ``SKIPPED_FORBIDDEN``.
    """

    header: ResponseHeader | None = None
    readers: list[ConfigReader] = []
    complete_since: Int64 = 0
    missing_members: list[str] = []
    skipped: list[str] = []


class ForgetReadersRequest(Record):
    """Forget the reads of the layers under a prefix from some addresses, until they read again.

    It needs write permission on the prefix.
    """

    prefix: bytes = b""
    addresses: list[str] = []


class ForgetReadersResponse(Record):
    """The number of readers that were forgotten."""

    header: ResponseHeader | None = None
    forgotten: Int64 = 0
