"""The body that registers a service instance: an address, or a JSON object with one."""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Annotated, Any, ClassVar, Final

import msgspec

from kvstore.member.api.rest.bodies import EXAMINED_BYTES_MAX, Body, RejectedBodyError, decode_body
from kvstore.types.health_check import as_stored
from kvstore.types.service_instance import parse_instance
from kvstore.util.text_encoding import TextError, decode_text

CHECKED_VALUES_MAX: Final = 16_384
CHECKED_VALUE_BYTES_MAX: Final = 512
"""Registrations up to this size are validated once, rather than at every heartbeat."""

_ADDRESS: Final = re.compile(r"""[^\s"']+""")


class Registration(Body, omit_defaults=True):
    """An instance's registration."""

    address: str
    weight: Annotated[int, msgspec.Meta(ge=0)] | None = None
    zone: str | None = None
    version: str | None = None
    tags: list[str] | None = None
    protocol: str | None = None
    health: str | None = None
    health_host: str | None = None
    health_port: int | None = None
    health_interval: float | str | None = None
    health_timeout: float | str | None = None
    metadata: dict[str, str] | None = None
    draining: bool | None = None

    example: ClassVar = {"address": "10.0.0.7:8080", "tags": ["primary"], "health": "/healthz"}


_decode: Final = msgspec.json.Decoder(Registration).decode


def value_to_store(body: bytes) -> bytes:
    """Return the value of an instance's key.

    Raises:
        ValueError: Gateways would ignore the registration. This names only its first problem.
    """
    return (_cached_value if len(body) <= CHECKED_VALUE_BYTES_MAX else _value)(body)


def _value(body: bytes) -> bytes:
    body = decode_text(body, "the body").encode()
    record = _decode(body) if _is_object(body) else Registration(body.decode())
    if not _ADDRESS.fullmatch(record.address) or not record.address.isprintable():
        raise ValueError(
            "the body must be an address such as 10.0.0.7:8080, without spaces, quotes or line "
            "breaks, or a JSON object with such an 'address'"
        )
    if b"health" in body and (converted := as_stored(record)) != record:
        body = msgspec.json.encode(converted)
    parse_instance("", "", body.decode())
    return body


_cached_value: Final = lru_cache(CHECKED_VALUES_MAX)(_value)


def _is_object(body: bytes) -> bool:
    return body.lstrip().startswith(b"{")


def registration_problems(body: bytes) -> list[str]:
    """Return the problems of each field of a JSON object."""
    try:
        body = decode_text(body, "the body").encode()
    except TextError:
        return []
    if not _is_object(body):
        return []
    problems = []
    try:
        decode_body(body, Registration)
    except RejectedBodyError as error:
        problems = error.problems
    try:
        fields = msgspec.json.decode(body) if len(body) <= EXAMINED_BYTES_MAX else {}
    except ValueError, RecursionError:
        return problems
    return [*_value_problems(fields), *problems]


def _value_problems(fields: dict[str, Any]) -> Iterator[str]:
    """Add one field at a time to a valid registration, and omit those that fail."""
    valid = Registration.example
    for name in Registration.__struct_fields__:
        if name not in fields:
            continue
        candidate = valid | {name: fields[name]}
        try:
            _value(msgspec.json.encode(candidate))
        except msgspec.ValidationError, RecursionError:
            continue  # ``decode_body`` reports wrong types.
        except ValueError as error:
            yield str(error)
        else:
            valid = candidate
