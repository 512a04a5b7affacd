"""The rules that keep a change to the keys that its prefix names."""

from kvstore.errors import Code, KvError


def check_all_keys(prefix: bytes, *, all_keys: bool, spelling: str) -> None:
    """Require a separate request for all keys, because an unset variable gives an empty prefix.

    Args:
        prefix: The prefix of a change that can delete keys.
        all_keys: Whether the caller asked for all keys.
        spelling: How the caller asks for them, such as ``--all``.

    Raises:
        KvError: The prefix is empty without ``all_keys``, or is not empty with it.
    """
    if all_keys and prefix:
        message = f"{spelling} selects all keys: omit either it or the prefix"
        raise KvError(Code.INVALID_ARGUMENT, message)
    if not all_keys and not prefix:
        raise KvError(
            Code.INVALID_ARGUMENT,
            "the prefix is empty, which would select all keys: name a prefix, "
            f"or use {spelling} if you mean all keys",
        )
