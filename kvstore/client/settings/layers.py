"""The prefixes that configuration is read from."""

from __future__ import annotations

from kvstore.client.recipes.config_feed import ConfigView
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.documents.keys import completed_prefix, is_folder_marker

__all__ = ["describe_violations", "is_folder_marker", "layer_prefix"]


def layer_prefix(prefix: Data) -> bytes:
    """Complete a prefix that ends with a name, so that ``shop`` does not match ``shopping/``."""
    return completed_prefix(as_bytes("prefix", prefix))


def describe_violations(view: ConfigView) -> str:
    """Describe the policy rules that a view violates, or return an empty string."""
    return "; ".join(
        f"{each.key.decode(errors='backslashreplace')}{each.location}: {each.message}"
        for each in view.violations
    )
