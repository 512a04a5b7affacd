"""Converts raw setting values to their field types.

Every source provides strings, so ``012345`` stays a string for a name and is parsed as a number
only for a numeric setting.
"""

from typing import Any, Final, NamedTuple, get_origin

from kvstore.errors import ConfigError
from kvstore.member.config.setting import Setting, duration_ms, parse_integer
from kvstore.member.config.urls import checked_url, distinct_urls
from kvstore.util.durations import nanoseconds

_BOOLEANS: Final = {
    **dict.fromkeys(("true", "t", "1", "yes", "y", "on"), True),
    **dict.fromkeys(("false", "f", "0", "no", "n", "off"), False),
}
"""The booleans of Go's flag package and YAML 1.1, matched case-insensitively."""

_TYPOGRAPHIC: Final = tuple("\u201c\u201d\u201e\u2018\u2019\u201a\u00ab\u00bb")
_NANOSECONDS_PER_MS: Final = 1_000_000
_TIME_UNITS: Final = {
    "ms": ("milliseconds", _NANOSECONDS_PER_MS),
    "seconds": ("seconds", 1000 * _NANOSECONDS_PER_MS),
}
"""The name and length in nanoseconds of each time unit that a field's name can end with."""


class RawValue(NamedTuple):
    """A setting's unparsed value.

    Attributes:
        source: Its origin, for messages: a flag, a variable, or a file and line.
        value: The string, or several if the file has a list.
        is_in_file: Whether it came from a file, where a bare duration is in nanoseconds as in etcd.
    """

    source: str
    value: str | list[str]
    is_in_file: bool = False


def parse(setting: Setting, plain: Any, raw: RawValue, field: str = "") -> Any:
    """Convert a raw value to the field's type. If its name ends with a time unit, use that unit.

    Raises:
        ConfigError: The value is invalid. The message names its source and the expected form.
    """
    source = raw.source
    text = _text(raw, may_be_list=setting.listed or get_origin(plain) is not None)
    if plain is bool:
        return _boolean(text, source)
    if plain is str:
        return _choice(setting, text)
    if plain is int:
        if setting.duration:
            number = _duration(text, raw)
        elif unit := _TIME_UNITS.get(field.rpartition("_")[2]):
            number = _number_or_duration(text, source, *unit)
        else:
            number = _integer(text, source)
        return setting.zero if number == 0 and setting.zero is not None else number
    if get_origin(plain) is tuple:
        urls = [checked_url(part, source) for part in text.split(",") if part.strip()]
        return distinct_urls(urls)
    return _cluster(text, source)


def _text(raw: RawValue, *, may_be_list: bool) -> str:
    value = raw.value
    if isinstance(value, list):
        if not may_be_list:
            raise ConfigError(f"{raw.source}: must be a single value, not a list: {value}")
        value = ",".join(value)
    text = value.strip()
    if text.startswith(_TYPOGRAPHIC) or text.endswith(_TYPOGRAPHIC):
        raise ConfigError(
            f"{raw.source}: {text} has typographic quotes, which would become part of the value; "
            "remove them, or use ' or \""
        )
    return text


def _choice(setting: Setting, text: str) -> str:
    """Normalize a choice's case and resolve etcd's synonyms. Return other strings as is."""
    names = {choice.lower(): choice for choice in setting.choices} | setting.synonyms
    return names.get(text.lower(), text)


def _boolean(text: str, source: str) -> bool:
    value = _BOOLEANS.get(text.lower())
    if value is None:
        raise ConfigError(f"{source}: must be true or false, not {text!r}")
    return value


def _integer(text: str, source: str) -> int:
    number = parse_integer(text)
    if number is None:
        hint = "; remove the leading zero" if text[:1] == "0" and text.isdecimal() else ""
        raise ConfigError(f"{source}: must be an integer such as 5000, not {text!r}{hint}")
    return number


def _number_or_duration(text: str, source: str, unit: str, unit_ns: int) -> int:
    """Parse a number of units, as etcd expects, or a duration, which is rounded up."""
    duration_ns = nanoseconds(text)
    if duration_ns is not None:
        return -(-duration_ns // unit_ns)
    if text.isdecimal() or parse_integer(text) is not None:
        return _integer(text, source)
    raise ConfigError(
        f"{source}: must be an integer in {unit}, or a duration such as 30s, not {text!r}"
    )


def _duration(text: str, raw: RawValue) -> int:
    number = parse_integer(text) if raw.is_in_file else None
    if number is None:
        return duration_ms(text, raw.source)
    if number < 0 or 0 < number < _NANOSECONDS_PER_MS:
        raise ConfigError(
            f"{raw.source}: {text} has no unit, which means nanoseconds as in etcd; "
            "use a duration such as 10m, 30s or 500ms"
        )
    return -(-number // _NANOSECONDS_PER_MS)


def _cluster(text: str, source: str) -> dict[str, tuple[str, ...]]:
    members: dict[str, tuple[str, ...]] = {}
    for part in filter(None, (part.strip() for part in text.split(","))):
        name, equals, url = part.partition("=")
        if not name or not equals:
            raise ConfigError(f"{source}: must be name=url,name=url,…; {part!r} is not name=url")
        members[name] = distinct_urls([*members.get(name, ()), checked_url(url, source)])
    return members
