"""The parameters that identify an instance, in its reads and in its reports."""

from collections.abc import Sequence
from typing import Annotated, Final

from kvstore import types as t
from kvstore.member.api.rest.query import Query, Syntax
from kvstore.member.api.rest.request import bad_request


def decode_name(value: bytes, _: str = "") -> str:
    """Decode a name, session or digest. Raises ``KvError`` unless it is UTF-8."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise bad_request("instance names, sessions and digests must be UTF-8") from None


Name = Annotated[str, Syntax(decode_name, {"type": "string"})]
_PREFIXES: Final = Syntax(
    lambda values, _: values,
    {"type": "array", "items": {"type": "string"}, "minItems": 1, "examples": [["config/shop/"]]},
    repeats=t.INSTANCE_PREFIXES_MAX,
)


class ReporterQuery(Query, frozen=True):
    """The layers that an instance reads, and its session."""

    prefix: Annotated[
        Sequence[bytes], _PREFIXES, "a prefix to read; repeat it for layers, of which the last wins"
    ] = ()
    session: Annotated[Name, "a random string that changes when the instance restarts"] = ""
