"""Writes a plan that exceeds one transaction, never overwriting concurrent changes.

A command may send a transaction twice, but its conditions hold only once.
"""

from collections.abc import Sequence
from typing import Final

from kvstore import types as t
from kvstore.changes.errors import keys_changed
from kvstore.changes.host import Host
from kvstore.changes.reads import read_listing
from kvstore.changes.send import send_batch
from kvstore.documents.planning.changes import PlannedChange, batch_of, in_batches, size_of
from kvstore.documents.planning.listing import Listing
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_bytes

OPERATIONS_MAX: Final = 128
BYTES_MAX: Final = 1024 * 1024
"""Initial batch limits for a plan that must be split: the server defaults, or slightly less."""
ATTEMPTS_MAX: Final = 3
"""How often a batch with busy keys is tried before it is halved."""

type Changes = Sequence[PlannedChange]


async def split(host: Host, changes: Changes) -> list[Changes]:
    """Split changes into transactions that the server accepts. Nothing is written.

    Raises:
        KvError: A value is too large.
    """
    operations_max, bytes_max = OPERATIONS_MAX, BYTES_MAX
    while True:
        batches = in_batches(changes, operations_max, bytes_max)
        for batch in (max(batches, key=size_of), max(batches, key=len)):
            if error := await host.size_error(batch_of(batch, _conditions(batch))):
                break
        else:
            return batches
        if batch[0].subject == batch[-1].subject:
            error.hint = f"{escape_bytes(batch[0].key)} is too large: {error.hint}"
            raise error
        operations_max, bytes_max = max(operations_max // 2, 1), bytes_max // 2


async def write_all(host: Host, batches: Sequence[Changes]) -> int:
    """Run the transactions in order, and return the revision of the last.

    Raises:
        KvError: Keys have changed. The message says how much was written.
    """
    for batch in batches:
        if not (await _send(host, [], batch))[0]:
            await _check_done(host, batch, "nothing was written")
    host.progress(0, len(batches))
    revision = 0
    for done, batch in enumerate(batches):
        succeeded, revision = await _send(host, batch, batch)
        if not succeeded:
            # An earlier attempt may have succeeded, and its response was lost.
            applied = f"{done} of {len(batches)} transactions were applied"
            await _check_done(host, batch, applied if done else "nothing was written")
        host.progress(done + 1, len(batches))
    return revision


async def write_unchanged(host: Host, batches: Sequence[Changes], skipped: set[bytes]) -> int:
    """Like ``write_all``, but add the keys that have changed to ``skipped``, and write the rest."""
    host.progress(0, len(batches))
    revision = 0
    for done, batch in enumerate(batches, 1):
        revision = await _write_unchanged(host, batch, skipped)
        host.progress(done, len(batches))
    return revision


async def _write_unchanged(host: Host, batch: Changes, skipped: set[bytes]) -> int:
    revision = 0
    for _ in range(ATTEMPTS_MAX):
        succeeded, revision = await _send(host, batch, batch)
        if succeeded:
            return revision
        listing = await _read(host, batch)
        pending = _pending(batch, listing)
        # A key's markers go with it.
        skipped.update(it.subject for it in pending if not it.is_current(listing.items.get(it.key)))
        batch = [change for change in pending if change.subject not in skipped]
        if not batch:
            return revision
    subjects = {change.subject for change in batch}
    if len(subjects) == 1:
        skipped |= subjects
        return revision
    # A smaller batch is quicker to check, and has fewer keys that can change concurrently.
    halves = in_batches(batch, (len(subjects) + 1) // 2, BYTES_MAX)
    return max([await _write_unchanged(host, half, skipped) for half in halves])


async def _send(host: Host, changes: Changes, guarded: Changes) -> tuple[bool, int]:
    response = await send_batch(host.send, batch_of(changes, _conditions(guarded)))
    assert response.header is not None, "response has no header"
    return response.succeeded, response.header.revision


def _conditions(changes: Changes) -> list[t.Compare]:
    return [change.condition() for change in changes]


async def _check_done(host: Host, batch: Changes, progress: str) -> None:
    """Raise an error unless every change in the batch is already in the store."""
    listing = await _read(host, batch)
    if _pending(batch, listing):
        changed = [each.key for each in batch if not each.is_current(listing.items.get(each.key))]
        raise keys_changed(changed, progress)


async def _read(host: Host, batch: Changes) -> Listing:
    listing, _ = await read_listing(host, common_prefix([change.key for change in batch]))
    return listing


def _pending(batch: Changes, listing: Listing) -> list[PlannedChange]:
    """Return the changes that are not in the store yet."""
    items, hints = listing.items, listing.hints
    return [it for it in batch if not it.is_done(items.get(it.key), hints.get(it.key, ""))]
