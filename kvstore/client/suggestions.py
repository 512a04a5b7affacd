"""Advice for the method names that users bring from other client libraries."""

from typing import Final

_EQUIVALENTS: Final = {
    **dict.fromkeys(("get_prefix", "get_all", "list", "keys", "range", "scan"), "items(prefix)"),
    **dict.fromkeys(("set", "write"), "put(key, value)"),
    **dict.fromkeys(("read", "exists"), "get(key), which returns None for a missing key"),
    **dict.fromkeys(
        ("cas", "compare_and_set", "compare_and_swap", "replace"),
        "put(key, value, if_revision=item.revision)",
    ),
    **dict.fromkeys(("create", "put_if_not_exists", "setnx"), "put(key, value, if_revision=0)"),
    **dict.fromkeys(("incr", "increment"), "add(key, amount)"),
    **dict.fromkeys(("watch_prefix", "subscribe"), "watch(prefix)"),
    **dict.fromkeys(("discover", "service", "services"), "instances(service)"),
    **dict.fromkeys(("config", "get_config", "load_config"), "settings()"),
    "transaction": "txn()",
}


def missing_attribute(store: object, name: str) -> AttributeError:
    """Return the error for an unknown attribute, naming the equivalent method if there is one."""
    advice = f"; use {_EQUIVALENTS[name]}" if name in _EQUIVALENTS else ""
    return AttributeError(f"{type(store).__name__!r} object has no attribute {name!r}{advice}")
