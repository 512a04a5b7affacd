"""The value formats that a policy can require, whose parsers the RPC layer may not import."""

from typing import Final

lazy from kvstore.routes.parsing.document_types import READERS, validation_error


def _check_gateway_document(key: bytes, value: bytes) -> str:
    """Return why a gateway would reject a document. Other keys may hold anything."""
    is_document = key.startswith(tuple(prefix.encode() for prefix in READERS))
    return validation_error(key, value) if is_document else ""


FORMATS: Final = {"gateway": _check_gateway_document}
"""The check for each value of ``Policy.format``."""
