"""Protection against other sites that write with a browser's password, certificate or cookie."""

from typing import Final

from msgspec.structs import replace
from multidict import CIMultiDict

from kvstore.routes.errors import GatewayError
from kvstore.routes.table.cors import ANY_ORIGIN
from kvstore.routes.table.matchers import shown
from kvstore.routes.table.policy import Policy
from kvstore.shared.http.origins import OTHER_SITES, foreign_origin, is_read
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.http.upgrades import offered_protocols

_OTHER_SITES: Final = frozenset(site.encode() for site in OTHER_SITES)


def text_headers(head: RequestHead) -> CIMultiDict[str]:
    """Return a request's headers in the form that the rules for origins read."""
    return CIMultiDict(
        (name.decode("latin-1"), value.decode("latin-1")) for name, value in head.headers
    )


def forgery_error(head: RequestHead, policy: Policy) -> GatewayError | None:
    """Return an error for a write or an upgrade from another origin that the route does not list.

    As in CORS, ``*`` does not extend to credentials.
    """
    # Most of a signed-in browser's requests end here, before their headers are converted.
    if head.first(b"origin") is None and head.first(b"sec-fetch-site") not in _OTHER_SITES:
        return None
    headers = text_headers(head)
    text = foreign_origin(headers)
    is_safe = head.method == b"OPTIONS" or is_read(head.method.decode(), headers)
    if text is None or (is_safe and not offered_protocols(head.headers, head.minor)):
        return None
    origin = text.encode("latin-1")
    cors = policy.cors
    if cors and replace(cors, origins=cors.origins - {ANY_ORIGIN}).allows(origin):
        return None
    return GatewayError(
        403,
        "Cross-origin request rejected",
        f"A page on {shown(origin)} may not write with the browser's password, certificate or "
        "cookie. List it in the route's cors.origins, or send an API key or a token.",
    )
