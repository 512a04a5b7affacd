"""A client's credentials, and the token that its threads share."""

import os
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from kvstore.client.transport.json_codec import encode
from kvstore.client.transport.retry import UnreachableError
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.file_advice import why_unreadable
lazy from kvstore.types import (
    NO_LOGIN_HINT,
    AuthenticateRequest,
    encode_password_header,
)
lazy from kvstore.util.text_encoding import decode_text

REREAD_SECONDS: Final = 60.0
"""How often a token file is read again. It is also read again when its token is rejected."""
TOKEN_BYTES_MAX: Final = 16 * 1024


class _LoginAttempt:
    """A login in progress. ``error`` is set if the password was wrong."""

    def __init__(self) -> None:
        self.done = threading.Event()
        self.error: KvError | None = None


class Login:
    """A user's credentials and current token. It is thread-safe.

    Attributes:
        token: The token: None before logging in, and "" if authentication is disabled.
        request: The body of the authentication request.
    """

    def __init__(self, name: str, password: str) -> None:
        self.name = name
        self.password = password
        self.request = encode(AuthenticateRequest(name, password))
        self.token: str | None = None
        self.forget()

    def arguments(self) -> dict[str, Any]:
        """Return the keyword arguments that give another client these credentials."""
        return {"user": self.name, "password": self.password}

    def requested_by(self, error: KvError) -> str:
        """Return the password as a token if a member without a leader asks for it, or else ""."""
        is_requested = self.name and NO_LOGIN_HINT in error.hint
        return encode_password_header(self.name, self.password) if is_requested else ""

    def use_password(self, password: str) -> None:
        """Log in with another password from now on."""
        self.password = password
        self.request = encode(AuthenticateRequest(self.name, password))

    def forget(self) -> None:
        """Discard any login in progress, whose thread does not survive a fork."""
        self._lock = threading.Lock()
        self._pending: _LoginAttempt | None = None

    def obtain(self, authenticate: Callable[[], str], stale: str | None, seconds: float) -> str:
        """Return a valid token. One thread logs in while the others wait for its result.

        Args:
            authenticate: Logs in. It is called without the lock held.
            stale: A rejected token, which must be replaced.
            seconds: The maximum time to wait for another thread's login.

        Raises:
            UnreachableError: Another thread's login did not finish in time.
            KvError: Authentication or the request failed.
        """
        until = time.monotonic() + seconds
        while True:
            with self._lock:
                if self.token is not None and self.token != stale:
                    return self.token
                pending, attempt = self._pending, _LoginAttempt()
                if pending is None:
                    self._pending = attempt
            if pending is None:
                return self._log_in(authenticate, attempt)
            if not pending.done.wait(max(until - time.monotonic(), 0)):
                message = f"timed out logging in as {self.name!r}"
                raise UnreachableError(Code.UNAVAILABLE, message)
            if pending.error is not None:
                raise KvError(pending.error.code, pending.error.message, kind=pending.error.kind)

    def _log_in(self, authenticate: Callable[[], str], attempt: _LoginAttempt) -> str:
        self.token = None
        try:
            self.token = token = authenticate()
            return token
        except KvError as error:
            # The waiting threads would fail the same way. After other errors, they retry.
            if error == ErrorKind.AUTH_FAILED.error():
                attempt.error = error
            raise
        finally:
            with self._lock:
                self._pending = None
            attempt.done.set()


class Bearer(Login):
    """A service token or JWT, which is sent as it is instead of logging in.

    Raises:
        ValueError: The token is malformed, or the file is unreadable.
    """

    def __init__(self, token: str = "", file: str = "") -> None:
        super().__init__("", "")
        # Absolute, because the process may change its directory before the next read.
        self._file = file and str(Path(file).absolute())
        self._read_at = time.monotonic()
        self._current = self.token = _read(file) if file else _checked(token, "the token")

    def arguments(self) -> dict[str, Any]:
        """Return the keyword arguments that give another client these credentials."""
        return {"token_file": self._file} if self._file else {"token": self._current}

    def current(self, stale: str | None = None) -> str:
        """Return the token, reading its file again if that is due or ``stale`` was rejected.

        Raises:
            KvError: The token was rejected, and its file is no longer readable.
        """
        is_rejected = stale == self._current
        if self._file and (is_rejected or time.monotonic() - self._read_at >= REREAD_SECONDS):
            self._read_at = time.monotonic()
            try:
                self._current = self.token = _read(self._file)
            except ValueError as error:
                # The file may be in the middle of a replacement.
                if is_rejected:
                    raise KvError(Code.UNAUTHENTICATED, str(error)) from None
        return self._current


def credentials(
    user: str = "", password: str = "", token: str = "", token_file: str | os.PathLike[str] = ""
) -> Login | None:
    """Return the credentials that a client's arguments describe, or None if there are none.

    Raises:
        ValueError: The arguments conflict, or the token is unusable.
    """
    if sum(map(bool, (user, token, token_file))) > 1:
        raise ValueError("use only one of user, token and token_file")
    if token or token_file:
        return Bearer(token, os.fspath(token_file))
    return Login(user, password) if user else None


def _read(file: str) -> str:
    try:
        with Path(file).open("rb") as stream:
            data = stream.read(TOKEN_BYTES_MAX + 1)
    except OSError as error:
        raise ValueError(f"cannot read the token file {file}: {why_unreadable(error)}") from None
    what = f"the token in {file}"
    # A UTF-16 file can be cut off at the limit and still have few characters.
    return _checked(decode_text(data, what) if len(data) <= TOKEN_BYTES_MAX else "", what)


def _checked(text: str, what: str) -> str:
    token = text.strip()
    is_one_word = token.isascii() and token.isprintable() and " " not in token
    if not (token and is_one_word and len(text) <= TOKEN_BYTES_MAX):
        raise ValueError(
            f"{what} is empty or malformed; expected one ASCII word of at most "
            f"{TOKEN_BYTES_MAX} bytes"
        )
    return token
