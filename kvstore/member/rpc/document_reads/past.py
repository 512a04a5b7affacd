"""The layers of a document as they were at a past revision or time."""

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from kvstore import types as t
from kvstore.documents.keys import is_lock_key
from kvstore.errors import ErrorKind
from kvstore.member.rpc.backend import Backend
from kvstore.schemas.checker import checks_values

type ReadState = Callable[[t.PrefixStateRequest], Awaitable[t.PrefixStateResponse]]
"""Makes the call as the reader, who therefore needs its permissions."""


class PastLayers(NamedTuple):
    """Some layers at one revision.

    Attributes:
        versions: The version of each item, by full key.
        warnings: Why the retained history may lack deleted keys.
    """

    revision: int
    layers: list[t.ConfigLayer]
    versions: dict[bytes, t.KeyVersion]
    warnings: list[str]


async def read_past(
    backend: Backend, read: ReadState, prefixes: Sequence[bytes], revision: int, time: int
) -> PastLayers:
    """Read layers at a revision, or else at a time in Unix milliseconds.

    Raises:
        KvError: A layer is not known or not permitted, or they are too large.
    """
    past, size_bytes = PastLayers(0, [], {}, []), 0
    policies = backend.machine.policies
    for prefix in prefixes:
        layer = t.ConfigLayer(prefix)
        request = t.PrefixStateRequest(prefix, revision, time, reveal=True)
        while True:
            page = await read(request)
            past.warnings.extend(page.warnings)
            for each in page.keys:
                key, version = each.key, each.past
                assert version is not None, "only existing keys are listed"
                if is_lock_key(key, version.lease) and checks_values(policies.rules(key)):
                    continue
                name, is_secret = key[len(prefix) :], policies.is_secret(key)
                layer.items.append(t.ConfigItem(name, version.value, is_secret, version.hint))
                past.versions[key] = version
                size_bytes += len(key) + len(version.value)
            if size_bytes > backend.config.response_bytes_max:
                raise ErrorKind.RESPONSE_TOO_LARGE.error()
            if not page.next_key:
                break
            request = t.PrefixStateRequest(
                prefix, page.revision, from_key=page.next_key, reveal=True
            )
        past.layers.append(layer)
        # For a compacted time, each layer has the revision of its own last change.
        past = past._replace(revision=max(past.revision, page.revision))
        if time and page.revision >= backend.machine.store.oldest_revision:
            # The time may be in the future, and the next layer must not be newer.
            revision, time = page.revision, 0
    return past
