"""The file that holds an instance's last accepted values. See docs/internals/formats.md."""

import logging
import os
import zlib
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from kvstore.atomic_file import keep_owner, replace_file
from kvstore.client.models import quote_key
from kvstore.client.settings.config_view import ConfigView
from kvstore.client.settings.document_rules import DocumentRule
from kvstore.errors import Code, KvError
from kvstore.types.definitions import Definition

log = logging.getLogger("kvstore.client")

FORMAT: Final = 1
FILE_BYTES_MAX: Final = 256 * 1024 * 1024


class _Layer(msgspec.Struct, frozen=True, omit_defaults=True):
    prefix: bytes
    items: list[tuple[bytes, bytes]]
    hints: list[tuple[bytes, str]] = []


class _Content(msgspec.Struct, frozen=True, omit_defaults=True):
    cluster_id: str
    revision: int
    saved_at: datetime
    layers: list[_Layer]
    secrets: list[bytes]
    rules: tuple[DocumentRule, ...] | None = None
    service: str = ""
    definition: Definition | None = None


class _File(msgspec.Struct, frozen=True):
    format: int
    crc32: int
    content: msgspec.Raw


class CachedView(msgspec.Struct, frozen=True):
    """The view in a cache file, and a description of its origin for log messages."""

    view: ConfigView
    origin: str


class DefaultCachePath(msgspec.Struct, frozen=True):
    """The path of a cache that the user did not ask for, which therefore serves only in an outage.

    Other users may be able to write to its folder, so a link or another user's file is not used.
    """

    path: Path

    def __fspath__(self) -> str:
        return str(self.path)

    def __str__(self) -> str:
        return str(self.path)


def is_own(status: os.stat_result) -> bool:
    """Return whether a file belongs to this process's user. Windows has no such owners."""
    return not hasattr(os, "geteuid") or status.st_uid == os.geteuid()


def delete_if_revoked(cache: object, error: KvError) -> None:
    """Delete a default cache if the cluster has rejected its reader, as the agent does."""
    is_denied = error.code in (Code.PERMISSION_DENIED, Code.UNAUTHENTICATED)
    if is_denied and isinstance(cache, DefaultCachePath):
        with suppress(OSError):
            cache.path.unlink()


