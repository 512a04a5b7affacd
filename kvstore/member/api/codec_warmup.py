"""Codec warm-up at startup."""

from typing import Final

from kvstore.member.api.grpc import decode as grpc_decode
from kvstore.member.api.grpc import encode as grpc_encode
from kvstore.member.api.json import decode as json_decode
from kvstore.member.api.json import encode as json_encode
from kvstore.types.calls import CALLS
from kvstore.types.schema import with_nested

_BUSY_SERVICES: Final = ("etcdserverpb.KV", "etcdserverpb.Lease", "etcdserverpb.Watch")


def make_plans() -> None:
    """Decode or encode an empty message of each type that the busy services use.

    Codecs build a plan for each type on first use, which would delay the first requests. The plans
    of the other services would take two megabytes, and most members use few of them.
    """
    rows = [row for row in CALLS if row.service in _BUSY_SERVICES]
    for message in with_nested(row.request for row in rows):
        grpc_decode.decode(message, b"")
        json_decode.decode(message, b"{}")
    for message in with_nested(row.response for row in rows):
        grpc_encode.encode(message())
        json_encode.encode(message())
