"""The state format that a command or a replicated record needs.

Members reject records with unknown fields, so a field that is added to a replicated record must be
marked with ``since``. It is then encoded only if it differs from its default, and a command that
uses it is not proposed before the cluster has that format.
"""

from functools import cache
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import inspect

from kvstore.store.commands import Body, Kind
from kvstore.version import BASELINE_FORMAT


class Need(NamedTuple):
    """A state format, and the feature that needs it, as an error names it."""

    state_format: int
    feature: str


NO_NEED: Final = Need(0, "")
BASELINE: Final = Need(BASELINE_FORMAT, "writes")
"""The format that code outside the state machine assumes. An older cluster raises itself to it."""

BEFORE_BASELINE: Final = frozenset(
    {
        Kind.CLUSTER_VERSION,
        Kind.PUBLISH_MEMBER,
        Kind.ALARM,
        Kind.COMPACT,
        Kind.LEASE_EXPIRE,
        Kind.LEASE_CHECKPOINT,
        Kind.AUTH_TOKEN,
    }
)
"""The kinds that do not wait for ``BASELINE``. Every format has them, and a member needs them to
start, to protect its disk, to time leases, and to let readers log in."""

SINCE_FORMAT: Final[dict[Kind, Need]] = {}
"""The command kinds that need a later format than ``BASELINE``."""


def encode_body(kind: Kind, body: Body) -> tuple[msgspec.Raw, Need]:
    """Encode a body in the oldest form that holds it, and return what it needs."""
    form, need = oldest_form(body)
    return msgspec.Raw(_encode(form)), max(need, SINCE_FORMAT.get(kind, NO_NEED))


def oldest_form(value: object) -> tuple[Any, Need]:
    """Return an encodable value without its unused newer fields, and what the used ones need."""
    if isinstance(value, list | tuple):
        forms = [oldest_form(each) for each in value]
        return [form for form, _ in forms], max([need for _, need in forms], default=NO_NEED)
    if not isinstance(value, msgspec.Struct) or not _has_newer_fields(type(value)):
        return value, NO_NEED
    values, newer = list(msgspec.structs.astuple(value)), newer_fields(type(value))
    while (last := newer.get(len(values) - 1)) is not None and values[-1] == last.default:
        values.pop()
    form, need = oldest_form(values)
    return form, max(need, NO_NEED if last is None else last.need)


class NewerField(NamedTuple):
    """A field that is marked with ``since``."""

    default: object
    need: Need


_encode: Final = msgspec.msgpack.Encoder().encode


@cache
def newer_fields(record: type) -> dict[int, NewerField]:
    """Return the fields that are marked with ``since``, by position."""
    fields = {}
    for position, field in enumerate(_fields(record)):
        extra = field.type.extra if isinstance(field.type, inspect.Metadata) else None
        if extra and "since" in extra:
            factory = field.default_factory
            default = field.default if factory is msgspec.NODEFAULT else factory()
            fields[position] = NewerField(default, Need(extra["since"], field.name))
    return fields


@cache
def _has_newer_fields(record: type) -> bool:
    return any(newer_fields(each) for each in nested_records(record))


def nested_records(record: type) -> list[type]:
    """Return a record type and all record types that it can contain."""
    records = [record]
    pending = [field.type for field in _fields(record)]
    while pending:
        match pending.pop():
            case inspect.StructType(cls=nested, fields=fields) if nested not in records:
                records.append(nested)
                pending += [field.type for field in fields]
            case inspect.Metadata(type=inner) | inspect.CollectionType(item_type=inner):
                pending.append(inner)
            case inspect.UnionType(types=inner_types) | inspect.TupleType(item_types=inner_types):
                pending += inner_types
    return records


def _fields(record: type) -> tuple[inspect.Field, ...]:
    described = inspect.type_info(record)
    assert isinstance(described, inspect.StructType), "records are structs"
    return described.fields
