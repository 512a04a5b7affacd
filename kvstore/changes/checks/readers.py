"""Asks a member what a change does to the documents that services read."""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.check import Change, Check
from kvstore.changes.consequences import KeyChanges
from kvstore.changes.consequences.reader import checked
from kvstore.changes.host import Host
from kvstore.errors import ErrorKind, KvError
from kvstore.types import NoticeKind, calls
from kvstore.util.quoting import command, escape_bytes, escape_text, some_of
lazy from kvstore.changes.errors import is_too_large
lazy from kvstore.client.lowlevel import is_unknown_call
lazy from kvstore.documents.keys import is_folder_marker


async def _effects(change: Change) -> AsyncIterator[t.Notice]:
    writes = change.writes
    request = t.CheckRequest(
        [*writes.puts, *map(t.PutRequest, change.marks)],
        writes.deletes,
        writes.hints,
        is_planned=change.draft is not None or change.has_types,
        document=change.draft.plan.prefix if change.draft and change.draft.is_document else b"",
        is_rollout=change.is_rollout,
    )
    try:
        response = await change.host.send(calls.CHECK, request, idempotent=True)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            # The caller may not write these keys either, which the store reports.
            return
        if not (is_unknown_call(error) or is_too_large(error)):
            raise
        response = await _without_documents(change.host, request, error)
    change.hints, change.retyped = response.hints, response.retyped
    for each in (*response.findings, *map(_retyped_notice, response.retyped)):
        yield each
    if response.is_unfinished:
        raise ErrorKind.CHECK_TIMED_OUT.error()
    files = _deleted_files(change, request.common_prefix)
    for each in await checked(NoticeKind.DELETED_FILE, "which files this deletes", files):
        yield each


async def _without_documents(
    host: Host, request: t.CheckRequest, error: KvError
) -> t.CheckResponse:
    """Check a change that exceeds one request, or whose server lacks the call, as etcd does."""
    findings = await _masking_in_parts(host, request) if is_too_large(error) else []
    # Such a change takes several transactions, which ``size.py`` rejects if they have a reader.
    if any(not each.is_layout for each in await host.readers(request.common_prefix)):
        text = f"cannot check {CHECK.question}: {escape_text(error.message)}"
        findings.append(t.Notice.warning(NoticeKind.UNCHECKED, text))
    return t.CheckResponse(findings=findings)


async def _masking_in_parts(host: Host, request: t.CheckRequest) -> list[t.Notice]:
    """Halve a request's puts until they fit. The store rejects a single one that is too large."""
    findings: list[t.Notice] = []
    half = len(request.puts) // 2
    for puts in (request.puts[:half], request.puts[half:]):
        keys = {put.key for put in puts}
        hints = [each for each in request.hints if each.key in keys]
        part = replace(request, puts=puts, deletes=[], hints=hints, masking_only=True)
        try:
            findings += (await host.send(calls.CHECK, part, idempotent=True)).findings
        except KvError as error:
            if is_unknown_call(error):
                break
            if not is_too_large(error):
                raise
            findings += await _masking_in_parts(host, part) if len(puts) > 1 else []
    return findings


def _retyped_notice(hint: t.KeyHint) -> t.Notice:
    text = (
        f"{escape_bytes(hint.key)} has its type from a value that this change removes, so the "
        "change records that type"
    )
    return t.Notice.info(NoticeKind.PLAN, text)


async def _deleted_files(change: Change, prefix: bytes) -> AsyncIterator[t.Notice]:
    """Warn as the instances' reports would, for which a direct write does not wait."""
    deletions = KeyChanges(deletes=change.writes.deletes)
    for layer in await _surprising_layers(change, prefix) if deletions.deletes else ():
        deleted = await deletions.under(change.reader, layer)
        keys = [it for it, (old, _) in deleted.items() if not is_folder_marker(it, old or b"")]
        if leaving := await _leaving(change, layer, [key.removeprefix(layer) for key in keys]):
            names = some_of(list(map(escape_bytes, leaving)))
            yield t.Notice.warning(
                NoticeKind.DELETED_FILE,
                f"'kvstore run --dir' delivers {names}: a file leaves with its last key, even if "
                "it was there before the import, but links and files that differed or were edited "
                "stay; to list those afterward, run: "
                f"{command('kvstore', 'rollout', 'status', layer)}",
            )


async def _leaving(change: Change, layer: bytes, names: list[bytes]) -> list[bytes]:
    """Omit the deleted files that every reader of a layer still gets from another one."""
    readers = await change.host.readers(layer) if names else ()
    files = (each for each in readers if each.format == t.FILES_FORMAT and layer in each.prefixes)
    deletions = KeyChanges(deletes=change.writes.deletes)
    staying: set[bytes] = set()
    for index, layers in enumerate(dict.fromkeys(tuple(each.prefixes) for each in files)):
        supplied: set[bytes] = set()
        for other in (each for each in layers if each != layer):
            request = t.RangeRequest(other + min(names), other + max(names) + b"\0", keys_only=True)
            # A layer that cannot be read leaves the warning in place.
            with suppress(KvError):
                stored = (await change.reader.page(request)).kvs
                deleted = await deletions.under(change.reader, other)
                supplied |= {it.key.removeprefix(other) for it in stored if it.key not in deleted}
        staying = staying & supplied if index else supplied
        if not staying:
            break
    return [each for each in names if each not in staying]


async def _surprising_layers(change: Change, prefix: bytes) -> Sequence[bytes]:
    """Return the layers of files in which a deletion may do more or less than its author expects.

    Reverting an import removes the files that were there before it, even if ``run`` is stopped now.
    Any other deletion means to remove its file, and surprises only if a running instance keeps the
    file. A rollout names such files itself.
    """
    layers = await change.host.file_layers(prefix)
    if not layers or change.request.revert is not None:
        return layers
    if change.is_rollout:
        return ()
    instances = (each for each in await change.host.readers(prefix) if each.is_instance)
    running = {*each.prefixes for each in instances if each.format == t.FILES_FORMAT}
    return [each for each in layers if each in running]


CHECK: Final = Check(_effects, question="whether this breaks a reader")
