"""A member's successful response to ``GET /v1/config``."""

import hashlib
from typing import Final

import msgspec

REVISION: Final = "X-Kvstore-Revision"
EMPTY_PREFIX: Final = "X-Kvstore-Empty-Prefix"
WARNING: Final = "X-Kvstore-Warning"


class _Layer(msgspec.Struct):
    prefix: str
    items: list[msgspec.Raw]


class _View(msgspec.Struct):
    """The body of a response without ``format``, which has no ETag."""

    digest: str
    layers: list[_Layer]


class Document(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The headers and body of a successful response."""

    headers: list[tuple[str, str]]
    body: bytes

    def header(self, name: str) -> str:
        """Return a header's first value, or an empty string."""
        return next(iter(self.header_values(name)), "")

    def header_values(self, name: str) -> list[str]:
        """Return all values of a header."""
        return [value for each, value in self.headers if each.lower() == name.lower()]

    @property
    def revision(self) -> int:
        """The revision at which a member read the document."""
        return int(self.header(REVISION) or 0)

    def empty_layers(self) -> frozenset[str]:
        """Return the encoded prefixes that have no keys."""
        if view := self._view():
            return frozenset(layer.prefix for layer in view.layers if not layer.items)
        return frozenset(self.header_values(EMPTY_PREFIX))

    def digest(self) -> bytes:
        """Return a hash of everything but the revision."""
        headers = [each for each in self.headers if each[0].lower() != REVISION.lower()]
        view = self._view()
        content = self.body if view is None else view.digest.encode()
        return hashlib.sha256(msgspec.json.encode(headers) + content).digest()

    def _view(self) -> _View | None:
        try:
            return None if self.header("ETag") else msgspec.json.decode(self.body, type=_View)
        except msgspec.DecodeError:
            return None
