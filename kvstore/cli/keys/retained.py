"""``get --time`` for a time that only a policy's retained history still covers."""

from datetime import datetime

import kvstore.types as t
from kvstore.cli.common.consequences import print_warnings
from kvstore.client import Client, prefix_end
from kvstore.errors import KvError
from kvstore.types import calls
from kvstore.util.quoting import escape_text


def read_retained(
    client: Client, request: t.RangeRequest, moment: datetime, compacted: KvError
) -> t.RangeResponse:
    """Read a key or a prefix as it was at a compacted time.

    Raises:
        KvError: ``compacted``, if the request is another kind of range, or no policy covers it.
    """
    is_plain = request == t.RangeRequest(
        request.key,
        request.range_end and prefix_end(request.key),
        request.limit,
        serializable=request.serializable,
        keys_only=request.keys_only,
        count_only=request.count_only,
    )
    if not is_plain:
        raise compacted
    read = t.PrefixStateRequest(
        request.key, time=max(int(moment.timestamp() * 1000), 1), reveal=True
    )
    pairs: list[t.KeyValue] = []
    while True:
        try:
            page = client.call(calls.PREFIX_STATE, read)
        except KvError as error:
            raise compacted from error
        print_warnings(list(map(escape_text, page.warnings)))
        pairs += [
            _pair(each.key, each.past, keys_only=request.keys_only)
            for each in page.keys
            if each.past and (request.range_end or each.key == request.key)
        ]
        if not (page.next_key and request.range_end):
            break
        read = t.PrefixStateRequest(request.key, page.revision, from_key=page.next_key, reveal=True)
    shown = [] if request.count_only else pairs[: max(request.limit, 0) or None]
    return t.RangeResponse(page.header, shown, 0 < len(shown) < len(pairs), len(pairs))


def _pair(key: bytes, past: t.KeyVersion, *, keys_only: bool) -> t.KeyValue:
    value = b"" if keys_only else past.value
    return t.KeyValue(
        key=key,
        create_revision=past.create_revision,
        mod_revision=past.revision,
        version=past.version,
        value=value,
        lease=past.lease,
    )
