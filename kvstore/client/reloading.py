"""Loads a client's connection settings, and loads them again when their files change."""

import os
import stat
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final
lazy import logging

from msgspec.structs import replace

from kvstore.client import config
from kvstore.client.transport.address import Address
from kvstore.client.transport.base import ENDPOINT_DEFAULT
from kvstore.client.transport.tls import Tls, TlsOption, context_of
from kvstore.client.transport.token import credentials
from kvstore.client.transport.tracker import ConnectionSettings
lazy from kvstore.certificate_checks import certificate_problem, private_copies

_CREDENTIALS: Final = (*config.IDENTITIES, "password")
_UNKNOWN_VERSION: Final = (-1,)

_Versions = dict[str, tuple[int, ...] | None]
"""By path, numbers that change with a file: empty if it is missing, and None for a pipe."""


class SettingsFiles:
    """The configuration file, and the token, CA, certificate and key files that the settings name.

    Args:
        merge: Combines the configuration file's settings with those that take precedence.
        path: The configuration file, or "".
        file: Its settings, if the caller has read them. A pipe can be read only once.
        tls: TLS settings that take precedence.
        initial: The settings that the caller has loaded from the same files, if any.

    Attributes:
        values: The merged settings as text.
        settings: Their loaded form.
        error: Why the last reload kept the previous settings, or an empty string.

    Raises:
        ValueError: A setting or a file is invalid.
    """

    def __init__(
        self,
        merge: Callable[[dict[str, str]], dict[str, str]],
        path: str | os.PathLike[str] = "",
        *,
        file: dict[str, str] | None = None,
        tls: TlsOption | None = None,
        initial: ConnectionSettings | None = None,
    ) -> None:
        self._merge = merge
        self._tls = tls
        # Paths are kept absolute, because the process may change its directory.
        self._directory = _working_directory()
        self._path = self._absolute(os.fspath(path))
        self.error = ""
        self._versions = _versions([self._path])
        if file is None:
            file = config.from_file(path) if path else {}
        elif self._versions.get(self._path):
            # The file may have changed since the caller read it.
            self._versions[self._path] = _UNKNOWN_VERSION
        self._file = file
        self.values = merge(file)
        self._versions |= _versions(self._paths(self.values))
        if initial is None:
            self.settings = self._load(self.values, self._versions, None)
        else:
            self.settings = initial._replace(tls=self._tls_of(self.values))
        self._pair = _read_pair(self.settings)
        """The contents of the certificate and the key that are in effect."""

    def reload(self) -> None:
        """Load the files that have changed. If one is invalid, log that and keep the settings."""
        if not self.error and _versions(self._versions) == self._versions:
            return
        log = logging.getLogger("kvstore.client")
        try:
            # Each version is taken before its file is read, so that no change is missed.
            versions, file = _versions([self._path]), self._file
            if versions.get(self._path) not in (None, self._versions.get(self._path)):
                file = config.from_file(self._path)
            values = self._merge(file)
            versions |= _versions(self._paths(values))
            settings = self._load(values, versions, self.settings)
            is_same_context = settings.context is self.settings.context
            pair = self._pair if is_same_context else self._checked_pair(settings)
        except (ValueError, OSError) as error:
            if str(error) != self.error:
                log.error("the next start would fail: %s; keeping the previous settings", error)  # noqa: TRY400 - not a bug
            self.error = str(error)
            self._reload_authorities()
            return
        if settings != self.settings or self.error:
            log.info("reloaded the connection settings; endpoints: %s", ", ".join(settings.urls))
            self.settings = settings
        self.values, self._file, self._versions, self.error = values, file, versions, ""
        self._pair = pair

    def _checked_pair(self, settings: ConnectionSettings) -> tuple[bytes, ...]:
        """Read the certificate and key, unless they cannot work and those in effect still can."""
        pair, tls = _read_pair(settings), settings.tls
        if not (pair and self._pair and pair != self._pair and isinstance(tls, Tls)):
            return pair
        if problem := certificate_problem(tls.cert_file, tls.key_file, is_server=False):
            with private_copies(self._pair) as (cert, key):
                if not certificate_problem(cert, key, is_server=False):
                    raise ValueError(f"the certificate {tls.cert_file} cannot work: {problem}")
        return pair

    def _reload_authorities(self) -> None:
        """Apply a readable CA file to the previous settings, whichever other file is invalid."""
        tls = self.settings.tls
        if not (isinstance(tls, Tls) and tls.ca_file and self.settings.context):
            return
        version = _version(tls.ca_file)
        if version in (None, self._versions.get(tls.ca_file)) or (tls.cert_file and not self._pair):
            return
        with suppress(ValueError, OSError), private_copies(self._pair) as copies:
            cert, key = copies or ("", "")
            context = replace(tls, cert_file=cert, key_file=key).context()
            self.settings = self.settings._replace(context=context)
            self._versions = self._versions | {tls.ca_file: version}

    def _load(
        self, values: dict[str, str], versions: _Versions, old: ConnectionSettings | None
    ) -> ConnectionSettings:
        """Load the settings, and reuse the parts of ``old`` that have not changed."""

        def are_unchanged(paths: Iterable[str]) -> bool:
            return all(versions[path] == self._versions.get(path) for path in paths if path)

        def check_rereadable(paths: Iterable[str]) -> None:
            for path in filter(None, paths):
                if old is not None and versions[path] is None:
                    raise ValueError(f"{path} is a pipe, which cannot be read again")

        if "endpoints" in self.values and "endpoints" not in values:
            # The file may be half written, and credentials must not go to the default endpoint.
            raise ValueError(f"the client configuration {self._path} has no endpoints")
        tls = self._tls_of(values)
        endpoints = values.get("endpoints", ENDPOINT_DEFAULT).split(",")
        urls = tuple(Address(each.strip(), tls).url for each in endpoints if each.strip())
        if not urls:
            raise ValueError("at least one endpoint is required, such as http://host:port")
        context = None
        if any(url.startswith("https://") for url in urls):
            if old is not None and old.tls == tls and are_unchanged(_tls_paths(tls)):
                context = old.context
            if context is None:
                check_rereadable(_tls_paths(tls))
                context = context_of(tls)
        token_file = self._absolute(values.get("token-file", ""))
        is_same_user = all(values.get(name) == self.values.get(name) for name in _CREDENTIALS)
        if old is not None and is_same_user and are_unchanged([token_file]):
            login = old.login
        else:
            check_rereadable([token_file])
            user, password = values.get("user", ""), values.get("password", "")
            login = credentials(user, password, values.get("token", ""), token_file)
        return ConnectionSettings(urls, tls, context, login, config.is_random_order(values))

    def _tls_of(self, values: dict[str, str]) -> TlsOption | None:
        tls = self._tls
        if tls is None and config.has_tls(values):
            tls = Tls(
                ca_file=values.get("cacert", ""),
                cert_file=values.get("cert", ""),
                key_file=values.get("key", ""),
                skip_verification=config.boolean(values, "insecure-skip-tls-verify", default=False),
            )
        if not isinstance(tls, Tls):
            return tls
        return Tls(
            ca_file=self._absolute(tls.ca_file),
            cert_file=self._absolute(tls.cert_file),
            key_file=self._absolute(tls.key_file),
            skip_verification=tls.skip_verification,
        )

    def _paths(self, values: dict[str, str]) -> list[str]:
        return [self._absolute(values.get("token-file", "")), *_tls_paths(self._tls_of(values))]

    def _absolute(self, path: str) -> str:
        return path and str(self._directory / path)


def _read_pair(settings: ConnectionSettings) -> tuple[bytes, ...]:
    """Return the contents of the client's certificate and key, if they can be read again."""
    tls = settings.tls
    if not (isinstance(tls, Tls) and tls.cert_file and settings.context):
        return ()
    paths = tls.cert_file, tls.key_file
    try:
        return tuple(Path(path).read_bytes() for path in paths) if all(map(_version, paths)) else ()
    except OSError:
        return ()


def _working_directory() -> Path:
    try:
        return Path.cwd()
    except FileNotFoundError:
        return Path()


def _tls_paths(tls: TlsOption | None) -> list[str]:
    return [tls.ca_file, tls.cert_file, tls.key_file] if isinstance(tls, Tls) else []


def _versions(paths: Iterable[str]) -> _Versions:
    return {path: _version(path) for path in paths if path}


def _version(path: str) -> tuple[int, ...] | None:
    try:
        status = Path(path).stat()
    except OSError:
        return ()
    if stat.S_ISFIFO(status.st_mode) or stat.S_ISCHR(status.st_mode):
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
