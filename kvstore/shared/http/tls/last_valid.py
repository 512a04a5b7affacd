"""The last valid contents of a port's TLS files, so that one bad file does not block the others."""

import logging
import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import IO

from msgspec.structs import replace

from kvstore.errors import ConfigError
from kvstore.shared.http.tls.contexts import read_file, server_context
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.shared.http.tls.sni import coverage_of

log = logging.getLogger("kvstore.http.tls")

type _Pair = tuple[str, str]


class LastValidFiles:
    """Replaces unusable files with copies of their last valid contents.

    Files are valid in pairs: each certificate with its key, and the CAs with their CRL.
    """

    def __init__(self, settings: TlsSettings) -> None:
        self._settings = settings
        self._contents: dict[_Pair, list[bytes]] = {}

    @contextmanager
    def usable(self) -> Iterator[TlsSettings]:
        """Provide settings that name only usable files. The copies exist inside the block.

        Raises:
            ConfigError: A pair is unusable and has never been valid.
        """
        settings = self._settings
        if not settings.more_certificates:
            yield settings
            return
        alone = replace(settings, more_certificates=(), trusted_ca_file="", crl_file="")
        with ExitStack() as copies:
            first, *others = [
                self._usable(replace(alone, cert_file=cert, key_file=key), copies)
                for cert, key in (
                    (settings.cert_file, settings.key_file),
                    *settings.more_certificates,
                )
            ]
            result = replace(settings, cert_file=first[0], key_file=first[1], more_certificates=())
            if settings.trusted_ca_file:
                authorities, crl = self._usable(result, copies)
                result = replace(result, trusted_ca_file=authorities, crl_file=crl)
            yield replace(result, more_certificates=tuple(others))

    def _usable(self, trial: TlsSettings, copies: ExitStack) -> _Pair:
        """Return the paths to use for the CAs and CRL in ``trial``, or else for its certificate."""
        if trial.trusted_ca_file:
            pair, names = (trial.trusted_ca_file, trial.crl_file), ("trusted-ca-file", "crl-file")
        else:
            pair, names = (trial.cert_file, trial.key_file), ("cert-file", "key-file")
        try:
            contents = [
                read_file(trial.flag(name), path) if path else b""
                for name, path in zip(names, pair, strict=True)
            ]
            if contents != self._contents.get(pair):
                server_context(trial)
                if not trial.trusted_ca_file:
                    coverage_of(pair[0], contents[0])
                self._contents[pair] = contents
        except ConfigError as error:
            if pair not in self._contents:
                raise
            log.warning("keeping the previous version of %s: %s", pair[0], error)
            first, second = (_copy(data, copies) if data else "" for data in self._contents[pair])
            return first, second
        return pair


def _copy(data: bytes, copies: ExitStack) -> str:
    """Return the path of a private copy, because ``ssl`` loads keys only from files."""
    file: IO[bytes]
    try:
        # Portable builds of Python, such as conda's, lack this function even on Linux.
        if hasattr(os, "memfd_create"):
            # In memory, so that the key never reaches a disk and none needs to be writable.
            file = copies.enter_context(os.fdopen(os.memfd_create("pem"), "wb"))
            path = f"/proc/self/fd/{file.fileno()}"
        else:
            file = copies.enter_context(tempfile.NamedTemporaryFile())  # noqa: SIM115 - on the stack
            path = file.name
        file.write(data)
        file.flush()
    except OSError as error:
        raise ConfigError(f"cannot copy the previous TLS files: {error.strerror}") from error
    return path
