"""The sessions of the console and of ``kvstore login``.

A console session lasts as long as its user is active. The cookie holds a token, and the session
decides how long that token is accepted:

- After a password login, it is the login token. It keeps working past its own expiry while the user
  is active. A JWT is rejected without its session.
- After a single sign-on, it is a random token. The provider's ID token may expire within minutes,
  and may be too large for a cookie.

A command's session has a random token, and lasts for ``LIFETIME_SECONDS_MAX`` even if it is idle.
Its one-time code is stored like a short session, under a key that no token can have.

Members keep a token's hash in memory and send each other every change, because a proxy may send one
page's requests to several members. After a restart or a reconnection, a member fetches the others'
sessions. Nothing on disk or in a backup can create a session.
"""

import math
from collections import deque
from collections.abc import Callable
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers
from kvstore.member.rpc.context import nothing
from kvstore.store.auth.identity import SEPARATOR, Identity, name_of
from kvstore.store.auth.store import AuthStore
from raft.effects import RoleChange

if TYPE_CHECKING:
    import random

IDLE_SECONDS: Final = 1800.0
"""A session expires this long after its last ``use``."""
LIFETIME_SECONDS_MAX: Final = 12 * 3600.0
"""Limits how long an active person keeps access after the provider has disabled their account."""
CODE_SECONDS: Final = 300.0
"""How long a person has to paste a one-time code."""
SESSIONS_MAX: Final = 10_000
"""The limit on sessions, including ended ones. Beyond it, the least recently used is dropped."""
SHARE_SECONDS: Final = 30.0
"""The minimum interval between extensions of one session."""
UNKNOWN_LOGOUTS_MAX: Final = 1000
"""How many logouts of unknown sessions are kept, to apply them after catching up."""
PEER_SECONDS_MAX: Final = 1.0

_PREFIX: Final = "kvc_"
_COMMAND_PREFIX: Final = "kvl_"
"""Begins the token of a command's password login, which ``identify`` must not match."""
_SHARE: Final = "auth.session"
_LIST: Final = "auth.sessions"
_LOG_OUT: Final = "auth.logout"

_Row = tuple[bytes, str, float, float]
"""A session on the wire: token hash, owner, and the seconds until ``idle_at`` and ``ends_at``."""
_encode: Final = msgspec.msgpack.Encoder().encode
_decode_row: Final = msgspec.msgpack.Decoder(_Row).decode
_decode_rows: Final = msgspec.msgpack.Decoder(list[_Row]).decode


class _Session(NamedTuple):
    """A session, with monotonic times.

    ``owner`` is an issuer's principal, or the result of ``_login``. It is empty after a logout.
    """

    owner: str
    idle_at: float
    ends_at: float


