"""The console's listings that no single call returns, read with the caller's permissions.

Bytes are base64, and no response has a value.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.changes.send import Send
from kvstore.client.prefix_history import read_pages
from kvstore.documents.planning.listing import Listing, stored_hints
from kvstore.errors import ConfigError
from kvstore.health.rollout_checks import check_rejections
from kvstore.member.api.rest.request import bad_request
from kvstore.types import calls

KEYS_MAX: Final = 100_000
"""The most stored keys that a request reads. ``static/lib/listing.js`` has the same limit."""


class _Version(msgspec.Struct):
    prefix: bytes
    revision: int = 0


async def hints(body: bytes, send: Send) -> list[tuple[bytes, str]]:
    """Return the hints of a prefix's keys at a revision, with their type markers folded in.

    Raises:
        KvError: The request is invalid, or a read failed.
    """
    try:
        version = msgspec.json.decode(body, type=_Version)
    except ValueError as error:
        raise bad_request(str(error)) from None
    request = t.PrefixStateRequest(version.prefix, version.revision, reveal=True)
    state = await read_pages(send, request, _check_count)
    return [(key, hint.encode()) for key, hint in stored_hints(Listing.of(state)).items()]


def _check_count(keys: Sequence[t.PastKey]) -> None:
    if len(keys) > KEYS_MAX:
        raise ConfigError(f"more than {KEYS_MAX:,} keys are stored: choose a longer prefix")


async def rejections(send: Send) -> object:
    """Return ``doctor``'s finding about the instances that reject their values, if there is one."""
    return list(check_rejections(await send(calls.ROLLOUT_STATUS, t.RolloutStatusRequest())))
