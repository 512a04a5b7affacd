"""The check for stored files that cannot be read. It sees only what its user may read."""

from collections.abc import Iterable, Iterator
from itertools import accumulate
from typing import Final

from kvstore.client import Client, Store
from kvstore.documents.keys import CHECKED_PUTS_MAX
from kvstore.documents.properties import variable_property
from kvstore.documents.values import DEPTH_MAX
from kvstore.errors import KvError
from kvstore.tools.doctor.models import Problem, warning
from kvstore.types import SYSTEM_PREFIX, PolicyValidateRequest, PutRequest, SearchPlace, calls
from kvstore.util.quoting import escape_text

KEYS_MAX: Final = 50_000
SUSPECTS_MAX: Final = 1024
"""How many names are compared, and how many colliding ones a member then checks."""
SHOWN_MAX: Final = 5


def check_documents(client: Client) -> Iterator[Problem]:
    """Name the stored files in which a plain put has made two keys collide."""
    problems: list[str] = []
    try:
        store = Store(client.transport)
        with store.search("/", place=SearchPlace.KEYS, limit=KEYS_MAX) as hits:
            keys = [hit.key_bytes for hit in hits if not hit.key_bytes.startswith(SYSTEM_PREFIX)]
        puts = [PutRequest(key, ignore_value=True) for key in _suspects(keys)]
        for start in range(0, len(puts), CHECKED_PUTS_MAX):
            request = PolicyValidateRequest(puts[start : start + CHECKED_PUTS_MAX], types_only=True)
            problems += client.call(calls.POLICY_VALIDATE, request).warnings
    except KvError:
        return
    if problems:
        shown = map(escape_text, problems[:SHOWN_MAX])
        yield warning(
            id="unreadable-documents",
            title="Some stored files cannot be read, so their services may fail to start",
            advice=f"{'. '.join(shown)}. Delete the key, or store the file again.",
            command="kvstore del KEY",
            runbook="docs/reference/programs.md#dotted-names",
        )


def _suspects(keys: Iterable[bytes]) -> list[bytes]:
    """Return the keys whose names collide with others, and those that override a whole file."""
    suspects: dict[bytes, None] = {}
    earlier: set[bytes] = set()
    spellings: dict[str, bytes] = {}
    for key in sorted(keys):
        first = spellings.setdefault(variable_property(key.decode(errors="replace")), key)
        if first != key and not _is_same_list(first, key):
            suspects |= {first: None, key: None}
        for above in accumulate(key.split(b"/", DEPTH_MAX)[:-1], lambda a, b: a + b"/" + b):
            if above in earlier:
                suspects[above] = None
            elif above + b"/" in earlier:
                suspects[key] = None
        earlier.add(key)
    return list(suspects)[:SUSPECTS_MAX]


def _is_same_list(first: bytes, second: bytes) -> bool:
    return b"[" in first and second.startswith(first[: first.index(b"[") + 1])
