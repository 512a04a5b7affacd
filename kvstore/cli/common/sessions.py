"""The sessions of ``kvstore login``: one private file each, and the client that uses one.

A session is bound to the endpoints and the trusted CAs of its login. Every command looks for one,
so this module imports nothing that a command would not load anyway.
"""

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Self
lazy from hashlib import sha256

import msgspec

from kvstore.client import Client, Tls
from kvstore.client.lowlevel import Bearer
from kvstore.errors import ErrorKind, KvError
from kvstore.shared.runtime.state_directory import state_directory
lazy from kvstore.atomic_file import replace_file

_ENDED_HINT: Final = "your session has expired or was ended; run 'kvstore login' again"


class Session(msgspec.Struct, frozen=True):
    """A stored session.

    Attributes:
        endpoints: The only URLs that may receive the token.
        trust: The CAs that must have verified them. See ``trust_of``.
        user: The person, as history shows them.
        has_password: Whether that is a user of the store, as opposed to an issuer's subject.
        token: The bearer token.
        expires_at: The end in Unix time, by this machine's clock. The members decide, so this only
            determines when to delete the file.
    """

    endpoints: list[str]
    trust: str
    user: str
    has_password: bool
    token: str
    expires_at: float


def directory() -> Path:
    """Return the folder of the session files."""
    return state_directory() / "sessions"


def stored() -> Iterator[tuple[Path, Session]]:
    """Yield each readable session with its file."""
    try:
        paths = sorted(directory().iterdir())
    except OSError:
        return
    for path in paths:
        with suppress(OSError, ValueError):
            if path.suffix == ".json":
                yield path, msgspec.json.decode(path.read_bytes(), type=Session)


def save(session: Session) -> Path:
    """Write a session's file, which only this user can read."""
    path = directory() / f"{os.urandom(8).hex()}.json"
    replace_file(path, msgspec.json.encode(session) + b"\n")
    return path


def urls_of(client: Client) -> list[str]:
    """Return a client's endpoints in one spelling, with their scheme and port."""
    urls = []
    for each in client.transport.endpoints:
        host = f"[{each.host}]" if ":" in each.host else each.host
        urls.append(f"{'http' if each.context is None else 'https'}://{host}:{each.port}")
    return urls


def trust_of(client: Client) -> str:
    """Identify the CAs that a client trusts. A CA file counts by its content, not by its path."""
    tls = client.transport.tls or Tls()
    assert isinstance(tls, Tls), "commands create no SSL context of their own"
    if all(each.context is None for each in client.transport.endpoints):
        return "plain"
    if tls.skip_verification:
        return "unverified"
    if not tls.ca_file:
        # OpenSSL replaces the system's CAs with those that these variables name.
        return f"system:{os.getenv('SSL_CERT_FILE', '')}:{os.getenv('SSL_CERT_DIR', '')}"
    # The context lists no certificate that is not a CA's, and a pipe cannot be read again.
    context = next(each.context for each in client.transport.endpoints if each.context)
    loaded, file = b"".join(sorted(context.get_ca_certs(binary_form=True))), Path(tls.ca_file)
    return "sha256:" + sha256(loaded + (file.read_bytes() if file.is_file() else b"")).hexdigest()


def with_session(client: Client) -> Client:
    """Give an anonymous client the session that covers all of its endpoints, if there is one."""
    for _, session in stored():
        if set(urls_of(client)) <= set(session.endpoints) and session.trust == trust_of(client):
            return SessionClient.using(client, session, _Token(session.token))
    return client


class _Token(Bearer):
    """A session's token, which notes that a member rejected a request as unauthenticated."""

    was_rejected = False

    def current(self, stale: str | None = None) -> str:
        """Return the token."""
        self.was_rejected = self.was_rejected or stale is not None
        return super().current(stale)


class SessionClient(Client):
    """A client that acts as the person who logged in."""

    session: Session
    bearer: _Token
    _is_copy = False

    @classmethod
    def using(cls, anonymous: Client, session: Session, token: _Token) -> Self:
        """Take over a client that has not made a request yet."""
        client = cls.of(anonymous.transport)
        client.transport.login = client.bearer = token
        client.session = session
        return client

    def clone(self, endpoints: Sequence[str] = ()) -> Client:
        """Return a copy, which is anonymous unless the session covers its endpoints."""
        transport = self.transport
        copy = Client(endpoints or urls_of(self), transport.timeout_seconds, tls=transport.tls)
        others = [url for url in urls_of(copy) if url not in self.session.endpoints]
        if not others and trust_of(copy) in ("plain", self.session.trust):
            return _Copy.using(copy, self.session, self.bearer)
        print(
            f"warning: your session is not sent to {', '.join(others or urls_of(copy))}; to reach "
            "every member, run 'kvstore login' with all of them in --endpoints",
            file=sys.stderr,
        )
        return copy

    def __exit__(self, *exception: object) -> None:
        error = exception[1]
        if isinstance(error, KvError) and ErrorKind.INVALID_AUTH_TOKEN.matches(error):
            error.hint = _ENDED_HINT
        elif self.bearer.was_rejected and not self._is_copy and self._has_ended():
            # The command has printed the error itself, as for each of several endpoints.
            print(f"hint: {_ENDED_HINT}", file=sys.stderr)
        super().__exit__(*exception)

    def _has_ended(self) -> bool:
        """Ask a member, because a concurrent change of permissions also rejects a request."""
        try:
            self.whoami()
        except KvError as error:
            return ErrorKind.INVALID_AUTH_TOKEN.matches(error)
        return False


class _Copy(SessionClient):
    """A clone, which leaves the hint about an ended session to its original."""

    _is_copy = True
