"""The last good document of each token, encrypted on disk. See docs/internals/formats.md."""

import hmac
import logging
import os
import re
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kvstore.agent.config_url.credential import expiry_of
from kvstore.agent.config_url.document import Document
from kvstore.agent.config_url.position import Position
from kvstore.atomic_file import replace_file
from kvstore.util.quoting import escape_bytes
from wal.durability import sync_directory
from wal.encryption import KEY_BYTES, Keyring
from wal.errors import EncryptionKeyError

log: Final = logging.getLogger("kvstore.agent")

COPIES_MAX: Final = 1_000
BYTES_MAX: Final = 256 * 1024 * 1024
REJECTIONS_MAX: Final = 1_000
DISPUTE_SECONDS: Final = 7 * 86_400
"""How long a copy outlasts a running cluster that has lost its keys or its token."""

_MAGIC: Final = b"KVCOPY1\n"
_NAME: Final = re.compile(r"[0-9a-f]{32}-[0-9a-f]{32}-[0-9a-f]{32}-([0-9]+)")
_DEFAULT_OWNER: Final = "default-owner"


class Copy(NamedTuple):
    """A saved document, and the time since a member last confirmed it."""

    document: Document
    age_seconds: int


class _Owner(NamedTuple):
    """The start of the names of a token's copies, and their key. Neither reveals the token."""

    name: str
    key: bytes

    @classmethod
    def of(cls, token: str) -> _Owner:
        return cls(_name_part(token, "token"), _derive(token, b"key"))


class Subject(NamedTuple):
    """The request that a copy belongs to. Its prefixes are bytes, decoded as Latin-1.

    Attributes:
        is_second: Whether the URL may lack layers. In a copy from 0.13.0, it names none.
        optional: The sorted prefixes that may have no keys. Each set has its own copy, because
            that may lose a layer that another URL requires.
        service: If the URL names a service, the key of its definition and the URL's other
            choices. They alone identify the copy, so it is found without reading the definition.
    """

    token: str
    prefixes: Sequence[str]
    format: str
    is_second: bool = False
    optional: tuple[str, ...] = ()
    service: tuple[str, ...] = ()

    def file_name(self) -> str:
        """Return the name of the copy's file, which reveals none of the fields."""
        kind = [self.format, "second", *self.optional] if self.is_second else self.format
        # A denied read of the definition then covers the copy, as one of its prefixes would.
        names = (self.service[:1], self.service) if self.service else (self.prefixes, kind)
        parts = [_name_part(self.token, part) for part in ("token", *names)]
        return "-".join((*parts, str(expiry_of(self.token))))

    def __str__(self) -> str:
        return f"{_shown(self.prefixes)} as {self.format or 'a view'}"


class Source(NamedTuple):
    """The read that refreshes a copy."""

    subject: Subject
    etag: str = ""


