"""The web console's routes under ``/ui/``."""

from functools import partial
from typing import Final

import msgspec
from aiohttp import web

from kvstore.changes.send import Send
from kvstore.errors import Code, KvError
from kvstore.member.api.error_map import cause_head
from kvstore.member.api.response import HttpResponse, HttpStatusError
from kvstore.member.api.rest.errors import error_fields, status_of
from kvstore.member.console.accounts import read_accounts
from kvstore.member.console.command_login import CommandLogin
from kvstore.member.console.consequences import CHECK_SECONDS_MAX, describe
from kvstore.member.console.convert import Converter
from kvstore.member.console.csrf import CsrfPolicy
from kvstore.member.console.paths import CHANGE_PATH, CONVERT_PATH, UI
from kvstore.member.console.queries import JSON_HEAD, Queries
from kvstore.member.console.session import Browser, ConsoleSession, ConsoleSettings
from kvstore.member.console.sign_in import PATH as SIGN_IN_PATH
from kvstore.member.console.sign_in import ConsoleSignIn
from kvstore.member.console.static_files import GUARDS, packaged_files
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.member.server.aiohttp_protocol import Whole
from kvstore.member.server.authentication import RequestCallers
from kvstore.shared.http.peer import peer_of
from kvstore.shared.issuers.command_login import PATH as LOGIN_PATH

QUERY_SECONDS_MAX: Final = 120.0
"""A change or a listing makes no call after this long, including its time in the queue."""
_DISABLED: Final = "the web console is disabled on this node (--enable-ui=false)"


