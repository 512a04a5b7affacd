"""Finds the credentials that consumers' files would revoke, although they may never have had them.

Commands and the console add API keys and passwords to the stored document, and not to its file.
"""

from collections.abc import Callable, Iterator, Mapping

from kvstore.client import Item
from kvstore.errors import ConfigError
from kvstore.routes.callers.consumer import ConsumerDocument, read_consumer
from kvstore.routes.parsing.consumer_editor import ID_DIGITS, added_days
from kvstore.types.prefixes import CONSUMERS_TEXT
from kvstore.util.quoting import escape_text, some_of
from kvstore.util.text_encoding import decode_stored


def credentials_problem(
    stored: Mapping[str, Item | None],
    documents: Mapping[str, bytes | None],
    is_from_git: Callable[[Item], bool],
) -> str:
    """Say which credentials the documents lack, and the fix, or return an empty string.

    If a file in Git had the stored version, a commit has removed them on purpose.
    """
    wanted = {
        key: read_consumer(key.removeprefix(CONSUMERS_TEXT), data)
        for key, data in documents.items()
        if key.startswith(CONSUMERS_TEXT) and data is not None
    }
    # A key may move to another consumer's file.
    listed = {each.digest for document in wanted.values() for each in document.keys}
    lost = []
    for key, document in wanted.items():
        item = stored[key]
        if item and (names := [*_lacking(item, document, listed)]) and not is_from_git(item):
            lost += [escape_text(f"{name} of consumer {document.consumer.name}") for name in names]
    if not lost:
        return ""
    return (
        f"the files lack {some_of(lost)}, whose clients would be locked out. Copy the credentials "
        "into the file from 'kvstore gateway get consumers/NAME', or delete the file to leave the "
        "consumer unchanged. To revoke them, pass --force"
    )


def _lacking(item: Item, wanted: ConsumerDocument, listed: set[bytes]) -> Iterator[str]:
    """Name the stored credentials that a file omits, except those that it evidently replaces."""
    try:
        old = read_consumer(wanted.consumer.name, item.value)
    except ConfigError:
        return  # An invalid consumer admits nobody.
    if old.password and not wanted.password:
        yield "the password"
    added = added_days(decode_stored(item.value, item.key))
    for key in old.keys:
        if key.digest not in listed and (key.digest in added or not wanted.keys):
            yield f"API key {key.digest.hex()[:ID_DIGITS]}"
