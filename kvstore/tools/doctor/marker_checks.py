"""The check for type markers. It runs in the client, and sees only what its user may read."""

from collections.abc import Iterator

from kvstore.client import Store
from kvstore.documents.type_markers import SEARCH_TEXT, is_marker
from kvstore.errors import KvError
from kvstore.health.models import Problem, warning
from kvstore.types import SYSTEM_PREFIX, SearchPlace
from kvstore.util.quoting import escape_bytes


def check_markers(store: Store, skipped: list[str]) -> Iterator[Problem]:
    """Explain how to remove type markers, if there are any. A failure is added to ``skipped``."""
    try:
        with store.search(SEARCH_TEXT, place=SearchPlace.KEYS) as hits:
            keys = (hit.key_bytes for hit in hits if not hit.key_bytes.startswith(SYSTEM_PREFIX))
            example = next(filter(is_marker, keys), None)
    except KvError as error:
        skipped.append(f"type markers ({error.message})")
        return
    if example is None:
        return
    advice = (
        "Programs that read a whole prefix, such as Traefik and confd, may reject these keys. To "
        "remove them and keep the types, apply each file again with --force, or export its prefix "
        "and apply that with --force."
    )
    yield warning(
        id="type-markers",
        title=f"Some files have type markers, such as {escape_bytes(example)}",
        advice=advice,
        command="kvstore apply --force --prefix PREFIX FILE",
        runbook="docs/reference/documents.md#type-markers",
    )
