"""Error bodies with the fields of a member's REST errors."""

import encodings.unicode_escape  # noqa: F401 - its first use may find no free file descriptor

import msgspec

from kvstore.errors import GENERAL_KINDS, Code


class _Message(msgspec.Struct):
    message: str


def error_body(code: Code, message: str, advice: str, title: str = "", *, kind: str = "") -> bytes:
    """Encode an error. The title defaults to the name of the code."""
    title = title or code.name.replace("_", " ").capitalize()
    fields = {"error": message, "message": message, "code": int(code)}
    return msgspec.json.encode(
        fields | {"kind": kind or GENERAL_KINDS[code], "title": title, "detail": advice}
    )


def message_of(body: bytes) -> str:
    """Return the start of an error's message as printable ASCII, for a header or the log."""
    try:
        message = msgspec.json.decode(body, type=_Message).message
    except msgspec.DecodeError:
        return "the response has no error message"
    return message[:500].encode("unicode_escape").decode()
