"""An instance's health check: its options, their stored form, and its thresholds.

The options are stored in ``metadata``. A check that depends on them is stored there too, so that a
reader which ignores the options does not run a different check.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from kvstore.util.durations import nanoseconds

TCP: Final = "tcp"
"""The ``health`` and ``protocol`` of an instance that does not speak HTTP."""
HEALTH_CHECK: Final = "health_check"
"""The metadata key that stores a ``health`` that depends on the options."""
OPTIONS: Final = ("health_host", "health_port", "health_interval", "health_timeout")

INTERVAL_SECONDS: Final = 5.0
INTERVAL_SECONDS_RANGE: Final = (0.5, 3600.0)
TIMEOUT_SECONDS: Final = 2.0
TIMEOUT_SECONDS_RANGE: Final = (0.01, 60.0)
FAILURES_MAX: Final = 3
"""The number of consecutive failures after which a healthy instance fails."""
SUCCESSES_MIN: Final = 2
"""The number of consecutive successes after which a failing instance recovers."""

_PORT_MAX: Final = 65535
_HOST: Final = re.compile(r"(?:[A-Za-z0-9_.-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::[0-9]{1,5})?")


class CheckOptions(msgspec.Struct, frozen=True, gc=False):
    """The options of a health check.

    Attributes:
        host: The ``Host`` to send, or empty for the checked address.
        port: The port to check, or 0 for the instance's own.
        interval: The seconds between two checks.
        timeout: The seconds that a check may take, including connecting.
    """

    host: str = ""
    port: int = 0
    interval: float = INTERVAL_SECONDS
    timeout: float = TIMEOUT_SECONDS


class HealthState(msgspec.Struct):
    """The health check state of one instance.

    Attributes:
        streak: The number of consecutive results that contradict ``is_healthy``.
        is_new: Whether the instance has never passed a check.
    """

    is_healthy: bool = True
    streak: int = 0
    is_new: bool = True

    def record(self, *, is_healthy: bool) -> bool:
        """Record a check result and return whether ``is_healthy`` changed."""
        if is_healthy == self.is_healthy:
            self.streak = 0
            self.is_new = self.is_new and not is_healthy
            return False
        self.streak += 1
        needed = SUCCESSES_MIN if is_healthy else FAILURES_MAX
        if not self.is_new and self.streak < needed:
            return False
        self.is_healthy = is_healthy
        self.streak = 0
        self.is_new = self.is_new and not is_healthy
        return True

    def interval(self, options: CheckOptions) -> float:
        """Return the time to the next check. A long one must not delay a program that starts."""
        return min(options.interval, INTERVAL_SECONDS) if self.is_new else options.interval


def read_options(fields: Mapping[str, Any]) -> CheckOptions:
    """Parse the ``OPTIONS`` among a registration's fields.

    Raises:
        ValueError: An option is invalid.
    """
    return CheckOptions(
        **{name.removeprefix("health_"): value for name, value in _parsed(fields).items()}
    )


def stored_health(metadata: Mapping[str, Any]) -> str:
    """Return the ``health`` that ``as_stored`` moved into the metadata, or an empty string."""
    value = metadata.get(HEALTH_CHECK)
    is_moved = value == TCP or any(name in metadata for name in OPTIONS)
    return value if is_moved and isinstance(value, str) else ""


def as_stored[Record: msgspec.Struct](record: Record) -> Record:
    """Move a registration's health check options into its metadata.

    Raises:
        ValueError: An option is invalid, or has no effect.
    """
    fields = msgspec.structs.asdict(record)
    given = {name: value for name in OPTIONS if (value := fields.pop(name)) not in (None, "")}
    metadata = dict(fields["metadata"] or {})
    health = fields["health"] or stored_health(metadata)
    if not health:
        if given:
            raise ValueError(f"{next(iter(given))} requires health; set it to a path or to tcp")
        return record
    options = _parsed(metadata | given)
    if health == TCP and "health_host" in options:
        raise ValueError("health_host has no effect on a tcp check; remove it or check a path")
    for name, value in options.items():
        metadata[name] = f"{value:g}s" if isinstance(value, float) else str(value)
    if health == TCP or options.keys() - {"health_interval"}:
        del fields["health"]
        metadata[HEALTH_CHECK] = health
    return type(record)(**fields | ({"metadata": metadata} if metadata else {}))


def from_stored[Record: msgspec.Struct](record: Record) -> Record:
    """Reverse ``as_stored``. Invalid options stay in the metadata."""
    fields = msgspec.structs.asdict(record)
    metadata = dict(fields.pop("metadata") or {})
    if not fields["health"]:
        fields["health"] = stored_health(metadata)
        if not fields["health"]:
            return record
        del metadata[HEALTH_CHECK]
    try:
        options = _parsed(metadata)
    except ValueError:
        return record
    rest = {name: value for name, value in metadata.items() if name not in options}
    return type(record)(**fields | options | ({"metadata": rest} if rest else {}))


def _parsed(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that are set, with durations in seconds."""
    options: dict[str, Any] = {}
    for name in OPTIONS:
        value = fields.get(name)
        if value is None or value == "":
            continue
        if name == "health_host":
            options[name] = _host(value)
        elif name == "health_port":
            options[name] = _port(value)
        else:
            bounds = INTERVAL_SECONDS_RANGE if name == "health_interval" else TIMEOUT_SECONDS_RANGE
            options[name] = _seconds(name, value, *bounds)
    return options


def _host(value: object) -> str:
    if not (isinstance(value, str) and _HOST.fullmatch(value)):
        raise ValueError(f"health_host must be a host such as www.example.com, not {value!r}")
    return value


def _port(value: object) -> int:
    if not (re.fullmatch(r"[0-9]{1,5}", str(value)) and 0 < int(str(value)) <= _PORT_MAX):
        raise ValueError(f"health_port must be a number from 1 to {_PORT_MAX}, not {value!r}")
    return int(str(value))


def _seconds(name: str, value: object, minimum: float, maximum: float) -> float:
    seconds = (nanoseconds(str(value)) or nanoseconds(f"{value}s") or 0) / 1e9
    if not minimum <= seconds <= maximum:
        raise ValueError(
            f"{name} must be a duration from {minimum:g}s to {maximum:g}s, not {value!r}"
        )
    return seconds
