"""The checks that keep a change from harming the known readers of its documents."""

import shlex
from collections.abc import AsyncIterator, Callable, Sequence

from kvstore import types as t
from kvstore.changes.consequences import KeyChanges, Reader
from kvstore.changes.consequences.reader import checked
from kvstore.changes.errors import conflict, how_to_force, is_too_large
from kvstore.changes.host import Host
from kvstore.client.lowlevel import is_unknown_call
from kvstore.errors import ErrorKind, KvError
from kvstore.types import NoticeKind, calls
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_bytes, escape_text, some_of


async def reader_notices(
    host: Host,
    writes: KeyChanges,
    on_result: Callable[[t.PolicyValidateResponse], None] = lambda _: None,
) -> list[t.Notice]:
    """Describe what writes do to readers. A reader that cannot be checked is only a warning.

    ``on_result`` receives the member's response, for the keys that would unmask a secret, and for
    the types that a plain put should record, which the notices assume.
    """
    if not (writes.puts or writes.deletes):
        return []
    return await checked(
        NoticeKind.READER, "whether this breaks a reader", _effects(host, writes, on_result)
    )


async def _effects(
    host: Host, writes: KeyChanges, on_result: Callable[[t.PolicyValidateResponse], None]
) -> AsyncIterator[str | t.Notice]:
    reader = Reader(host.send)
    request = t.PolicyValidateRequest(
        writes.puts,
        writes.deletes,
        hints=writes.hints,
        # The planner has checked the types of a plan.
        types_only=not writes.is_planned,
        readers_only=writes.is_planned,
        lists_broken=True,
        document=writes.document,
    )
    try:
        response = await host.send(calls.POLICY_VALIDATE, request, idempotent=True)
    except KvError as error:
        is_unread = is_too_large(error) and not await known_readers(reader, request.common_prefix)
        if is_unknown_call(error) or is_unread:
            return
        raise
    on_result(response)
    for text in response.mistyped:
        yield t.Notice.warning(NoticeKind.WRONG_TYPE, escape_text(text))
    for text in response.broken:
        yield t.Notice.warning(NoticeKind.BROKEN_READER, escape_text(text))
    for text in response.unmasked:
        yield t.Notice.warning(NoticeKind.UNMASKS_SECRET, escape_text(text))
    for text in response.warnings:
        yield escape_text(text)
    if not writes.deletes:
        return
    # A direct write does not wait for the instances' reports, which would say this.
    deletions = KeyChanges(deletes=writes.deletes)
    for layer in await host.file_layers(request.common_prefix):
        if keys := await deletions.under(reader, layer):
            names = some_of([escape_bytes(key[len(layer) :]) for key in keys])
            yield t.Notice.warning(
                NoticeKind.DELETED_FILE,
                f"'kvstore run --dir' delivers {names}: a file leaves with its last key, even if "
                "it was there before the import, but links and files that differed or were edited "
                "stay; to list those afterward, run: "
                f"kvstore rollout status {shlex.quote(escape_bytes(layer))}",
            )


def check_unbroken(request: t.ChangeRequest, response: t.ChangeResponse) -> None:
    """Turn the notices about readers whose document becomes unreadable into a rejection."""
    broken = [each for each in response.notices if each.kind == NoticeKind.BROKEN_READER]
    if broken:
        response.notices = [each for each in response.notices if each not in broken]
        more = f", and {len(broken) - 1} more would break" if broken[1:] else ""
        detail = f"{broken[0].text}. Nothing was written{more}; to write it anyway"
        raise conflict(ErrorKind.BREAKS_READER, f"{detail}, {how_to_force(request)}")


def check_types(request: t.ChangeRequest, response: t.ChangeResponse) -> None:
    """Turn the notices about puts that do not fit the types of their keys into a rejection."""
    mistyped = [each for each in response.notices if each.kind == NoticeKind.WRONG_TYPE]
    if mistyped:
        response.notices = [each for each in response.notices if each not in mistyped]
        more = ", and other values do not fit either" if mistyped[1:] else ""
        detail = f"{mistyped[0].text}. Nothing was written{more}; to write it anyway"
        raise conflict(ErrorKind.WRONG_TYPE, f"{detail}, {how_to_force(request)}")


async def check_atomic(
    host: Host, request: t.ChangeRequest, keys: Sequence[bytes], transactions: int
) -> None:
    """Reject several transactions if a known reader could see the state between them."""
    limit, advice = "", " raise the members' --max-request-bytes,"
    if len(keys) > t.BATCH_CHANGES_MAX:
        limit, advice = f" of at most {t.BATCH_CHANGES_MAX:,} keys", ""
    for each in await known_readers(Reader(host.send), common_prefix(keys)):
        layers = tuple(each.prefixes)
        if any(key.startswith(layers) for key in keys):
            raise conflict(
                ErrorKind.PARTIAL_UPDATE,
                f"it needs {transactions} transactions, and {escape_text(each.display_name)} reads "
                f"{' + '.join(map(escape_bytes, layers))}. Nothing was written; make the change in "
                f"parts{limit} that are each valid,{advice} or {how_to_force(request)}",
            )


async def known_readers(reader: Reader, prefix: bytes) -> list[t.ConfigReader]:
    """List the readers of any key under a prefix, with the reporting instances."""
    request = t.ConfigReadersRequest(prefix, with_instances=True)
    return (await reader.read_extension(request, t.ConfigReadersResponse)).readers
