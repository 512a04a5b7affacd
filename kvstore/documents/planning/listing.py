"""The stored state that a plan is based on."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from kvstore.documents.hints import NO_HINT, Hint, in_document_order
from kvstore.documents.layers import Layer
from kvstore.types import SYSTEM_PREFIX, KeyVersion, Policy, PrefixStateResponse
lazy from kvstore.documents.parsing.leaves import Leaf
lazy from kvstore.documents.schema_shape import Shape


class StoredValue(Protocol):
    """One version of a key, such as the client's ``Item`` or the API's ``KeyVersion``."""

    @property
    def value(self) -> bytes:
        """The value."""

    @property
    def revision(self) -> int:
        """The revision at which it was written."""

    @property
    def lease(self) -> int:
        """The ID of the attached lease, or 0."""


class KeyPolicies(Protocol):
    """The policies of a prefix's keys."""

    @property
    def has_secrets(self) -> bool:
        """Whether any of the policies masks values."""

    def match(self, key: bytes) -> Policy:
        """Return the policy with the longest matching prefix, or else one without rules."""

    def is_secret(self, key: bytes) -> bool:
        """Check whether the value of a key must be masked."""

    def secret_prefix(self, key: bytes) -> bytes | None:
        """Return the longest prefix of a key that has a secret policy, if any."""

    def shape_of(self, prefix: bytes) -> Shape:
        """Return the types that the schemas give the document of a prefix."""


class Listing(NamedTuple):
    """A prefix's unreserved keys and their hints at one revision, and why some may be missing."""

    revision: int
    items: Mapping[bytes, StoredValue]
    warnings: Sequence[str] = ()
    hints: Mapping[bytes, str] = frozendict()

    @classmethod
    def of(cls, state: PrefixStateResponse) -> Listing:
        """Convert a state that has the keys of all its pages."""
        versions: dict[bytes, KeyVersion] = {
            each.key: each.past
            for each in state.keys
            if each.past and not each.past.deleted and not each.key.startswith(SYSTEM_PREFIX)
        }
        hints = {key: version.hint for key, version in versions.items() if version.hint}
        return cls(state.revision, versions, state.warnings, hints)


def stored_layer(listing: Listing) -> Layer:
    """Return the values and hints by full key. Type markers have become hints."""
    return Layer.of(b"", {key: item.value for key, item in listing.items.items()}, listing.hints)


def stored_hints(listing: Listing) -> Mapping[bytes, Hint]:
    """Return the hints of the listed keys, with their type markers folded in."""
    return stored_layer(listing).hints


def stored_leaves(prefix: bytes, listing: Listing) -> list[Leaf]:
    """Return the listed keys in the order of their document."""
    _, values, hints = stored_layer(listing)
    return [
        Leaf.of_key(key[len(prefix) :], values[key], hints.get(key, NO_HINT))
        for key in in_document_order(values, hints)
    ]
