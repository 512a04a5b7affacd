"""Asks a member what a change does to the documents that services read."""

from collections.abc import AsyncIterator
from typing import Final

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check
from kvstore.changes.consequences import KeyChanges, Reader
from kvstore.changes.errors import is_too_large
from kvstore.client.lowlevel import is_unknown_call
from kvstore.errors import KvError
from kvstore.types import NoticeKind, calls
from kvstore.util.quoting import command, escape_bytes, some_of


async def _effects(change: Change) -> AsyncIterator[t.Notice]:
    writes = change.writes
    request = t.CheckRequest(
        [*writes.puts, *map(t.PutRequest, change.marks)],
        writes.deletes,
        writes.hints,
        is_planned=change.draft is not None,
        document=change.draft.plan.prefix if change.draft and change.draft.is_document else b"",
    )
    try:
        response = await change.host.send(calls.CHECK, request, idempotent=True)
    except KvError as error:
        # etcd lacks the call, and has no readers either.
        is_lacking = is_unknown_call(error) or is_too_large(error)
        if is_lacking and not await known_readers(change.reader, request.common_prefix):
            return
        raise
    change.hints = response.hints
    for each in response.findings:
        yield each
    async for each in _deleted_files(change, request.common_prefix):
        yield each


async def _deleted_files(change: Change, prefix: bytes) -> AsyncIterator[t.Notice]:
    """Warn as the instances' reports would, for which a direct write does not wait."""
    deletions = KeyChanges(deletes=change.writes.deletes)
    for layer in await change.host.file_layers(prefix) if deletions.deletes else ():
        if keys := await deletions.under(change.reader, layer):
            names = some_of([escape_bytes(key[len(layer) :]) for key in keys])
            yield t.Notice.warning(
                NoticeKind.DELETED_FILE,
                f"'kvstore run --dir' delivers {names}: a file leaves with its last key, even if "
                "it was there before the import, but links and files that differed or were edited "
                "stay; to list those afterward, run: "
                f"{command('kvstore', 'rollout', 'status', layer)}",
            )


async def known_readers(reader: Reader, prefix: bytes) -> list[t.ConfigReader]:
    """List the readers of any key under a prefix, with the reporting instances."""
    request = t.ConfigReadersRequest(prefix, with_instances=True)
    return (await reader.read_extension(request, t.ConfigReadersResponse)).readers


CHECK: Final = Check(_effects, question="whether this breaks a reader")
