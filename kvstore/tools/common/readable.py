"""The parts of a prefix that the user may read, for lists that show those instead of failing."""

from kvstore.changes.permissions import DENIED
from kvstore.client import Client, KvError, Store
from kvstore.client.lowlevel import is_unknown_call
from kvstore.client.models import range_of
from kvstore.store.auth.ranges import Coverage


def readable_ranges(store: Store, prefix: str) -> list[tuple[bytes, bytes]]:
    """Return the ranges under a prefix that the user may read."""
    whole = range_of(prefix)
    client = Client.of(store.transport)
    try:
        client.get(*whole, count_only=True)
    except KvError as error:
        if error != DENIED:
            raise
    else:
        return [whole]
    try:
        grants = client.whoami().grants
    except KvError as error:
        if not is_unknown_call(error):
            raise
        return []
    readable = Coverage((it.key, it.range_end) for it in grants if it.access != "write")
    return [(start, end or whole[1]) for start, end in readable.within(whole)]
