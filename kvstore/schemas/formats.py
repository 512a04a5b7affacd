"""The values of JSON Schema's ``format`` keyword that ``check_formats`` checks.

The jsonschema library silently accepts most formats unless optional packages are installed, so
members could disagree.
"""

import datetime
import ipaddress
import re
from collections.abc import Callable
from typing import Final
from urllib.parse import urlsplit

# Possessive quantifiers keep every match linear, since ``re`` cannot be interrupted.
_DATE: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_HOUR_MINUTE: Final = r"(?:[01][0-9]|2[0-3]):[0-5][0-9]"
_TIME: Final = re.compile(
    rf"{_HOUR_MINUTE}:(?:[0-5][0-9]|60)(?:\.[0-9]++)?(?:[Zz]|[+-]{_HOUR_MINUTE})"
)
_DURATION: Final = re.compile(
    r"P(?:[0-9]++W|(?=.)(?:[0-9]++Y)?(?:[0-9]++M)?(?:[0-9]++D)?"
    r"(?:T(?=.)(?:[0-9]++H)?(?:[0-9]++M)?(?:[0-9]++(?:\.[0-9]++)?S)?)?)"
)
_LABEL: Final = re.compile(r"(?!-)[A-Za-z0-9-]{1,63}(?<!-)")
_ATOM: Final = r"[A-Za-z0-9!#$%&'*+/=?^_`{|}~-]++"
_MAILBOX: Final = re.compile(rf'{_ATOM}(?:\.{_ATOM})*+|"(?:[ !#-\[\]-~]|\\[ -~])*+"')
_URI_TEXT: Final = re.compile(r"(?:[A-Za-z0-9._~:/?#\[\]@!$&'()*+,;=-]++|%[0-9A-Fa-f]{2})*+")
_SCHEME: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*+:")
_UUID: Final = re.compile(r"[0-9A-Fa-f]{8}(?:-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}")
_HOSTNAME_LENGTH_MAX: Final = 253


def _parses(parse: Callable[[str], object], text: str) -> bool:
    try:
        parse(text)
    except ValueError:
        return False
    return True


def _is_date(text: str) -> bool:
    return bool(_DATE.fullmatch(text)) and _parses(datetime.date.fromisoformat, text)


def _is_date_time(text: str) -> bool:
    return _is_date(text[:10]) and text[10:11] in ("T", "t") and bool(_TIME.fullmatch(text[11:]))


def _is_hostname(text: str) -> bool:
    name = text.removesuffix(".")
    return len(name) <= _HOSTNAME_LENGTH_MAX and all(map(_LABEL.fullmatch, name.split(".")))


def _is_email(text: str) -> bool:
    mailbox, _, domain = text.rpartition("@")
    if domain.startswith("[") and domain.endswith("]"):
        is_domain = _parses(ipaddress.ip_address, domain[1:-1].removeprefix("IPv6:"))
    else:
        is_domain = _is_hostname(domain)
    return is_domain and bool(_MAILBOX.fullmatch(mailbox))


def _is_uri_reference(text: str) -> bool:
    return bool(_URI_TEXT.fullmatch(text)) and _parses(lambda uri: urlsplit(uri).port, text)


FORMATS: Final[dict[str, Callable[[str], object]]] = {
    "date": _is_date,
    "date-time": _is_date_time,
    "duration": _DURATION.fullmatch,
    "email": _is_email,
    "hostname": _is_hostname,
    "ipv4": lambda text: _parses(ipaddress.IPv4Address, text),
    "ipv6": lambda text: "%" not in text and _parses(ipaddress.IPv6Address, text),
    "time": _TIME.fullmatch,
    "uri": lambda text: _SCHEME.match(text) and _is_uri_reference(text),
    "uri-reference": _is_uri_reference,
    "uuid": _UUID.fullmatch,
}
"""The check for each format, whose result is true for a valid string (Validation §7.3)."""
