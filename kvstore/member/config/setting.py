"""Setting definitions, and parsers and validators for individual values."""

import re
from decimal import Decimal
from typing import Any, Final

import msgspec

from kvstore.errors import ConfigError
from kvstore.util import durations

NUMBER_MAX: Final = 2**63 - 1
_HOURS_MAX: Final = 2_562_047
NEVER_MS: Final = _HOURS_MAX * 3_600_000
"""The longest duration that Go can represent, 292 years."""


class Setting(msgspec.Struct, frozen=True):
    """The metadata of one ``ServerConfig`` field.

    Attributes:
        help: The help text.
        minimum: The lowest allowed number.
        maximum: The highest allowed number.
        choices: The allowed strings.
        duration: The value is written as in Go ("1m30s") and stored in milliseconds.
        shown_default: Describes a computed default in the help.
        optional: The list of URLs may be empty.
        listed: The string is comma-separated, and may be a list in YAML.
        synonyms: etcd's alternative names for choices.
        zero: The value that 0 stands for, as in etcd.
        clamped: An out-of-range number is clamped with a warning, because etcd accepts it.
    """

    help: str
    minimum: int | None = None
    maximum: int | None = None
    choices: tuple[str, ...] = ()
    duration: bool = False
    shown_default: str = ""
    optional: bool = False
    listed: bool = False
    synonyms: dict[str, str] = {}
    zero: int | None = None
    clamped: bool = False


def check_range(setting: Setting, value: object, source: str) -> None:
    """Validate a single value. ``source`` names it in the error message.

    Raises:
        ConfigError: The value is out of range or not one of the choices.
    """
    if setting.choices and value not in setting.choices:
        raise ConfigError(f"{source}: must be {' or '.join(setting.choices)}, not {value!r}")
    if not isinstance(value, int):
        return
    unit = " ms" if setting.duration else ""
    if setting.minimum is not None and value < setting.minimum:
        raise ConfigError(f"{source}: must be at least {setting.minimum}{unit}, not {value}")
    if setting.maximum is not None and value > setting.maximum:
        raise ConfigError(f"{source}: must be at most {setting.maximum}{unit}, not {value}")


def clamp(setting: Setting, value: Any, source: str) -> tuple[Any, str]:
    """Clamp a number that etcd would accept. Return it and a warning, which may be empty."""
    if not setting.clamped or not isinstance(value, int):
        return value, ""
    usable = max(value, setting.minimum or 0)
    if setting.maximum is not None:
        usable = min(usable, setting.maximum)
    if usable == value:
        return value, ""
    unit = " ms" if setting.duration else ""
    return usable, f"{source}: {value}{unit} is out of range; using {usable}{unit}"


# --- Numbers and durations ------------------------------------------------------------------------

_BASED: Final = re.compile(r"[+-]?0[xob][0-9a-f_]+", re.ASCII | re.IGNORECASE)
_DECIMAL: Final = re.compile(
    r"[+-]?(0|[1-9]\d*(_\d+)*)(\.\d*)?(e[+-]?\d{1,3})?", re.ASCII | re.IGNORECASE
)
_DIGITS_MAX: Final = 100


def parse_integer(text: str) -> int | None:
    """Parse an integer, including the ``1e+06`` form from templates. Return None if invalid.

    Leading zeros are rejected as ambiguous: etcd parses ``010`` as octal.
    """
    if len(text) > _DIGITS_MAX:
        return None
    if _BASED.fullmatch(text):
        try:
            value = int(text, 0)
        except ValueError:
            return None
    elif _DECIMAL.fullmatch(text):
        number = Decimal(text.replace("_", ""))
        value = int(number)
        if value != number:
            return None
    else:
        return None
    return value if abs(value) <= NUMBER_MAX else None


def duration_ms(text: str, source: str) -> int:
    """Parse a Go duration into milliseconds, rounding up.

    Raises:
        ConfigError: The duration is invalid.
    """
    nanoseconds = durations.nanoseconds(text)
    if nanoseconds is None:
        raise ConfigError(f"{source}: must be a duration such as 10m, 30s or 500ms, not {text!r}")
    # Rounding down could turn a short duration into 0, which means never.
    return -(-nanoseconds // 1_000_000)


class Retention(msgspec.Struct, frozen=True):
    """How much history compaction keeps, in revisions or seconds. If both are 0, all is kept."""

    revisions: int = 0
    seconds: float = 0.0


def parse_retention(mode: str, text: str) -> Retention:
    """Parse ``--auto-compaction-retention`` for an ``--auto-compaction-mode``.

    Raises:
        ConfigError: The value is neither a number nor, in periodic mode, a duration.
    """
    source = "--auto-compaction-retention"
    number = parse_integer(text)
    if number is not None and number < 0:
        raise ConfigError(f"{source}: must not be negative: {text!r}")
    if mode == "revision":
        if number is None:
            raise ConfigError(f"{source}: must be a number of revisions, not {text!r}")
        return Retention(revisions=number)
    seconds = duration_ms(text, source) / 1000 if number is None else number * 3600.0
    if seconds > _HOURS_MAX * 3600:
        raise ConfigError(f"{source}: must be at most {_HOURS_MAX}h, not {text!r}")
    return Retention(seconds=seconds)
