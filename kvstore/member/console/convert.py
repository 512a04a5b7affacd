"""Conversion between configuration files and the console's list of keys.

The console shares this code with ``kvstore apply`` and ``kvstore export``, so all three agree on
what a file means. A conversion never writes to the store.
"""

import asyncio
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

import msgspec

from kvstore.errors import Code, ConfigError
from kvstore.member.api.response import HttpResponse, HttpStatusError
from kvstore.member.api.rest.request import bad_request
from kvstore.member.console.static_files import GUARDS
lazy from kvstore.documents.lookalikes import apparent_type
lazy from kvstore.documents.parsing.key_file import Document, write_document
lazy from kvstore.documents.parsing.placeholders import placeholder_problem
lazy from kvstore.documents.parsing.reader import (
    FORMATS,
    FileSyntaxError,
    MissingPrefixError,
    read_file,
)
lazy from kvstore.documents.planning.baseline import Stamp
lazy from kvstore.member.console.consumer_keys import KEY_RULES
lazy from kvstore.member.console.folder_rules import RULES
lazy from kvstore.member.console.route_form import ROUTE_RULES
lazy from kvstore.util.text_encoding import TextError, decode_text

PENDING_MAX: Final = 4
"""Maximum number of conversions that are running or queued."""


class _Keys(msgspec.Struct, forbid_unknown_fields=True):
    """A key file as the page sees it. Bytes are base64, and names exclude the prefix."""

    prefix: bytes
    keys: list[tuple[bytes, bytes]]
    exact: bool = False
    masked: bool = False
    hints: list[tuple[bytes, str]] = []


class _ParsedKeys(_Keys, omit_defaults=True, kw_only=True):
    """A parsed file. Unless ``prefix_inferred`` is set, it describes its whole prefix."""

    exact: bool
    warnings: list[str] = []
    prefix_inferred: bool = False
    has_types: bool = False
    quoted: list[bytes] = []
    stamp: str = ""


class Converter:
    """Converts files one at a time on a dedicated thread.

    Parsing can take seconds, so it must occupy neither the event loop nor its default executor.
    """

    def __init__(self) -> None:
        self._executor = ThreadPoolExecutor(1, "console-convert")
        self._slots = threading.Semaphore(PENDING_MAX)

    async def parse(
        self, body: bytes, name: str, query: Mapping[str, str] | None = None
    ) -> HttpResponse:
        """Return the keys of a file in any format that ``kvstore apply`` reads.

        If the user must choose a profile, the result has only ``problem`` and ``profiles``. If the
        file is not in the given encoding, it has ``problem`` and ``needs_encoding``.

        Args:
            body: The file's content.
            name: Its name, which selects the format and appears in error messages.
            query: Optionally its ``format``, ``profile`` and ``encoding``, the target ``prefix``,
                and a ``default_prefix`` for a file that does not name its own.

        Raises:
            KvError: The file is invalid, or too many conversions are pending.
        """
        return await self._run(lambda: _parse(body, name, query or {}), b"application/json")

    async def render(self, body: bytes) -> HttpResponse:
        """Return the YAML file for a list of keys.

        Raises:
            KvError: The list is malformed, or too many conversions are pending.
        """
        return await self._run(lambda: _render(body), b"application/yaml")

    async def apply_rule(self, name: str, body: bytes) -> HttpResponse:
        """Return the result of one of ``RULES``, ``KEY_RULES`` or ``ROUTE_RULES``.

        Raises:
            KvError: The request or a file is invalid, or too many conversions are pending.
        """
        return await self._run(lambda: _apply_rule(name, body), b"application/json")

    async def _run(self, convert: Callable[[], bytes], media_type: bytes) -> HttpResponse:
        if not self._slots.acquire(blocking=False):
            message = "too many file conversions are in progress; retry shortly"
            raise HttpStatusError(429, Code.RESOURCE_EXHAUSTED, message)
        future = self._executor.submit(convert)
        # A running conversion keeps its slot even if the browser disconnects.
        future.add_done_callback(lambda _: self._slots.release())
        head = b"Content-Type: %b\r\nCache-Control: no-store\r\n%b" % (media_type, GUARDS)
        try:
            return HttpResponse(await asyncio.wrap_future(future), None, 200, head)
        except ConfigError as error:
            raise bad_request(str(error)) from None


def _parse(body: bytes, name: str, query: Mapping[str, str]) -> bytes:
    file_format = query.get("format", "")
    if file_format not in ("", *FORMATS):
        raise bad_request(f"unknown format; expected one of {', '.join(FORMATS)}")
    prefix, default = (
        query[field].encode("utf-8", "surrogateescape") if field in query else None
        for field in ("prefix", "default_prefix")
    )
    # No encoding helps with a placeholder, such as an encrypted file.
    if not placeholder_problem(body):
        try:
            text = decode_text(body, name, query.get("encoding") or "utf-8")
        except TextError as error:
            return msgspec.json.encode({"problem": str(error), "needs_encoding": True})
        body = text.encode()
    read = partial(read_file, body, name, file_format=file_format, profile=query.get("profile", ""))
    try:
        file = read(prefix=prefix)
    except FileSyntaxError as error:
        if not error.profiles:
            raise
        return msgspec.json.encode({"problem": str(error), "profiles": error.profiles})
    except MissingPrefixError:
        if default is None:
            raise
        file = read(prefix=default)
    document, stamp = file.document, Stamp.find(body)
    keys = _ParsedKeys(
        prefix=document.prefix,
        keys=list(document.values.items()),
        hints=list(document.hints.items()),
        exact=document.is_exact,
        masked=document.has_masks,
        warnings=list(file.warnings),
        prefix_inferred=file.is_prefix_inferred,
        has_types=file.has_types,
        quoted=sorted(key for key in file.quoted if apparent_type(document.values[key])),
        stamp=stamp.comment().decode() if stamp else "",
    )
    return msgspec.json.encode(keys)


def _apply_rule(name: str, body: bytes) -> bytes:
    rules = {**RULES, **KEY_RULES, **ROUTE_RULES}
    if name not in rules:
        raise HttpStatusError(404, Code.NOT_FOUND, f"unknown conversion {name!r}")
    request_type, rule = rules[name]
    try:
        return msgspec.json.encode(rule(msgspec.json.decode(body, type=request_type)))
    except ValueError as error:
        raise bad_request(str(error)) from None


def _render(body: bytes) -> bytes:
    try:
        keys = msgspec.json.decode(body, type=_Keys)
    except ValueError as error:
        raise bad_request(f"invalid list of keys: {error}") from None
    return write_document(
        Document(
            keys.prefix,
            dict(keys.keys),
            is_exact=keys.exact,
            has_masks=keys.masked,
            hints=dict(keys.hints),
        )
    )