class Console:
    """Serves the console's static files, sessions, file conversions and consequence checks."""

    def __init__(
        self,
        service: Service,
        settings: ConsoleSettings,
        browsers: CsrfPolicy,
        callers: RequestCallers,
    ) -> None:
        self._is_enabled = settings.is_enabled
        self._service = service
        self._files = packaged_files()
        self._converter = Converter()
        self._queries = Queries(service)
        self._backend = service.handlers.backend
        self._session = ConsoleSession(service, settings)
        self._sign_in = ConsoleSignIn(service, self._session)
        self._login = CommandLogin(
            service, self._session, self._sign_in, has_console=settings.is_enabled
        )
        self._browsers = browsers
        self._callers = callers

    def routes(self) -> list[web.RouteDef]:
        """Return the console's routes."""
        login = web.post(LOGIN_PATH + "{action}", self._handle_login)
        if not self._is_enabled:
            return [
                login,
                web.get("/", self._disabled),
                web.route("*", UI, self._disabled),
                web.route("*", UI + "/{path:.*}", self._disabled),
            ]
        return [
            web.get("/", self._redirect),
            web.get(UI, self._redirect),
            web.route("*", UI + "/session", self._handle_session),
            web.get(UI + "/permissions", self._permissions),
            login,
            web.get(SIGN_IN_PATH + "{issuer:.+}", self._return_from_provider),
            web.post(SIGN_IN_PATH + "{issuer:.+}", self._handle_sign_in),
            web.post(CONVERT_PATH + "{action}", self._convert),
            web.post(CHANGE_PATH, self._change),
            web.post(UI + "/accounts", self._accounts),
            web.post(UI + "/consequences/{action:.*}", self._describe),
            web.get(UI + "/{path:.*}", self._file),
        ]

    async def _disabled(self, _: web.Request) -> web.StreamResponse:
        raise HttpStatusError(404, Code.NOT_FOUND, _DISABLED)

    async def _redirect(self, _: web.Request) -> web.StreamResponse:
        """Send a browser to the page, whose relative URLs need the trailing slash."""
        return Whole(HttpResponse(b"", None, 302, f"Location: {UI}/\r\n".encode() + GUARDS))

    async def _file(self, request: web.Request) -> web.StreamResponse:
        return Whole(self._files.respond(request.match_info["path"], request.headers))

    async def _handle_session(self, request: web.Request) -> web.StreamResponse:
        if request.method in ("GET", "HEAD"):
            response = self._session.read(self._callers.of(request))
        elif request.method == "POST":
            body = await _body(request)
            response = await self._session.log_in(
                body, self._browser(request), self._callers.nameless(request)
            )
        elif request.method == "DELETE":
            response = self._session.log_out(self._browser(request))
        else:
            head = b"Allow: GET, HEAD, POST, DELETE\r\n"
            message = "method not allowed; use GET, POST or DELETE"
            raise HttpStatusError(405, Code.UNIMPLEMENTED, message, head)
        return Whole(response)

    async def _permissions(self, request: web.Request) -> web.StreamResponse:
        return Whole(self._session.peek(self._callers.of(request)))

    async def _handle_login(self, request: web.Request) -> web.StreamResponse:
        action, body = request.match_info["action"], await _body(request)
        caller = self._callers.nameless(request)
        return Whole(await self._login.post(action, body, self._browser(request), caller))

    async def _return_from_provider(self, request: web.Request) -> web.StreamResponse:
        return Whole(self._sign_in.forward(request.match_info["issuer"], request.query))

    async def _handle_sign_in(self, request: web.Request) -> web.StreamResponse:
        name, body = request.match_info["issuer"], await _body(request)
        caller = self._callers.nameless(request)
        return Whole(await self._sign_in.post(name, body, self._browser(request), caller))

    async def _convert(self, request: web.Request) -> web.StreamResponse:
        self._session.require_user(self._browser(request), self._callers.of(request))
        body = await _body(request)
        action = request.match_info["action"]
        if action == "parse":
            response = await self._converter.parse(
                body, request.query.get("name", "file"), request.query
            )
        elif action == "render":
            response = await self._converter.render(body)
        elif action in ("definition", "environment", "grants", "hints", "rejections"):
            response = await self._run(action, body, self._callers.of(request))
        else:
            response = await self._converter.apply_rule(action, body)
        return Whole(response)

    async def _change(self, request: web.Request) -> web.StreamResponse:
        caller = self._callers.of(request)
        self._session.require_user(self._browser(request), caller)
        try:
            return Whole(await self._run("change", await _body(request), caller))
        except KvError as error:
            # REST's errors have the lines of a document.
            body = msgspec.json.encode(error_fields(error))
            return Whole(HttpResponse(body, None, status_of(error), JSON_HEAD + cause_head(error)))

    async def _accounts(self, request: web.Request) -> web.StreamResponse:
        caller = self._callers.of(request)
        self._session.require_user(self._browser(request), caller)
        return Whole(await read_accounts(await _body(request), self._service, caller))

    async def _run(self, name: str, body: bytes, caller: CallContext) -> HttpResponse:
        query = partial(_query, name, body, caller, self._backend)
        return await self._queries.run(query, caller, QUERY_SECONDS_MAX)

    async def _describe(self, request: web.Request) -> web.StreamResponse:
        caller = self._callers.of(request)
        self._session.require_user(self._browser(request), caller)
        body = await _body(request)
        query = partial(describe, request.match_info["action"], body, self._backend.kept_routes)
        return Whole(await self._queries.run(query, caller, CHECK_SECONDS_MAX))

    def _browser(self, request: web.Request) -> Browser:
        is_tls = request.transport is not None and peer_of(request.transport).is_tls
        claim = self._browsers.claim(request.method, request.headers)
        return Browser(request.headers, is_tls, claim)


async def _query(
    name: str, body: bytes, caller: CallContext, backend: Backend, send: Send
) -> object:
    # This runs on the thread, where the import does not stall the event loop.
    from kvstore.member.console import changes, definitions, listings  # noqa: PLC0415

    if name == "change":
        return await changes.make_change(body, caller, send, backend)
    if name == "definition":
        return await definitions.plan(body, send)
    if name == "environment":
        return await definitions.environment(body, send)
    if name == "grants":
        return await definitions.grants(body, send)
    return await (listings.hints(body, send) if name == "hints" else listings.rejections(send))


async def _body(request: web.Request) -> bytes:
    """Read a whole body, or raise the ``ClosingError`` with which the relay has ended it."""
    return await request.content.read()
