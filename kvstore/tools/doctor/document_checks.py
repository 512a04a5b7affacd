"""The checks for documents that cannot be read. They see only what their user may read."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from kvstore.client import Client, Store
from kvstore.client.lowlevel import is_unknown_call
from kvstore.documents.keys import possible_prefixes
from kvstore.errors import ErrorKind, KvError
from kvstore.health.models import Problem, warning
from kvstore.tools.undefined_readers import describe_unknown, find_undefined
from kvstore.types import SYSTEM_PREFIX, CheckRequest, SearchPlace, calls
from kvstore.types.readers import FAILING_SECONDS, ConfigReader
from kvstore.util.quoting import command, counted, escape_bytes, escape_text, some_of

KEYS_MAX: Final = 50_000
FOLDERS_MAX: Final = 4096
"""How many keys are listed, and how many of their folders a member then checks."""
FOLDERS_PER_REQUEST: Final = 8
"""A member builds each folder's document, which must not outlast the request's timeout."""
SHOWN_MAX: Final = 5


def check_documents(client: Client, skipped: list[str]) -> Iterator[Problem]:
    """Name each prefix whose stored file a plain put has made unreadable in some format.

    The files that cannot be checked are described in ``skipped``.
    """
    problems: list[str] = []
    try:
        store = Store(client.transport)
        with store.search("/", place=SearchPlace.KEYS, limit=KEYS_MAX) as hits:
            keys = [hit.key_bytes for hit in hits if not hit.key_bytes.startswith(SYSTEM_PREFIX)]
        folders = _folders(keys)
        if hits.more or len(folders) > FOLDERS_MAX:
            skipped.append(f"stored files beyond {KEYS_MAX:,} keys or {FOLDERS_MAX:,} folders")
            del folders[FOLDERS_MAX:]
        for start in range(0, len(folders), FOLDERS_PER_REQUEST):
            problems += _problems_of(client, folders[start : start + FOLDERS_PER_REQUEST])
    except KvError as error:
        is_old = is_unknown_call(error)
        cause = "the member runs an older release; upgrade it" if is_old else error.message
        skipped.append(f"stored files ({cause})")
    if problems:
        shown = list(map(escape_text, problems[:SHOWN_MAX]))
        if len(problems) > SHOWN_MAX:
            shown.append(f"This also affects {len(problems) - SHOWN_MAX} more")
        yield warning(
            id="unreadable-documents",
            title="Some stored files cannot be read, so their services may fail to start",
            advice=f"{'. '.join(shown)}. Correct or delete the key, or store the file again.",
            command="kvstore del KEY",
            runbook="docs/reference/documents.md#plain-puts",
        )


def check_readers(readers: Sequence[ConfigReader], unix_seconds: float) -> Iterator[Problem]:
    """Name the documents that their readers cannot get, which agents replace with copies."""
    oldest = (unix_seconds - FAILING_SECONDS) * 1000
    failing = [each for each in readers if each.failed and each.time > oldest]
    if not failing:
        return
    documents = dict.fromkeys(
        f"{' + '.join(map(escape_bytes, each.prefixes))} as {each.format}" for each in failing
    )
    yield warning(
        id="readers-failing",
        title=f"/v1/config has no valid document for {counted(len(failing), 'reader')}",
        advice=f"This affects {some_of(list(documents))}. These services start from an agent's "
        "copy, or not at all. Request the URL from a member to see the error, and correct or "
        "restore the keys.",
        command=f"kvstore readers {command(failing[0].prefixes[0])}",
        runbook="docs/runbooks/rollouts.md#kvstoredocumentunreadable",
    )


def check_definitions(store: Store, readers: Sequence[ConfigReader]) -> Iterator[Problem]:
    """Give the commands that define the services whose readers writes are not checked for."""
    if not (undefined := find_undefined(store, readers)):
        return
    causes = []
    if documents := [
        " + ".join(map(escape_bytes, it.layers)) for it in undefined if not it.service
    ]:
        causes.append(
            f"No service definition covers {some_of(documents)}. Define each one that a service "
            "reads."
        )
    defined = (each for each in undefined if each.service)
    if formats := {f"{each.service} as {it.format}" for each in defined for it in each.readers}:
        causes.append(
            "Clients read a service in a format that its definition does not list: "
            f"{escape_text(some_of(sorted(formats)))}. Add each format that the service needs."
        )
    unknown = describe_unknown(chain.from_iterable(each.unknown for each in undefined))
    commands = list(dict.fromkeys(each.command for each in undefined))
    yield warning(
        id="readers-undefined",
        title=f"Writes are not checked for the readers of {counted(len(undefined), 'document')}",
        advice=f"{' '.join(causes)}{unknown} To hide a reader that is gone, run "
        "'kvstore readers PREFIX --forget ADDRESS'.",
        command=" && ".join(commands[:SHOWN_MAX]),
        runbook="docs/reference/documents.md#readers",
    )


def _folders(keys: Iterable[bytes]) -> list[bytes]:
    """Return the folders that may be a file's prefix, the outermost first."""
    folders = {*possible_prefixes(key) for key in keys}
    return sorted(folders, key=lambda folder: (folder.count(b"/"), folder))


def _problems_of(client: Client, folders: Sequence[bytes]) -> list[str]:
    """Ask a member about some folders, skipping those that the user may not read."""
    try:
        findings = client.call(calls.CHECK, CheckRequest(folders=list(folders))).findings
        return [each.text for each in findings]
    except KvError as error:
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            raise
    if half := len(folders) // 2:
        return _problems_of(client, folders[:half]) + _problems_of(client, folders[half:])
    return []
