"""The token of callers that send no credential."""

import logging
import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

from kvstore.agent.cluster import ANONYMOUS
from kvstore.errors import ConfigError
from kvstore.file_advice import why_unreadable

log: Final = logging.getLogger("kvstore.agent")

_TOKEN: Final = re.compile(rb"[!-~]{1,16384}")


class DefaultToken:
    """The token in ``--default-token-file``, or ``ANONYMOUS`` if there is no such file.

    Attributes:
        on_rotation: Each is called with the old and the new token when the file has changed.

    Raises:
        ConfigError: The file is unreadable, or does not hold one token.
    """

    def __init__(self, path: Path | None = None) -> None:
        self._token = ANONYMOUS if path is None else read_token(path)
        # A pipe cannot be read again.
        self._path = path if path is not None and path.is_file() else None
        self._error = ""
        self.on_rotation: list[Callable[[str, str], None]] = []

    def current(self) -> str:
        """Return the token. The file is read each time, since the old token may just have ended."""
        if self._path is None:
            return self._token
        try:
            token = read_token(self._path)
        except ConfigError as error:
            if str(error) != self._error:
                log.warning("%s; the previous token stays in use", error)
            self._error = str(error)
            return self._token
        old, self._token, self._error = self._token, token, ""
        if token != old:
            log.info("using the new token in %s", self._path)
            for callback in self.on_rotation:
                callback(old, token)
        return token


def read_token(path: Path) -> str:
    """Return the token in a file, or raise ``ConfigError``."""
    try:
        content = path.read_bytes().strip()
    except OSError as error:
        reason = why_unreadable(error)
        raise ConfigError(f"cannot read --default-token-file {path}: {reason}") from None
    if not _TOKEN.fullmatch(content):
        raise ConfigError(f"--default-token-file {path} must contain one token and nothing else")
    return content.decode()
