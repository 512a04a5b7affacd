"""A write that replaces only the version that was read."""

from collections.abc import Callable
from typing import NamedTuple

from kvstore.changes.client import run_change
from kvstore.changes.send import send_batch
from kvstore.client import Item, Store, op
from kvstore.client.lowlevel import run
from kvstore.client.models import item_of
from kvstore.types import BatchRequest, ChangeRequest, PutRequest, RequestOp


class Saved(NamedTuple):
    """The result of a compare-and-swap.

    Attributes:
        revision: The revision of the write, or 0 if the key had changed.
        newer: The key's current item after a conflict, or None if it does not exist.
    """

    revision: int
    newer: Item | None


def save(
    store: Store,
    key: bytes,
    value: bytes,
    old: Item | None,
    change: Callable[[BatchRequest], ChangeRequest] | None = None,
) -> Saved:
    """Store a value and keep the key's lease, if the key still matches ``old`` (None: absent).

    With ``change``, which builds its request, the engine checks and makes the write.
    """
    # The API rejects ignore_lease for a key that does not exist.
    put = PutRequest(key=key, value=value, ignore_lease=old is not None)
    when = [op.at_revision(key, old.revision if old is not None else 0)]
    batch = BatchRequest(when, [RequestOp(request_put=put)], [op.get(key)])
    if change is None:
        done = run(send_batch(store.transport.invoke, batch))
    else:
        result = run_change(store.transport, change(batch)).result
        assert result is not None, "a batch has a result"
        done = result
    assert done.header is not None, "response has no header"
    if done.succeeded:
        return Saved(done.header.revision, None)
    read = done.responses[0].response_range
    return Saved(0, item_of(read.kvs[0]) if read and read.kvs else None)
