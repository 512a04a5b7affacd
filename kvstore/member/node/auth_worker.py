"""Password hashing off the event loop, and the member's token provider."""

import logging
import random
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.internal_errors import INTERNAL_ERRORS
from kvstore.member.node.login_queue import BATCH_MAX, Login, LoginQueue
from kvstore.member.node.sliced_task import deliver
from kvstore.member.node.verified_passwords import VerifiedPasswords
from kvstore.store.auth.passwords import (
    SALT_BYTES,
    check_password,
    check_password_length,
    hash_password,
)
from kvstore.store.auth.simple_tokens import SimpleTokens
from kvstore.store.auth.token_config import FLAG, parse
lazy from kvstore.store.auth.jwt import JwtTokens

if TYPE_CHECKING:
    from kvstore.member.config.server import ServerConfig
    from wal.interfaces import Lane

log = logging.getLogger("kvstore.auth")

HASHES_MAX = 64
"""The limit on queued password changes. At the default bcrypt cost, 64 take several seconds."""
DIGEST_KEY_BYTES = 32


class AuthWorker:
    """Hashes passwords, checks them and signs tokens on a single background thread.

    A login flood therefore uses one core and never blocks the event loop. Logins wait in a
    ``LoginQueue``, and only one check at a time reaches the thread, so other jobs overtake them.

    Args:
        new_lane: Starts the thread on first use.
        rng: The source of salts. It must be unpredictable.
        cost: The bcrypt cost of new hashes.
        clock: Returns monotonic time in seconds.
        call_later: Schedules a callback after a number of seconds.
    """

    def __init__(
        self,
        new_lane: Callable[[], Lane],
        rng: random.Random,
        cost: int,
        clock: Callable[[], float],
        call_later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._new_lane = new_lane
        self._lane: Lane | None = None
        self._rng = rng
        self._cost = cost
        self._clock = clock
        self._decoy = ""
        self._hashes = 0
        self._is_checking = False
        self._verified = VerifiedPasswords(rng.randbytes(DIGEST_KEY_BYTES), call_later)
        self.logins = LoginQueue()
        self.rejected_total = 0

    def hash(self, password: str, reply: Callable[[str | KvError], None]) -> None:
        """Hash a new password, and call ``reply`` with the hash or an error."""
        try:
            check_password_length(password)
        except KvError as error:
            reply(error)
            return
        if self._hashes >= HASHES_MAX:
            self._reject(reply)
            return
        self._hashes += 1
        salt = self._rng.randbytes(SALT_BYTES)

        def hashed(result: str | KvError) -> None:
            self._hashes -= 1
            reply(result)

        self.run(lambda: hash_password(password, salt, self._cost), hashed)

    def check(self, login: Login) -> None:
        """Check a user's password against its hash.

        The check of an unknown user fails, but is queued as usual and takes as long, so neither
        timing nor rejections reveal which users exist.
        """
        rejected = self.logins.add(login)
        if rejected is not None:
            self._reject(rejected.reply)
        self._check_next()

    def abandon(self, login: Login) -> None:
        """Reject a login whose caller has left, unless its check has started."""
        if self.logins.abandon(login):
            self._reject(login.reply)

    def _reject(self, reply: Callable[[KvError], None]) -> None:
        self.rejected_total += 1
        deliver(reply, ErrorKind.TOO_MANY_REQUESTS.error())

    def _check_next(self) -> None:
        """Accept the next logins whose passwords are remembered, up to one that needs bcrypt.

        A password is compared with the remembered ones only here, and a miss then occupies the
        thread for a whole check. Guesses are therefore no faster than without that memory.
        """
        if self._is_checking or not self.logins:
            return
        self._is_checking = True
        accepted = 0
        while accepted < BATCH_MAX:
            login, overdue = self.logins.take(self._clock())
            for other in overdue:
                self._reject(other.reply)
            if login is None:
                break
            if login not in self._verified:
                self._check_with_bcrypt(login)
                return
            accepted += 1
            deliver(login.reply, True)
        if accepted:
            # Wait until their tokens are signed, which bounds the jobs on the thread.
            self.run(lambda: None, lambda _: self._end_check())
        else:
            self._end_check()

    def _check_with_bcrypt(self, login: Login) -> None:
        salt = self._rng.randbytes(SALT_BYTES)

        def job() -> bool:
            if login.hashed:
                return check_password(login.password, login.hashed)
            if self._decoy:
                check_password(login.password, self._decoy)
            else:
                # Hashing takes as long as checking; doing both would make the first attempt slower.
                self._decoy = hash_password("", salt, self._cost)
            return False

        def checked(is_valid: bool | KvError) -> None:
            if is_valid is True:
                self._verified.add(login)
            # Only a failure is shared. A success would test all queued guesses.
            repeats = self.logins.take_repeats(login) if is_valid is False else []
            for each in (login, *repeats):
                deliver(each.reply, is_valid)
            self._end_check()

        self.run(job, checked)

    def _end_check(self) -> None:
        self._is_checking = False
        self._check_next()

    def run(self, job: Callable[[], Any], reply: Callable[[Any], None]) -> None:
        """Queue a job, and call ``reply`` with its result or a ``KvError``.

        The caller limits the number of jobs.
        """

        def done(result: Any) -> None:
            if isinstance(result, BaseException):
                # Log only the exception type, because the message may contain secrets.
                log.error("failed to process a password or token: %s", type(result).__name__)
                result = INTERNAL_ERRORS.error()
            reply(result)

        if self._lane is None:
            self._lane = self._new_lane()
        self._lane.submit(job, done)


def new_tokens(
    config: ServerConfig,
    read_file: Callable[[str], bytes],
    clock: Callable[[], float],
    wall_clock: Callable[[], float],
    rng: random.Random,
) -> SimpleTokens | JwtTokens:
    """Create the token provider that ``--auth-token`` selects.

    Raises:
        ConfigError: A key file is unusable.
    """
    setting = parse(config.auth_token)
    if setting is None:
        return SimpleTokens(clock, config.auth_token_ttl_seconds, rng)
    tokens = JwtTokens(setting, read_file, wall_clock)
    if tokens.weakness:
        log.warning("%s: %s", FLAG, tokens.weakness)
    return tokens
