"""Text in the shape of a PEM private key."""

from typing import Final

BODY: Final = "c2VjcmV0" * 2
"""Every line of a key begins with this."""


def private_key(lines: int = 1, last: str = "AAAA") -> str:
    """Return a key of some length. Keys with another ``last`` line differ only at their end."""
    body = f"{BODY * 4}\n" * lines
    return f"-----BEGIN PRIVATE KEY-----\n{body}{BODY}{last}\n-----END PRIVATE KEY-----\n"
