"""The warning header, as for a value that does not have the type of its key."""

import encodings.unicode_escape  # noqa: F401 - its first use may find no free file descriptor
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import PutRequest

WARNING: Final = "X-Kvstore-Warning"
_HEADER_BYTES_MAX: Final = 600


def warning_headers(warnings: Sequence[str]) -> bytes:
    """Return a header for each warning. Characters other than printable ASCII are escaped."""
    escaped = [each.encode("unicode_escape")[:_HEADER_BYTES_MAX] for each in warnings]
    return b"".join(b"%b: %b\r\n" % (WARNING.encode(), text) for text in escaped)


def with_warnings(response: HttpResponse, warnings: Sequence[str]) -> HttpResponse:
    """Add a header for each warning."""
    return replace(response, head=response.head + warning_headers(warnings))


async def with_type_warnings(
    response: HttpResponse, service: Service, puts: Sequence[PutRequest], caller: CallContext
) -> HttpResponse:
    """Add the warnings about puts that the caller was authorized to make."""
    warnings = await response_to(service.types.check, puts, caller)
    return with_warnings(response, warnings)
