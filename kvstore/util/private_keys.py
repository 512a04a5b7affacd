"""Detection of PEM private keys, which are confidential even without a secret policy."""

import re
from typing import Final

LABEL_END: Final = b"PRIVATE KEY"
"""Every private key contains this text."""

# A label (RFC 7468 §2), such as "RSA PRIVATE KEY", and then base64 or a header of an encrypted or
# OpenPGP key. In a quoted string, the line break between them is escaped.
# The console has the same pattern in static/lib/private_keys.js.
_PRIVATE_KEY = re.compile(
    rb"-----BEGIN [A-Z0-9 ]{0,32}PRIVATE KEY(?: BLOCK)?-----"
    rb"(?:\s|\\[rn]?){0,256}+"
    rb"(?:[A-Za-z0-9+/]{16}|Proc-Type:|Version:|Comment:)"
)
_WHOLE_KEY = re.compile(
    rb"(%s.*?(?:-----END [A-Z0-9 ]{0,32}PRIVATE KEY(?: BLOCK)?-----|\Z))" % _PRIVATE_KEY.pattern,
    re.DOTALL,
)


def contains_private_key(value: bytes) -> bool:
    """Return whether a value has a PEM private key anywhere, such as after a certificate.

    A comment that only mentions a key's first line does not count.
    """
    return _PRIVATE_KEY.search(value) is not None


def any_private_key(*values: bytes | None) -> bool:
    """Return whether any side of a change has a private key. None is a missing value."""
    return any(contains_private_key(value) for value in values if value)


def split_at_private_keys(value: bytes) -> list[bytes]:
    """Return a value's other text at the even indexes, and its private keys at the odd ones.

    A key without its last line extends to the end of the value.
    """
    return _WHOLE_KEY.split(value)
