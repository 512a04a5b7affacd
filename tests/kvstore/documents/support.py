"""Helpers that parse documents into keys."""

from kvstore.documents.parsing.reader import read_file


def keys_in(name: str, text: str | bytes, prefix: bytes | None = b"", **options) -> dict[str, str]:
    data = text.encode() if isinstance(text, str) else text
    document = read_file(data, name, prefix=prefix, **options).document
    return {(document.prefix + key).decode(): val.decode() for key, val in document.values.items()}
