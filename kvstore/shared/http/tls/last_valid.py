"""The TLS files that are in effect: those on disk, or else their last valid contents.

The CA file, the revocation list, and each certificate with its key are replaced independently, so
that one bad file blocks no other:

- A CA file or a revocation list applies as soon as it is readable, even if it rejects the process's
  own certificate, because it may be the response to a stolen key.
- A certificate and its key are rejected if they are unreadable, or fail a check that the previous
  ones still pass. So a renewal never displaces a working certificate with one that cannot work, and
  a certificate that has expired or lost its CA blocks no renewal.

Rejected files are tried again, because time or another file can make them valid.
"""

import logging
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvstore.certificate_checks import certificate_problem, private_copies
from kvstore.errors import ConfigError
from kvstore.shared.http.tls.contexts import (
    dial_context,
    file_versions,
    load_authorities,
    load_pair,
    load_revocations,
    read_file,
    server_context,
)
from kvstore.shared.http.tls.self_check import check_handshake, issuer_problem, name_problem
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.shared.http.tls.sni import coverage_of

log = logging.getLogger("kvstore.http.tls")

RETRY_SECONDS: Final = 5.0
"""The retry interval for rejected files that have not changed."""

_AUTHORITIES: Final = "trusted-ca-file"
_REVOCATIONS: Final = "crl-file"
_SERVER_PAIR: Final = "cert-file"
_DIAL_PAIR: Final = "client-cert-file"


class _Part(NamedTuple):
    """Files that are replaced together: one file, or a certificate and its key.

    Attributes:
        option: The option that names the first file, without the port's prefix.
    """

    option: str
    paths: tuple[str, ...]


type _Contents = tuple[bytes, ...]
type _Paths = Mapping[_Part, tuple[str, ...]]
"""The paths to load for each part: its own, or those of copies."""


