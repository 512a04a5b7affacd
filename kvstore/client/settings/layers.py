"""The prefixes that configuration is read from."""

from __future__ import annotations

from kvstore.client.recipes.config_feed import ConfigView
from kvstore.client.transport.json_codec import Data, as_bytes


def layer_prefix(prefix: Data) -> bytes:
    """Complete a prefix that ends with a name, so that ``shop`` does not match ``shopping/``."""
    name = as_bytes("prefix", prefix)
    return name + b"/" if name[-1:].isalnum() or not name[-1:].isascii() else name


def is_folder_marker(key: bytes, value: bytes) -> bool:
    """Return whether a relative key is one of the empty keys that Consul marks folders with."""
    return not value and key[-1:] in (b"", b"/")


def describe_violations(view: ConfigView) -> str:
    """Describe the policy rules that a view violates, or return an empty string."""
    return "; ".join(
        f"{each.key.decode(errors='backslashreplace')}{each.location}: {each.message}"
        for each in view.violations
    )
