"""The error for values that an application cannot use."""

from kvstore.errors import Code, KvError


class SettingsError(KvError):
    """The stored values do not fit the model, or ``on_change`` raised. Secrets are masked.

    Attributes:
        revision: The revision of the rejected values.
    """

    def __init__(self, revision: int, reason: str) -> None:
        super().__init__(Code.INVALID_ARGUMENT, f"rejected revision {revision}: {reason}")
        self.revision = revision