class LastValidFiles:
    """Decides which of a port's replaced files take effect.

    Attributes:
        peer_hosts: The hosts at which peers reach the port. They have the same settings, so the
            port must be able to connect to itself.
        client_hosts: The hosts that a member advertises to clients.
        peer_ca_file: That member's CAs for peers, which usually issue its server certificate too.
    """

    def __init__(self, settings: TlsSettings) -> None:
        self.peer_hosts: tuple[str, ...] = ()
        self.client_hosts: tuple[str, ...] = ()
        self.peer_ca_file = ""
        self._settings = settings
        self._parts = _parts_of(settings)
        self._seen = file_versions(settings.files)
        self._version = 0
        self._retry_at = 0.0
        self._errors: dict[_Part, str] = {}
        """Why each rejected part's files on disk are not in effect."""
        self._contents: dict[_Part, _Contents] = {}
        """The contents in effect. It is replaced whole, because ``check`` runs on a thread."""
        for part in self._parts:
            # The first context reports this error.
            with suppress(ConfigError):
                self._contents[part] = self._read(part)

    def version(self) -> int:
        """Examine any replaced files, and return a number that changes with ``usable``."""
        seen, now = file_versions(self._settings.files), time.monotonic()
        if seen == self._seen and not (self._errors and now >= self._retry_at):
            return self._version
        contents, errors = self._examine()
        for part, error in errors.items():
            if error != self._errors.get(part):
                log.warning("keeping the previous version of %s: %s", part.paths[0], error)
        if contents != self._contents or (seen != self._seen and not errors):
            self._version += 1
        self._seen, self._retry_at = seen, now + RETRY_SECONDS
        self._contents, self._errors = contents, errors
        return self._version

    def count_rejected(self) -> int:
        """Examine any replaced files, and return how many are not in effect, without keys."""
        self.version()
        return len(self._errors)

    def rejected_paths(self) -> list[str]:
        """Return the files whose contents on disk are not in effect, as of ``version``."""
        return [path for part in self._errors for path in part.paths]

    def check(self) -> None:
        """Raise ``ConfigError`` if a file on disk would be rejected. Any thread may call this."""
        _, errors = self._examine()
        if errors:
            raise ConfigError("; ".join(errors.values()))

    @contextmanager
    def usable(self) -> Iterator[TlsSettings]:
        """Provide settings that name the files in effect. Any copies exist inside the block.

        Raises:
            ConfigError: A copy cannot be created.
        """
        with self._paths({part: self._contents[part] for part in self._errors}) as paths:
            yield self._settings_with(paths)

    def _examine(self) -> tuple[dict[_Part, _Contents], dict[_Part, str]]:
        """Return the contents that should be in effect, and the reason for each rejection."""
        contents, errors = dict(self._contents), {}
        for part in self._parts:
            try:
                new = self._read(part)
                if part in contents and new != contents[part]:
                    self._load(part)
                    if part.option in (_SERVER_PAIR, _DIAL_PAIR):
                        self._check_renewal(part, contents)
                contents[part] = new
            except ConfigError as error:
                if part in contents:
                    errors[part] = str(error)
        return contents, errors

    def _read(self, part: _Part) -> _Contents:
        options = part.option, part.option.replace("cert-file", "key-file")
        named = zip(options, part.paths, strict=False)
        return tuple(read_file(self._settings.flag(option), path) for option, path in named)

    def _load(self, part: _Part) -> None:
        """Raise ``ConfigError`` unless a part's files on disk can be loaded."""
        context, path = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), part.paths[0]
        flag = self._settings.flag(part.option)
        if part.option == _AUTHORITIES:
            load_authorities(context, flag, path)
        elif part.option == _REVOCATIONS:
            load_revocations(context, flag, path)
        else:
            load_pair(context, self._settings, part.option, *part.paths)
            if self._settings.more_certificates:
                coverage_of(path, read_file(flag, path))

    def _check_renewal(self, part: _Part, contents: Mapping[_Part, _Contents]) -> None:
        """Raise ``ConfigError`` if a pair on disk fails a check that the one in effect passes."""
        with self._paths(contents) as old:
            new = {**old, part: part.paths}
            for check in self._checks(part):
                if (problem := check(new)) and not check(old):
                    flag = self._settings.flag(part.option)
                    raise ConfigError(f"{flag} {part.paths[0]}: {problem}")

    def _checks(self, part: _Part) -> Iterator[Callable[[_Paths], str]]:
        """Yield the checks of a pair, each of which returns a problem or an empty string."""
        is_server = part.option == _SERVER_PAIR
        yield lambda paths: certificate_problem(*paths[part], is_server=is_server)
        for host in self.peer_hosts:
            # An expired revocation list fails both pairs, which must not hide another problem.
            yield partial(self._peer_problem, host, checks_revocation=False)
            if self._settings.crl_file:
                yield partial(self._peer_problem, host, checks_revocation=True)
        if is_server and self.client_hosts:
            for host in self.client_hosts:
                yield partial(self._name_problem, host)
            yield partial(self._issuer_problem, part)

    def _name_problem(self, host: str, paths: _Paths) -> str:
        settings = replace(self._settings_with(paths), trusted_ca_file="")
        certs = [paths[part][0] for part in self._parts if part.option == _SERVER_PAIR]
        return name_problem(server_context(settings, allows_unused=True), certs, host)

    def _issuer_problem(self, part: _Part, paths: _Paths) -> str:
        cert, key = paths[part]
        ca_files = self._settings_with(paths).trusted_ca_file, self.peer_ca_file
        return issuer_problem(cert, key, ca_files)

    def _peer_problem(self, host: str, paths: _Paths, *, checks_revocation: bool) -> str:
        settings = self._settings_with(paths)
        if not checks_revocation:
            settings = replace(settings, crl_file="")
        problem = check_handshake(server_context(settings), dial_context(settings), host)
        return problem and f"other members would fail to connect to {host}: {problem}"

    @contextmanager
    def _paths(self, copied: Mapping[_Part, _Contents]) -> Iterator[_Paths]:
        """Provide the paths of all parts, with copies of these contents in place of their files."""
        paths = {part: part.paths for part in self._parts}
        with ExitStack() as copies:
            try:
                for part, contents in copied.items():
                    paths[part] = copies.enter_context(private_copies(contents))
            except OSError as error:
                message = f"cannot copy the previous TLS files: {error.strerror}"
                raise ConfigError(message) from error
            yield paths

    def _settings_with(self, paths: _Paths) -> TlsSettings:
        settings = self._settings
        served = []
        for part in self._parts:
            first, last = paths[part][0], paths[part][-1]
            if part.option == _AUTHORITIES:
                settings = replace(settings, trusted_ca_file=first)
            elif part.option == _REVOCATIONS:
                settings = replace(settings, crl_file=first)
            elif part.option == _DIAL_PAIR:
                settings = replace(settings, dial_cert_file=first, dial_key_file=last)
            else:
                served.append((first, last))
        if not served:
            return settings
        (cert, key), *more = served
        return replace(settings, cert_file=cert, key_file=key, more_certificates=tuple(more))


def _parts_of(settings: TlsSettings) -> list[_Part]:
    """List the configured files. Certificates come last, so that the new CAs check them."""
    parts = [
        _Part(_AUTHORITIES, (settings.trusted_ca_file,)),
        _Part(_REVOCATIONS, (settings.crl_file,)),
        _Part(_SERVER_PAIR, (settings.cert_file, settings.key_file)),
        *(_Part(_SERVER_PAIR, pair) for pair in settings.more_certificates),
        _Part(_DIAL_PAIR, (settings.dial_cert_file, settings.dial_key_file)),
    ]
    return [part for part in parts if part.paths[0]]
