"""The last document that each token read, encrypted on disk. See docs/internals/formats.md."""

from __future__ import annotations

import hashlib
import hmac
import logging
import os
import re
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from kvstore.agent.config_url.credential import expiry_of
from kvstore.atomic_file import replace_file
from wal.durability import sync_directory
from wal.encryption import Keyring
from wal.errors import EncryptionKeyError

log: Final = logging.getLogger("kvstore.agent")

COPIES_MAX: Final = 1_000
BYTES_MAX: Final = 256 * 1024 * 1024
REJECTIONS_MAX: Final = 1_000
REVISION: Final = "X-Kvstore-Revision"

_MAGIC: Final = b"KVCOPY1\n"
_NAME: Final = re.compile(r"[0-9a-f]{32}-[0-9a-f]{32}-[0-9a-f]{32}-([0-9]+)")


class Document(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The headers and body of a successful response."""

    headers: list[tuple[str, str]]
    body: bytes

    def header(self, name: str) -> str:
        """Return a header's first value, or an empty string."""
        return next((value for each, value in self.headers if each.lower() == name.lower()), "")


class Copy(NamedTuple):
    """A saved document, and the time since a member last confirmed it."""

    document: Document
    age_seconds: int


class Subject(NamedTuple):
    """The request that a copy belongs to."""

    token: str
    prefixes: Sequence[str]
    format: str

    def digests(self) -> list[str]:
        """Return digests of the token, the prefixes and the format, which reveal none of them."""
        parts = ("token", self.prefixes, self.format)
        return [self._derive(b"name:" + msgspec.json.encode(part))[:16].hex() for part in parts]

    def file_name(self) -> str:
        """Return the name of the copy's file."""
        return "-".join((*self.digests(), str(expiry_of(self.token))))

    def keyring(self) -> Keyring:
        """Return the key of the token's copies."""
        return Keyring(self._derive(b"key"))

    def _derive(self, purpose: bytes) -> bytes:
        return hmac.digest(self.token.encode(), b"kvstore copy " + purpose, "sha256")


class _Entry(NamedTuple):
    """A file. Only its size is known until this process writes it.

    Attributes:
        digest: A hash of the document, except for its revision.
        saved_at: The monotonic time at which a member last returned the document.
    """

    size_bytes: int
    digest: bytes = b""
    etag: str = ""
    revision: int = 0
    saved_at: float = float("-inf")


class Copies:
    """A bounded directory of copies. Its methods block, and must run on one thread at a time.

    Responses can arrive out of order, so ``save`` takes the time at which its request was sent. A
    slow response then neither replaces a newer document nor restores a rejected token's copy.

    Raises:
        OSError: The directory cannot be read or written. Any method may raise this.
    """

    def __init__(
        self,
        directory: Path,
        wall_clock: Callable[[], float] = time.time,  # noqa: TID251  # ages must span restarts
    ) -> None:
        self._directory = directory
        self._wall_clock = wall_clock
        self._entries: dict[str, _Entry] = {}
        """The files by name, from the least to the most recently confirmed."""
        self._rejected_at: dict[str, float] = {}
        """The monotonic times of recent rejections, by the start of the names that they cover."""
        directory.mkdir(0o700, exist_ok=True)
        directory.chmod(0o700)
        for path in sorted(directory.iterdir(), key=lambda path: path.stat().st_mtime):
            if _NAME.fullmatch(path.name):
                self._entries[path.name] = _Entry(path.stat().st_size)
            elif path.name.startswith(".kvstore-"):
                path.unlink()  # left by a crash during a write

    def save(self, subject: Subject, document: Document, sent_at: float) -> None:
        """Save a document durably, or only renew its copy if that is equal."""
        name = subject.file_name()
        if any(name.startswith(start) and at >= sent_at for start, at in self._rejected_at.items()):
            return
        revision = int(document.header(REVISION) or 0)
        old = self._entries.get(name, _Entry(0))
        if old.saved_at >= sent_at and old.revision > revision:
            return
        digest, size_bytes = _digest(document), old.size_bytes
        if digest != old.digest or not (self._directory / name).exists():
            size_bytes = self._write(subject, name, document)
        entry = _Entry(size_bytes, digest, document.header("ETag"), revision, time.monotonic())
        self._renew(name, entry)
        if digest != old.digest:
            self._evict()

    def confirm(self, subject: Subject, etag: str) -> None:
        """Reset a copy's age if it has the ETag that a member has just confirmed."""
        name = subject.file_name()
        entry = self._entries.get(name)
        if entry is not None and etag and entry.etag == etag:
            self._renew(name, entry)

    def load(self, subject: Subject) -> Copy | None:
        """Return a copy, or None if there is none, it is corrupt, or its JWT has expired."""
        name = subject.file_name()
        if name not in self._entries or self._is_expired(name):
            return None
        path = self._directory / name
        try:
            content = path.read_bytes().removeprefix(_MAGIC)
            payload = subject.keyring().decrypt(content, name.encode(), name)
            document = msgspec.msgpack.decode(payload, type=Document)
        except (FileNotFoundError, EncryptionKeyError, msgspec.DecodeError):
            log.warning("the copy %s is missing or corrupt; the next read replaces it", path)
            self._delete([name])
            return None
        return Copy(document, max(0, int(self._wall_clock() - path.stat().st_mtime)))

    def reject_token(self, token: str) -> None:
        """Delete all copies of a token."""
        self._reject(Subject(token, (), "").digests()[0])

    def reject_prefixes(self, subject: Subject) -> None:
        """Delete a token's copies of these prefixes, in every format."""
        self._reject("-".join(subject.digests()[:2]))

    def clear(self) -> None:
        """Delete all copies."""
        self._delete(list(self._entries))

    def _write(self, subject: Subject, name: str, document: Document) -> int:
        encryptor = subject.keyring().new_encryptor()
        assert encryptor is not None, "the keyring has a key"
        parts = encryptor.encrypt(msgspec.msgpack.encode(document), name.encode())
        content = b"".join((_MAGIC, *parts))
        replace_file(self._directory / name, content)
        return len(content)

    def _renew(self, name: str, entry: _Entry) -> None:
        self._entries.pop(name, None)
        self._entries[name] = entry
        now = self._wall_clock()
        os.utime(self._directory / name, (now, now))

    def _reject(self, start: str) -> None:
        self._rejected_at.pop(start, None)
        self._rejected_at[start] = time.monotonic()
        if len(self._rejected_at) > REJECTIONS_MAX:
            del self._rejected_at[next(iter(self._rejected_at))]
        self._delete([name for name in self._entries if name.startswith(start)])

    def _is_expired(self, name: str) -> bool:
        return 0 < int(name.rpartition("-")[2]) <= self._wall_clock()

    def _evict(self) -> None:
        # Expired copies go first, so that short-lived JWTs do not displace those of other services.
        self._delete([name for name in self._entries if self._is_expired(name)])
        size_bytes = sum(entry.size_bytes for entry in self._entries.values())
        while len(self._entries) > COPIES_MAX or size_bytes > BYTES_MAX:
            oldest = next(iter(self._entries))
            size_bytes -= self._entries[oldest].size_bytes
            self._delete([oldest])

    def _delete(self, names: Sequence[str]) -> None:
        # Forget them all first, so that none is served if its file cannot be deleted.
        for name in names:
            del self._entries[name]
        for name in names:
            (self._directory / name).unlink(missing_ok=True)
        if names:
            sync_directory(self._directory)


def _digest(document: Document) -> bytes:
    headers = [each for each in document.headers if each[0].lower() != REVISION.lower()]
    return hashlib.sha256(msgspec.json.encode(headers) + document.body).digest()
