"""A prefix as an ordinary YAML file, for ``edit --prefix`` and ``export --format document``."""

from kvstore.documents.editing.stored import ShapeError, document_keys, stored_text, stored_tree
from kvstore.documents.hints import NO_HINT
from kvstore.documents.layers import EXTENSIONS
from kvstore.documents.lookalikes import apparent_type
from kvstore.documents.planning.listing import KeyPolicies, Listing, stored_layer
from kvstore.errors import ConfigError
from kvstore.types import is_secret_value
from kvstore.util.quoting import escape_bytes, some_of


def document_text(
    prefix: bytes, listing: Listing, policies: KeyPolicies, *, reveal: bool = False
) -> bytes:
    """Return the stored text, with masks. Raises ``ConfigError`` if the keys form no document."""
    try:
        tree = stored_tree(prefix, document_keys(prefix, listing))
        return stored_text(prefix, tree, policies, "yaml", reveal=reveal)
    except ShapeError as error:
        raise ConfigError(f"{escape_bytes(prefix)} is not one document: {error}") from None


def document_file(
    prefix: bytes, listing: Listing, policies: KeyPolicies, *, reveal: bool = False
) -> tuple[bytes, list[str]]:
    """Return a file for ``apply``, and warnings about the values whose types it cannot show.

    Raises:
        ConfigError: No such file can hold the keys.
    """
    _, values, hints = stored_layer(document_keys(prefix, listing))
    masked = {key for key in values if not reveal and is_secret_value(policies, key, values[key])}
    if prefix in values and prefix not in hints:
        if len(values) > 1 or prefix in masked:
            raise ConfigError(
                f"{escape_bytes(prefix)} is a file that is stored whole, and has overrides or is "
                "secret: use --format yaml"
            )
        return values[prefix], []
    untyped = [
        escape_bytes(key)
        for key, value in values.items()
        if not (hints.get(key, NO_HINT).kind or key in masked) and _may_be_typed(key, value)
    ]
    warning = (
        f"{some_of(untyped)}: stored without a type; if you edit it or apply this file elsewhere, "
        "the quotes make it a string, so remove them if readers need another type"
    )
    return document_text(prefix, listing, policies, reveal=reveal), [warning] if untyped else []


def _may_be_typed(key: bytes, value: bytes) -> bool:
    """Check whether an untyped value can get a type from its name, or from an earlier layer."""
    is_file = key.decode(errors="replace").lower().endswith(EXTENSIONS)
    return is_file or value.startswith((b"[", b"{")) or bool(apparent_type(value))
