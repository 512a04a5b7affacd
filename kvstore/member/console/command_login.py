"""The ``/ui/login/ACTION`` endpoint, where ``kvstore login`` starts and ends its sessions.

A password gets a session directly. Single sign-on takes three steps:

1. The command keeps a secret, and opens the console with its hash, the challenge.
2. The console's sign-in (``sign_in.py``) ends with a one-time code for that challenge, instead of a
   cookie. The page sends the code to the command's loopback port, or shows it.
3. The command redeems the code with its secret, at any member.

Only a new sign-in yields a code, so one session can never be exchanged for a later one.
"""

from typing import Final

import msgspec

from kvstore.errors import Code
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse, HttpStatusError
from kvstore.member.api.rest.request import bad_request
from kvstore.member.console.session import BODY_BYTES_MAX, HEAD, Browser, ConsoleSession
from kvstore.member.console.sign_in import ConsoleSignIn
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials import sessions
from kvstore.member.rpc.service import Service
from kvstore.shared.issuers.command_login import (
    CodeLogin,
    Grant,
    Logout,
    Methods,
    PasswordLogin,
    challenge_of,
)
from kvstore.store.auth.identity import name_of
from kvstore.types import AuthenticateRequest, AuthStatusRequest

_CODE_HINT: Final = (
    f"A code works once, for {sessions.CODE_SECONDS / 60:.0f} minutes, and only in the command "
    "that printed its link. Run 'kvstore login' again."
)


class CommandLogin:
    """Handlers for ``/ui/login/ACTION``. Only single sign-on needs the console to be enabled."""

    def __init__(
        self,
        service: Service,
        session: ConsoleSession,
        sign_in: ConsoleSignIn,
        *,
        has_console: bool,
    ) -> None:
        self._service = service
        self._session = session
        self._sign_in = sign_in
        self._has_console = has_console

    async def post(
        self, action: str, body: bytes, browser: Browser, caller: CallContext
    ) -> HttpResponse:
        """Perform an action.

        Raises:
            KvError: The request is invalid or cross-origin, or the credentials are rejected.
        """
        browser.require_same_origin()
        result: Methods | Grant | None = None
        match action:
            case "methods":
                result = await self._methods(caller)
            case "password":
                result = await self._log_in(_parse(body, PasswordLogin), caller)
            case "code":
                result = await self._redeem(_parse(body, CodeLogin), caller)
            case "end":
                self._session.end(_parse(body, Logout).token)
            case _:
                message = "unknown action; expected methods, password, code or end"
                raise HttpStatusError(404, Code.NOT_FOUND, message)
        return HttpResponse(msgspec.json.encode(result) + b"\n", None, 200, HEAD)

    async def _catch_up(self, caller: CallContext) -> None:
        await response_to(self._service.auth_status, AuthStatusRequest(), caller)

    async def _methods(self, caller: CallContext) -> Methods:
        await self._catch_up(caller)
        is_enabled = self._service.machine.auth.enabled
        return Methods(is_enabled, self._session.sign_in_issuers(), self._has_console)

    async def _log_in(self, login: PasswordLogin, caller: CallContext) -> Grant:
        request = AuthenticateRequest(login.name, login.password)
        token = await self._session.log_in_command(request, caller)
        return Grant(token, login.name, sessions.LIFETIME_SECONDS_MAX)

    async def _redeem(self, login: CodeLogin, caller: CallContext) -> Grant:
        # A code must not be spent while the cluster has no leader.
        await self._catch_up(caller)
        challenge = challenge_of(login.verifier)
        principal = self._service.authorizer.sessions.redeem_code(login.code, challenge)
        if principal is None:
            raise HttpStatusError(401, Code.UNAUTHENTICATED, "invalid login code", hint=_CODE_HINT)
        token = await self._sign_in.begin_session(principal, caller, is_command=True)
        return Grant(token, name_of(principal), sessions.LIFETIME_SECONDS_MAX)


def _parse[T: msgspec.Struct](body: bytes, kind: type[T]) -> T:
    try:
        if len(body) <= BODY_BYTES_MAX:
            return msgspec.json.decode(body, type=kind)
    except ValueError, RecursionError:
        # Discard the parser's message, which might quote the password.
        pass
    fields = " and ".join(kind.__struct_fields__)
    raise bad_request(f"invalid request: expected JSON with {fields}, at most 16 KiB")
