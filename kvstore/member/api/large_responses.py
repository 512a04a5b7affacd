"""The size check that decides whether a response is encoded in time slices."""

from typing import Any

from msgspec import Struct
from msgspec.structs import astuple

from kvstore.types import KeyValue


def is_long(message: Struct, records_max: int, bytes_max: int) -> bool:
    """Return whether a message exceeds one slice, by record count or by total value size."""
    for value in astuple(message):
        if isinstance(value, list):
            if value and _is_long_list(value, records_max, bytes_max):
                return True
        elif isinstance(value, Struct) and is_long(value, records_max, bytes_max):
            return True
    return False


def _is_long_list(items: list[Any], records_max: int, bytes_max: int) -> bool:
    if len(items) > records_max:
        return True
    if isinstance(items[0], KeyValue):
        return len(items) > 1 and sum([len(item.value) for item in items]) > bytes_max
    return any(isinstance(item, Struct) and is_long(item, records_max, bytes_max) for item in items)
