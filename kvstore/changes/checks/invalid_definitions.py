"""Keeps a change from storing a service's definition that its readers would reject."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check, ErrorFinding
from kvstore.errors import KvError
from kvstore.types.definitions import DEFINITIONS, written_definition

KIND: Final = "invalid_definition"


async def _invalid(change: Change) -> AsyncIterator[t.Notice]:
    try:
        for put in change.writes.puts:
            if put.key.startswith(DEFINITIONS):
                written_definition(put)
    except KvError as error:
        yield ErrorFinding.of(KIND, error)


CHECK: Final = Check(_invalid, prefixes=(DEFINITIONS,))
