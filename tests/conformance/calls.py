"""Generated calls, with revisions that are resolved against each server when sent."""

import base64
import json
from typing import Any, Final

import msgspec

from kvstore.types.schema import json_name

WATCH: Final = "/watch"
LOGIN: Final = "/auth/authenticate"
ROOT: Final = {"name": "root", "password": "rootpw"}
"""Root's password never changes, so that root-only calls remain possible."""


class Revision(msgspec.Struct, frozen=True):
    """A revision relative to the current one or, with ``from_start``, to the sequence's first."""

    offset: int
    from_start: bool = False


class Call(msgspec.Struct, frozen=True):
    """One request.

    Args:
        path: The URL path under ``/v3``.
        body: A JSON tree with placeholders, in which bytes are sent as base64. A streaming call has
            a list of trees.
        user: The user whose latest token is sent; "" for no token.
        raw: Bytes appended to the body verbatim, or sent alone if the body is None.
        other_names: Whether to use the alternative names of the path and fields.
    """

    path: str
    body: Any = msgspec.field(default_factory=dict)
    user: str = ""
    raw: bytes = b""
    other_names: bool = False

    @property
    def url_path(self) -> str:
        """Return the full URL path."""
        return ("/v3beta" if self.other_names else "/v3") + self.path

    def payload(self, present: int, start: int) -> bytes:
        """Encode the request body for a server with the given revisions."""
        requests = self.body if isinstance(self.body, list) else [self.body]
        trees = [self._resolved(tree, present, start) for tree in requests if tree is not None]
        strings = [json.dumps(tree, separators=(",", ":")).encode() for tree in trees]
        return b"\n".join(strings) + self.raw

    def _resolved(self, tree: Any, present: int, start: int) -> Any:
        if isinstance(tree, bytes):
            return base64.b64encode(tree).decode()
        if isinstance(tree, Revision):
            return str(max((start if tree.from_start else present) + tree.offset, 1))
        if isinstance(tree, dict):
            return {
                json_name(name) if self.other_names else name: self._resolved(value, present, start)
                for name, value in tree.items()
            }
        if isinstance(tree, list):
            return [self._resolved(value, present, start) for value in tree]
        return tree