class Sessions:
    """One member's copy of the sessions.

    Attributes:
        on_end: Callbacks that run after a session expires, or is logged out on any member.
    """

    def __init__(
        self, view: NodeStatus, peers: Peers, wall_clock: Callable[[], float], rng: random.Random
    ) -> None:
        self._view = view
        self._peers = peers
        self._wall_clock = wall_clock
        self._rng = rng
        # By token hash, least recently used first.
        self._sessions: dict[bytes, _Session] = {}
        self._unknown_logouts: deque[bytes] = deque(maxlen=UNKNOWN_LOGOUTS_MAX)
        self._next_expiry = math.inf
        self._asked: dict[int, int] = {}
        """For each member, how often its link had broken when it was asked for its sessions."""
        self.on_end: list[Callable[[], None]] = []
        peers.serve(_SHARE, self._on_share)
        peers.serve(_LIST, self._on_list)
        peers.serve(_LOG_OUT, self._on_log_out)
        view.on_tick(self._tick)
        view.on_role(self._on_role)

    def begin(self, token: str, user: str, auth: AuthStore, then: Callable[[], None]) -> None:
        """Start the session of a new token, and call ``then`` once reachable members know."""
        session = _Session(_login(user, auth), self._view.now() + IDLE_SECONDS, math.inf)
        self._share(_digest(token), session, then)

    def begin_command(self, user: str, auth: AuthStore, then: Callable[[str], None]) -> None:
        """Start a command's password session, and call ``then`` as ``sign_in`` does."""
        self._issue(_COMMAND_PREFIX, _login(user, auth), LIFETIME_SECONDS_MAX, then)

    def sign_in(
        self, principal: str, then: Callable[[str], None], *, is_command: bool = False
    ) -> None:
        """Start a single sign-on, and call ``then`` with its token once reachable members know."""
        self._issue(_PREFIX, principal, LIFETIME_SECONDS_MAX if is_command else IDLE_SECONDS, then)

    def _issue(
        self, prefix: str, owner: str, idle_seconds: float, then: Callable[[str], None]
    ) -> None:
        token, now = prefix + self._rng.randbytes(32).hex(), self._view.now()
        session = _Session(owner, now + idle_seconds, now + LIFETIME_SECONDS_MAX)
        self._share(_digest(token), session, lambda: then(token))

    def issue_code(self, principal: str, challenge: str, then: Callable[[str], None]) -> None:
        """Create a one-time code, and call ``then`` with it once reachable members know."""
        code, ends_at = self._rng.randbytes(16).hex(), self._view.now() + CODE_SECONDS
        session = _Session(principal, ends_at, ends_at)
        self._share(_code_key(code, challenge), session, lambda: then(code))

    def redeem_code(self, code: str, challenge: str) -> str | None:
        """Spend a code, and return its principal. Return None unless it is for this challenge."""
        session = self._sessions.get(key := _code_key(code, challenge))
        if session is None or not self._is_active(session):
            return None
        self._end_known(key)
        return session.owner

    def identify(self, token: str, revision: int) -> Identity | None:
        """Return the identity of a single sign-on that has not ended, or None."""
        session = self._sessions.get(_digest(token)) if token.startswith(_PREFIX) else None
        if session is None or not self._is_active(session):
            return None
        # A principal names its issuer's revision, so it ends with any change to the issuer.
        if self._view.machine.auth.account(session.owner) is None:
            return None
        expires_at = self._wall_clock() + session.idle_at - self._view.now()
        return Identity(session.owner, revision, expires_at)

    def user_of(self, token: str, auth: AuthStore) -> str | None:
        """Return the user of a password session, or None if the token has no session.

        Raises:
            KvError: INVALID_AUTH_TOKEN: the session has ended.
        """
        session = self._sessions.get(_digest(token)) if self._sessions else None
        if session is None:
            return None
        user = name_of(session.owner)
        if not self._is_active(session) or session.owner != _login(user, auth):
            raise ErrorKind.INVALID_AUTH_TOKEN.error()
        return user

    def use(self, token: str) -> None:
        """Record user activity. Requests alone do not count, since an unattended page polls."""
        session = self._sessions.get(digest := _digest(token))
        if session is not None and self._is_active(session):
            idle_at = min(self._view.now() + IDLE_SECONDS, session.ends_at)
            if idle_at >= session.idle_at + SHARE_SECONDS:
                self._share(digest, session._replace(idle_at=idle_at))

    def end(self, token: str) -> None:
        """Log out a token that this member accepts, and notify all reachable members."""
        self._share(_digest(token), _Session("", 0.0, 0.0))

    def end_unknown(self, token: str) -> None:
        """End a session that only other members may know.

        Such logouts have their own bounded queue, so that forged cookies cannot evict sessions.
        """
        others, digest = self._view.others, _digest(token)
        self._peers.call_each(others, _LOG_OUT, digest, PEER_SECONDS_MAX, lambda _: None)
        self._unknown_logouts.append(digest)
        self._end_known(digest)

    def _end_known(self, digest: bytes) -> None:
        session = self._sessions.get(digest)
        if session is not None and session.owner:
            self._share(digest, session._replace(owner=""))

    def _tick(self, now: float) -> None:
        self._catch_up()
        if now >= self._next_expiry:
            active = filter(self._is_active, self._sessions.values())
            self._next_expiry = min((each.idle_at for each in active), default=math.inf)
            self._notify()

    def _notify(self) -> None:
        for callback in self.on_end:
            callback()

    def _is_active(self, session: _Session) -> bool:
        return bool(session.owner) and session.idle_at > self._view.now()

    # --- other members ----------------------------------------------------------------------------

    def _share(self, digest: bytes, session: _Session, then: Callable[[], None] = nothing) -> None:
        row = self._row(digest, session)
        self._merge([row])
        others = self._view.others
        self._peers.call_each(others, _SHARE, _encode(row), PEER_SECONDS_MAX, lambda _: then())

    def _on_share(self, body: bytes, reply: CallReply) -> None:
        self._merge([_decode_row(body)])
        reply(b"")

    def _on_log_out(self, digest: bytes, reply: CallReply) -> None:
        self._end_known(digest)
        reply(b"")

    def _on_list(self, _: bytes, reply: CallReply) -> None:
        reply(_encode([self._row(*each) for each in self._sessions.items()]))

    def _on_role(self, _: RoleChange) -> None:
        # A partition can lose messages without breaking a link.
        self._asked.clear()
        self._catch_up()

    def _catch_up(self) -> None:
        """Ask each member for its sessions, once per connection and leader."""
        view = self._view
        for member in view.others if view.machine.auth.enabled else ():
            breaks = self._peers.broken_links_total[member]
            if self._asked.get(member) != breaks and view.is_linked(member):
                self._asked[member] = breaks
                listed = partial(self._on_listed, member)
                self._peers.call(member, _LIST, b"", view.timeout_seconds, listed)

    def _on_listed(self, member: int, response: bytes | KvError) -> None:
        if not isinstance(response, KvError):
            self._merge(_decode_rows(response))
            for digest in self._unknown_logouts:
                self._end_known(digest)
        else:
            # Retry at the next tick.
            self._asked.pop(member, None)

    def _row(self, digest: bytes, session: _Session) -> _Row:
        now = self._view.now()
        return digest, session.owner, session.idle_at - now, session.ends_at - now

    def _merge(self, rows: list[_Row]) -> None:
        now, has_logout = self._view.now(), False
        for digest, owner, idle_seconds, left_seconds in rows:
            session = _Session(owner, now + idle_seconds, now + left_seconds)
            known = self._sessions.pop(digest, session)
            has_logout |= not owner
            if owner:
                self._next_expiry = min(self._next_expiry, session.idle_at)
            # A member that missed a logout or an extension must not undo it.
            is_newer = not owner or (known.owner and session.idle_at > known.idle_at)
            self._sessions[digest] = session if is_newer else known
            if len(self._sessions) > SESSIONS_MAX:
                del self._sessions[next(iter(self._sessions))]
        if has_logout:
            self._notify()


def _login(user: str, auth: AuthStore) -> str:
    """Return a session's owner: the user's name and password digest, or "" for an unknown user.

    A password change therefore ends the session. So does deleting and adding the user, because the
    hash is salted.
    """
    account = auth.user(user)
    return "" if account is None else user + SEPARATOR + _digest(account.hashed_password).hex()


def _code_key(code: str, challenge: str) -> bytes:
    """Return a code's key. It is longer than a token's, so a code never authenticates a request."""
    return _digest(code) + _digest(challenge)


def _digest(token: str) -> bytes:
    return sha256(token.encode(errors="replace")).digest()
