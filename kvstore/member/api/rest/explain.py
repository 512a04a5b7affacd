"""The body of ``GET /v1/config?explain``, which ``kvstore explain -w json`` prints too."""

from collections.abc import Iterator

import msgspec
from msgspec import UNSET
from msgspec.structs import asdict

from kvstore import types as t
from kvstore.member.api.rest.fields import Maybe, Timestamp
from kvstore.member.api.rest.serialize import format_time, sliced


class _Origin(msgspec.Struct, kw_only=True):
    value: msgspec.Raw
    type: str
    masked: Maybe[bool] = UNSET
    key: str
    revision: int
    time: Timestamp | None
    user: Maybe[str] = UNSET
    message: Maybe[str] = UNSET
    commit: Maybe[str] = UNSET


class ConfigProperty(_Origin, kw_only=True):
    """A value of a merged document, the key that provides it, and the values that it overrides."""

    name: str
    path: list[str]
    merged_keys: Maybe[list[str]] = UNSET
    overrides: list[_Origin]


class _Difference(msgspec.Struct):
    name: str
    difference: str
    first: Maybe[ConfigProperty] = UNSET
    against: Maybe[ConfigProperty] = UNSET


class ConfigExplanation(msgspec.Struct):
    """The properties of a merged document, or with `against`, its differences from another."""

    revision: int
    warnings: list[str]
    properties: Maybe[list[ConfigProperty]] = UNSET
    differences: Maybe[list[_Difference]] = UNSET


def explanation_body(response: t.ConfigExplainResponse, *, is_comparison: bool) -> Iterator[bytes]:
    """Encode an explanation in bounded slices."""
    head = ConfigExplanation(response.revision, response.warnings)
    if is_comparison:
        head.differences = []
        return sliced(head, map(_difference, response.differences))
    head.properties = []
    return sliced(head, map(_property, response.properties))


def _difference(item: t.PropertyDifference) -> _Difference:
    first, against = (UNSET if it is None else _property(it) for it in (item.first, item.against))
    return _Difference(item.name, item.difference, first, against)


def _property(item: t.ExplainedProperty) -> ConfigProperty:
    assert item.origin is not None, "the member sets the origin"
    return ConfigProperty(
        **asdict(_origin(item.origin)),
        name=".".join(item.path),
        path=item.path,
        merged_keys=[key.decode() for key in item.merged_keys] or UNSET,
        overrides=list(map(_origin, item.overrides)),
    )


def _origin(origin: t.ValueOrigin) -> _Origin:
    return _Origin(
        value=msgspec.Raw(origin.value),
        type=origin.type,
        masked=origin.masked or UNSET,
        key=origin.key.decode(),
        revision=origin.revision,
        time=format_time(origin.time),
        user=origin.user or UNSET,
        message=origin.message or UNSET,
        commit=origin.commit or UNSET,
    )