class ConfigCache:
    """A cache file, which several processes may share. Failures are logged, and never raised.

    Args:
        path: The file.
        prefixes: The layers. A file with other ones is ignored.
        service: The name of the service whose definition has these layers, if any.
        definition: That definition, which is saved with the values.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        prefixes: Sequence[bytes],
        service: str = "",
        definition: Definition | None = None,
    ) -> None:
        if not os.fspath(path):
            raise ValueError("the path of the cache file must not be empty")
        # Absolute, because the process may change its directory.
        self.path = Path(path).absolute()
        self.is_default = isinstance(path, DefaultCachePath)
        self._prefixes = list(prefixes)
        self._service = service
        self._definition = definition
        self._saved: ConfigView | None = None
        self._logged = ""

    def load(self) -> CachedView | None:
        """Return the cached view, or None if the file is missing or unusable."""
        try:
            content = self._read()
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            self._warn(f"ignoring the cache file {self.path}: {_reason(error)}")
            return None
        secrets = frozenset(content.secrets)
        hints = tuple(dict(layer.hints) for layer in content.layers)
        view = ConfigView(
            content.revision,
            tuple(dict(layer.items) for layer in content.layers),
            secrets=secrets,
            secret_values=tuple(
                value
                for layer in content.layers
                for key, value in layer.items
                if layer.prefix + key in secrets
            ),
            cluster_id=int(content.cluster_id, 16),
            is_cached=True,
            hints=hints if any(hints) else (),
            rules=content.rules,
        )
        saved_at = f"{content.saved_at:%Y-%m-%d %H:%M:%S} UTC"
        return CachedView(view, f"{self.path} (revision {view.revision}, saved {saved_at})")

    def load_definition(self) -> Definition | None:
        """Return the definition that the service last ran with. ``load`` reports any failure."""
        try:
            content = self._read_any()
        except OSError, ValueError:
            return None
        return content.definition if content.service == self._service else None

    def save(self, view: ConfigView, newest_revision: int) -> None:
        """Store an accepted view, unless it has candidates or is already stored.

        Args:
            view: The view. The next call retries it after a failure.
            newest_revision: The newest revision that this process has seen.
        """
        if view.rollout or view.violations or view.is_cached:
            return
        try:
            if not self._has_saved(view) and not self._is_superseded(view, newest_revision):
                self._write(self._encode(view))
                self._saved, self._logged = view, ""
        except (OSError, ValueError) as error:
            self._warn(
                f"cannot write the cache file {self.path}: {_reason(error)}; until that is fixed, "
                "a start without the cluster fails or uses older values"
            )

    def _has_saved(self, view: ConfigView) -> bool:
        saved = self._saved
        return (
            saved is not None
            and (view.cluster_id, view.secrets) == (saved.cluster_id, saved.secrets)
            and view.has_values_of(saved)
            and self.path.exists()
        )

    def _is_superseded(self, view: ConfigView, newest_revision: int) -> bool:
        """Return whether a faster process has stored newer values.

        A revision beyond the newest one does not count, because a restore lowers the revision.
        """
        try:
            return view.revision < newest_revision and (
                view.revision < self._read().revision <= newest_revision
            )
        except OSError, ValueError:
            return False

    def _read(self) -> _Content:
        content = self._read_any()
        if (prefixes := [layer.prefix for layer in content.layers]) != self._prefixes:
            raise ValueError(f"it is for other prefixes: {', '.join(map(quote_key, prefixes))}")
        return content

    def _read_any(self) -> _Content:
        _check_regular(self.path)
        _check_size(self.path.stat().st_size)
        try:
            file = msgspec.json.decode(self._read_bytes(), type=_File)
            if file.format != FORMAT:
                raise ValueError(f"it has format {file.format}, and this version reads {FORMAT}")
            if zlib.crc32(file.content) != file.crc32:
                raise ValueError("it is corrupt: the checksum does not match")
            return msgspec.json.decode(file.content, type=_Content)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise ValueError("it is corrupt, or is not a cache file") from None

    def _read_bytes(self) -> bytes:
        with self.path.open("rb") as file:
            status = os.fstat(file.fileno())
            if self.is_default and not (
                is_own(status) and os.path.samestat(status, self.path.lstat())
            ):
                raise ValueError("it is a link, or belongs to another user")
            return file.read()

    def _encode(self, view: ConfigView) -> bytes:
        layers = [
            _Layer(prefix, list(values.items()), list(hints.items()))
            for prefix, (values, hints) in zip(self._prefixes, view.contents(), strict=True)
        ]
        now = datetime.now(UTC).replace(microsecond=0)
        content = msgspec.json.encode(
            _Content(
                f"{view.cluster_id:x}",
                view.revision,
                now,
                layers,
                sorted(view.secrets),
                view.rules,
                self._service,
                self._definition,
            )
        )
        return msgspec.json.encode(_File(FORMAT, zlib.crc32(content), msgspec.Raw(content))) + b"\n"

    def _write(self, data: bytes) -> None:
        """Replace the file, so that readers and a crash see all of the old or the new content."""
        path = self.path if self.is_default else Path(os.path.realpath(self.path))
        _check_regular(path)
        _check_size(len(data))
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(path, data, set_attributes=partial(self._keep_owner, path))

    def _keep_owner(self, path: Path, descriptor: int) -> None:
        with suppress(OSError, ValueError):
            if path.stat().st_uid != os.fstat(descriptor).st_uid:
                self._read()  # Raises for other prefixes, whose reader must not get these values.
                keep_owner(path, descriptor)

    def _warn(self, message: str) -> None:
        if message != self._logged:
            log.warning("%s", message)
        self._logged = message


def _check_regular(path: Path) -> None:
    """Reject a pipe, which would block, and a device such as /dev/null, which must stay."""
    if path.exists() and not path.is_file():
        raise ValueError("it is not a regular file")


def _check_size(size_bytes: int) -> None:
    if size_bytes > FILE_BYTES_MAX:
        raise ValueError(f"it exceeds {FILE_BYTES_MAX >> 20} MiB")


def _reason(error: Exception) -> str:
    return getattr(error, "strerror", None) or str(error)