class _Notes(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The facts about a copy that are saved with it.

    Attributes:
        position: The cluster that last returned the document. Its revision is not kept current.
        prefixes: None in a copy from 0.6.0, until a caller reads it.
        is_required: Unused. It keeps the later fields at their positions in the file.
        disputed_at: The Unix time since which the cluster has lacked the keys or the token, or 0.
        is_second: As in ``Subject``.
        optional: Likewise.
        service: Likewise.
    """

    position: Position
    prefixes: list[str] | None = None
    format: str = ""
    is_required: bool = False
    disputed_at: int = 0
    is_second: bool = False
    optional: tuple[str, ...] = ()
    service: tuple[str, ...] = ()

    def subject(self, token: str) -> Subject:
        """Return the request that the copy belongs to."""
        prefixes = self.prefixes or []
        return Subject(token, prefixes, self.format, self.is_second, self.optional, self.service)


class _Payload(Document, frozen=True, gc=False):
    """A file's content. Version 0.6.0 writes no notes, and ignores them."""

    notes: _Notes | None = None


class _Summary(NamedTuple):
    """A file's content, without the body."""

    notes: _Notes
    digest: bytes
    etag: str
    empty_layers: frozenset[str]

    @classmethod
    def of(cls, document: Document, notes: _Notes) -> _Summary:
        return cls(notes, document.digest(), document.header("ETag"), document.empty_layers())


class _Entry(msgspec.Struct, gc=False):
    """A file.

    Attributes:
        confirmed_at: Its modification time, which is when a member last confirmed the document.
        summary: None until the file is decrypted, which needs its token.
        revision: The revision of the last document that this process saved.
        saved_at: The monotonic time of that.
    """

    size_bytes: int
    confirmed_at: float
    summary: _Summary | None = None
    revision: int = 0
    saved_at: float = float("-inf")


class _Rejection(NamedTuple):
    """A recent 401 or 403, with its monotonic time. ``position`` is None if it is unconfirmed."""

    at: float
    position: Position | None


class Copies:
    """A bounded directory of copies.

    Its methods block, and must run on one thread at a time. The exceptions are ``has``,
    ``has_token``, ``names_of``, ``was_just_saved`` and ``ages``, which any thread may call.

    Responses can arrive out of order, so ``save`` takes the time at which its request was sent. A
    slow response then neither replaces a newer document nor restores a rejected token's copy.

    Raises:
        OSError: The directory cannot be read or written. Any blocking method may raise this.
    """

    def __init__(
        self,
        directory: Path,
        wall_clock: Callable[[], float] = time.time,  # noqa: TID251  # ages must span restarts
    ) -> None:
        self._directory = directory
        self._wall_clock = wall_clock
        self._entries: dict[str, _Entry] = {}
        """The files by name, from the least to the most recently read by a caller."""
        self._rejections: dict[tuple[str, frozenset[str]], _Rejection] = {}
        """By owner and rejected prefixes. A 401 has no prefixes, and so covers every copy."""
        directory.mkdir(0o700, exist_ok=True)
        directory.chmod(0o700)
        for path in sorted(directory.iterdir(), key=lambda path: path.stat().st_mtime):
            if _NAME.fullmatch(path.name):
                self._entries[path.name] = _Entry(path.stat().st_size, path.stat().st_mtime)
            elif path.name.startswith(".kvstore-"):
                path.unlink()  # left by a crash during a write

    def has(self, name: str) -> bool:
        """Return whether there is a copy with a file name."""
        return name in self._entries

    def has_token(self, token: str) -> bool:
        """Return whether a token has any copy."""
        return bool(self.names_of(token))

    def names_of(self, token: str) -> list[str]:
        """Return the file names of a token's copies."""
        return self._names(_Owner.of(token))

    def was_just_saved(self, subject: Subject, document: Document) -> bool:
        """Return whether the same revision of a document was saved within the last second."""
        entry = self._entries.get(subject.file_name())
        if entry is None or entry.revision != document.revision:
            return False
        return time.monotonic() - entry.saved_at < 1

    def ages(self) -> dict[str, int]:
        """Return each usable copy's age in seconds, by file name."""
        entries = self._entries.copy().items()
        return {name: self._age(entry) for name, entry in entries if not self._is_expired(name)}

    def sources(self, token: str) -> list[Source]:
        """Return the reads that refresh a token's copies."""
        owner, sources = _Owner.of(token), []
        for name in self._names(owner):
            summary = None if self._is_expired(name) else self._summary(owner, name)
            if summary is not None and summary.notes.prefixes is not None:
                sources.append(Source(summary.notes.subject(token), summary.etag))
        return sources

    def save(
        self,
        subject: Subject,
        document: Document,
        sent_at: float,
        position: Position | None = None,
        *,
        is_refresh: bool = False,
    ) -> None:
        """Save a document durably, unless every layer has lost its keys.

        Args:
            subject: The request.
            document: The response.
            sent_at: The monotonic time of the request.
            position: The position of the cluster that responded, if it is known.
            is_refresh: Whether the agent made the request, which does not delay an eviction.
        """
        name, owner = subject.file_name(), _Owner.of(subject.token)
        if any(each.at >= sent_at for each in self._rejections_of(owner, subject.prefixes)):
            return
        old = self._summary(owner, name)
        notes = _Notes(Position(revision=document.revision))
        if old is not None:
            entry, notes = self._entries[name], old.notes
            if entry.saved_at >= sent_at and entry.revision > document.revision:
                return
            if is_refresh and subject.service and notes.subject(subject.token) != subject:
                return  # A caller has read a newer definition since the refresh began.
            empty = document.empty_layers()
            if len(empty) == len(set(subject.prefixes)) and empty != old.empty_layers:
                cause = f"{subject} has lost all of its keys"
                if self._outlasts_dispute(owner, name, cause):
                    return
        notes = _confirmed(notes, subject, position)
        summary = _Summary.of(document, notes)
        is_changed = summary != old or not (self._directory / name).exists()
        if is_changed:
            self._write(owner, name, document, notes, self._wall_clock())
        entry = self._renew(name, is_refresh=is_refresh)
        entry.revision, entry.saved_at = document.revision, time.monotonic()
        if is_changed:
            self._evict()

    def confirm(self, subject: Subject, etag: str, position: Position | None = None) -> None:
        """Reset a copy's age if it has the ETag that a member has just confirmed."""
        name, owner = subject.file_name(), _Owner.of(subject.token)
        summary = self._summary(owner, name)
        if summary is not None and etag and summary.etag == etag:
            old = summary.notes
            notes = _confirmed(old, subject, position)
            if notes == old or self._annotate(owner, name, notes):
                self._renew(name, is_refresh=True)

    def load(self, subject: Subject) -> Copy | None:
        """Return a copy, or None if there is none, it is corrupt, or its JWT has expired."""
        name, owner = subject.file_name(), _Owner.of(subject.token)
        if name not in self._entries or self._is_expired(name):
            return None
        content = self._read(owner, name)
        if content is None:
            return None
        document, notes = content
        if notes.prefixes is None:
            # An earlier 403 could not tell whether this copy includes its prefixes.
            rejections = self._rejections_of(owner, subject.prefixes)
            if any(each.position and each.position.includes(notes.position) for each in rejections):
                log.warning("deleting the copy of %s, which its token may no longer read", subject)
                self._delete([name])
                return None
            # Only in memory, because a full disk must not fail the read.
            notes = replace(notes, prefixes=list(subject.prefixes), format=subject.format)
            self._entries[name].summary = _Summary.of(document, notes)._replace(digest=b"")
        return Copy(document, self._age(self._entries[name]))

    def reject(self, token: str, prefixes: Sequence[str], position: Position | None) -> None:
        """Delete the copies that a rejection covers, if it is a revocation.

        Args:
            token: The rejected token.
            prefixes: The prefixes of a 403, which covers the copies that include all of them. A
                401 has none.
            position: The position of the rejecting cluster, or None if no quorum confirmed it.
        """
        owner, rejected = _Owner.of(token), frozenset(prefixes)
        earlier = self._rejections.pop((owner.name, rejected), _Rejection(0, None))
        rejection = _Rejection(time.monotonic(), position or earlier.position)
        self._rejections[owner.name, rejected] = rejection
        if len(self._rejections) > REJECTIONS_MAX:
            del self._rejections[next(iter(self._rejections))]
        if position is None:
            return
        same_prefixes, covered = f"{owner.name}-{_name_part(token, prefixes)}", {}
        for name in self._names(owner):
            summary = self._summary(owner, name)
            if summary is None:
                continue
            if name.startswith(same_prefixes) or rejected.issubset(summary.notes.prefixes or ()):
                covered[name] = summary.notes
        scope = f"for {_shown(prefixes)}" if prefixes else "as invalid"
        is_revoked = any(position.includes(notes.position) for notes in covered.values())
        deleted = []
        for name, notes in covered.items():
            cause = (
                f"{position} rejects a token {scope}, but it is not the cluster that returned "
                f"{_described(notes)}, or has lost data since"
            )
            if is_revoked or not self._outlasts_dispute(owner, name, cause):
                log.warning(
                    "deleting the copy of %s, because %s rejects its token %s",
                    _described(notes),
                    position,
                    scope,
                )
                deleted.append(name)
        self._delete(deleted)

    def set_default_token(self, token: str | None) -> None:
        """Move the copies of the previous default token, even from an earlier run, to this one."""
        path = self._directory / _DEFAULT_OWNER
        if token is None:
            path.unlink(missing_ok=True)
            return
        new, saved = _Owner.of(token), path.read_bytes() if path.exists() else b""
        old = _Owner(saved[KEY_BYTES:].decode("latin-1"), saved[:KEY_BYTES])
        if old == new:
            return
        for name in self._names(old):
            summary, content = self._summary(old, name), self._read(old, name)
            if summary is None or content is None or (notes := summary.notes).prefixes is None:
                continue
            new_name = notes.subject(token).file_name()
            if new_name not in self._entries:
                self._write(new, new_name, content[0], notes, self._entries[name].confirmed_at)
            self._delete([name])
        replace_file(path, new.key + new.name.encode())

    def clear(self) -> None:
        """Delete all copies."""
        self._delete(list(self._entries))
        self.set_default_token(None)

    def _names(self, owner: _Owner) -> list[str]:
        return [name for name in self._entries.copy() if _owner_name(name) == owner.name]

    def _age(self, entry: _Entry) -> int:
        return max(0, int(self._wall_clock() - entry.confirmed_at))

    def _rejections_of(self, owner: _Owner, prefixes: Sequence[str]) -> list[_Rejection]:
        return [
            rejection
            for (name, rejected), rejection in self._rejections.items()
            if name == owner.name and rejected.issubset(prefixes)
        ]

    def _outlasts_dispute(self, owner: _Owner, name: str, cause: str) -> bool:
        """Note that the cluster contradicts a copy, and return whether the copy is still kept."""
        summary, now = self._entries[name].summary, int(self._wall_clock())
        assert summary is not None, "the caller has decrypted the file"
        if summary.notes.disputed_at:
            return now - summary.notes.disputed_at < DISPUTE_SECONDS
        log.warning("%s; keeping the copy for a week, in case the data is restored", cause)
        return self._annotate(owner, name, replace(summary.notes, disputed_at=now))

    def _summary(self, owner: _Owner, name: str) -> _Summary | None:
        entry = self._entries.get(name)
        if entry is not None and entry.summary is None and (content := self._read(owner, name)):
            entry.summary = _Summary.of(*content)
        return None if entry is None else entry.summary

    def _read(self, owner: _Owner, name: str) -> tuple[Document, _Notes] | None:
        path = self._directory / name
        try:
            content = path.read_bytes().removeprefix(_MAGIC)
            plain = Keyring(owner.key).decrypt(content, name.encode(), name)
            payload = msgspec.msgpack.decode(plain, type=_Payload)
        except FileNotFoundError, EncryptionKeyError, msgspec.DecodeError:
            log.warning("the copy %s is missing or corrupt; the next read replaces it", path)
            self._delete([name])
            return None
        notes = payload.notes or _Notes(Position(revision=payload.revision))
        return Document(payload.headers, payload.body), notes

    def _annotate(self, owner: _Owner, name: str, notes: _Notes) -> bool:
        """Replace a copy's notes, and return whether the copy is intact."""
        content = self._read(owner, name)
        if content is not None:
            self._write(owner, name, content[0], notes, self._entries[name].confirmed_at)
        return content is not None

    def _write(
        self, owner: _Owner, name: str, document: Document, notes: _Notes, confirmed_at: float
    ) -> None:
        encryptor = Keyring(owner.key).new_encryptor()
        assert encryptor is not None, "the keyring has a key"
        plain = msgspec.msgpack.encode(_Payload(document.headers, document.body, notes))
        content = b"".join((_MAGIC, *encryptor.encrypt(plain, name.encode())))
        replace_file(self._directory / name, content)
        entry = self._entries.setdefault(name, _Entry(0, 0))
        entry.size_bytes, entry.confirmed_at = len(content), confirmed_at
        entry.summary = _Summary.of(document, notes)
        os.utime(self._directory / name, (confirmed_at, confirmed_at))

    def _renew(self, name: str, *, is_refresh: bool) -> _Entry:
        entry = self._entries[name]
        if not is_refresh:
            # A new dict, so that other threads never find the entry missing.
            others = {each: value for each, value in self._entries.items() if each != name}
            self._entries = others | {name: entry}
        now = entry.confirmed_at = self._wall_clock()
        os.utime(self._directory / name, (now, now))
        return entry

    def _is_expired(self, name: str) -> bool:
        return 0 < int(name.rpartition("-")[2]) <= self._wall_clock()

    def _evict(self) -> None:
        # Expired copies go first, so that short-lived JWTs do not displace those of other services.
        self._delete([name for name in self._entries if self._is_expired(name)])
        while True:
            is_too_large = sum(entry.size_bytes for entry in self._entries.values()) > BYTES_MAX
            if not is_too_large and len(self._entries) <= COPIES_MAX:
                return
            shares: Counter[str] = Counter()
            for name, entry in self._entries.items():
                shares[_owner_name(name)] += entry.size_bytes if is_too_large else 1
            name = max(self._entries, key=lambda each: shares[_owner_name(each)])
            summary = self._entries[name].summary
            log.warning(
                "the copies exceed %s; deleting the copy of %s, whose token has the most",
                f"{BYTES_MAX} bytes" if is_too_large else f"{COPIES_MAX} files",
                name if summary is None else _described(summary.notes),
            )
            self._delete([name])

    def _delete(self, names: Sequence[str]) -> None:
        # Forget them all first, so that none is served if its file cannot be deleted.
        for name in names:
            self._entries.pop(name, None)
        for name in names:
            (self._directory / name).unlink(missing_ok=True)
        if names:
            sync_directory(self._directory)


def _confirmed(notes: _Notes, subject: Subject, position: Position | None) -> _Notes:
    """Return the notes of a copy that a member has just returned or confirmed."""
    old = notes.position
    # Every write raises the revision, which alone is not worth rewriting the file.
    if position is None or (
        replace(position, revision=old.revision) == old
        and position.includes(old)
        and not position.is_restored_since(old)
    ):
        position = old
    return _Notes(
        position,
        list(subject.prefixes),
        subject.format,
        is_second=subject.is_second,
        optional=subject.optional,
        service=subject.service,
    )


def _derive(token: str, purpose: bytes) -> bytes:
    return hmac.digest(token.encode(), b"kvstore copy " + purpose, "sha256")


def _name_part(token: str, part: object) -> str:
    return _derive(token, b"name:" + msgspec.json.encode(part))[:16].hex()


def _owner_name(file_name: str) -> str:
    return file_name[:32]


def _shown(prefixes: Sequence[str]) -> str:
    return " + ".join(escape_bytes(prefix.encode("latin-1")) for prefix in prefixes)


def _described(notes: _Notes) -> str:
    if notes.prefixes is None:
        # Agents before 0.7.0 save no notes.
        return "a document that an earlier version saved"
    return str(Subject("", notes.prefixes, notes.format))
