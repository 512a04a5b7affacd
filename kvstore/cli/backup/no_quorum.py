"""Advice for a backup that fails because the cluster has no quorum."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from kvstore.errors import Code, KvError
from kvstore.tools.common.hints import hint_for

_ADVICE: Final = (
    "A backup needs a quorum. If a majority is lost, save a survivor's data instead: stop it, and "
    "copy its data directory. 'kvstore recover DIR' creates a cluster from that copy"
)


@contextmanager
def survivor_advice() -> Iterator[None]:
    """Add the advice to the hint of any error that an outage causes."""
    try:
        yield
    except KvError as error:
        hint = hint_for(error).removesuffix(".")
        if error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED) and _ADVICE not in hint:
            error.hint = f"{hint}. {_ADVICE}" if hint else _ADVICE
        raise
