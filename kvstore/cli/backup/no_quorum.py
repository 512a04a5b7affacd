"""The revision that a backup must include, and advice for when no quorum can confirm it."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from kvstore.client import Client
from kvstore.errors import Code, KvError
from kvstore.tools.common.hints import hint_for
from kvstore.types import ResponseHeader

_ADVICE: Final = (
    "A backup needs a quorum. If a majority is lost, save a survivor's data instead, with "
    "'kvstore snapshot save --allow-stale FILE'. If you cannot log in, stop it, and copy its data "
    "directory. 'kvstore recover DIR' creates a cluster from that copy"
)
_STALE_ADVICE: Final = (
    "Logging in with a password needs a quorum, even with --allow-stale. If a majority is lost, "
    "stop a survivor, and copy its data directory. 'kvstore recover DIR' creates a cluster from "
    "that copy"
)


def confirmed_header(client: Client) -> ResponseHeader:
    """Return the cluster's ID and revision.

    The read is linearizable, because a partitioned member would return stale values.
    """
    header = client.get(b"\0").header
    assert header is not None, "a response has a header"
    return header


@contextmanager
def survivor_advice(*, allows_stale: bool = False) -> Iterator[None]:
    """Add the advice to the hint of any error that an outage causes."""
    advice = _STALE_ADVICE if allows_stale else _ADVICE
    try:
        yield
    except KvError as error:
        hint = hint_for(error).removesuffix(".")
        if error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED) and advice not in hint:
            error.hint = f"{hint}. {advice}" if hint else advice
        raise
