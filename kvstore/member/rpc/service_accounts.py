"""The Tokens and Issuers services. Admins manage their teams' tokens, and root the rest."""

import math
from functools import partial
from typing import Any, Final

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.auth import AuthHandlers
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, forward_errors
from kvstore.member.rpc.credentials.issuer_changes import issuer_to_store, without_secret
from kvstore.member.rpc.credentials.tokens import is_token
from kvstore.store.auth.authorize import is_unrestricted
from kvstore.store.auth.delegation import grantors_of, manages
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.service_accounts import check_token, token_principal
from kvstore.store.auth.store import AuthStore
from kvstore.store.commands import Kind, ServiceToken, TokenRotation
from kvstore.types.teams import team_of

TTL_SECONDS_MAX: Final = 100 * 365 * 86_400
TEAM_TOKENS_MAX: Final = 1000
"""Keeps one team from using up the cluster's tokens."""


class CredentialHandlers:
    """Handlers for service tokens and trusted issuers. A secret is never proposed or logged."""

    def __init__(self, backend: Backend, auth: AuthHandlers) -> None:
        self._backend = backend
        self._authorizer = backend.authorizer
        self._auth = auth

    def token_create(
        self,
        request: t.TokenCreateRequest,
        caller: CallContext,
        reply: Reply[t.TokenCreateResponse],
    ) -> None:
        """Create a service token, and return its secret once."""

        def admitted(identity: Identity) -> None:
            secret, digest = self._authorizer.service_tokens.new_secret()
            now = self._authorizer.wall_clock()
            expires_at = request.ttl and math.ceil(now) + request.ttl
            roles = sorted(set(request.roles))
            token = ServiceToken(request.name, digest, roles, int(now), expires_at)
            auth = self._backend.machine.auth
            token.creator = auth.services.person_of(identity.user)
            token.permissions = request.permissions
            try:
                _check_ttl(request.ttl)
                if is_token(request.name):
                    raise _secret_as_name()
                check_token(token)
                if not is_unrestricted(auth, identity):
                    token.team = team_of(token.name, auth.access(identity.user).teams)
                    token.grantors = grantors_of(auth, identity.user, token.permissions)
                    _check_room(auth, token.team)
            except KvError as error:
                reply(error)
                return
            self._auth.change_users(Kind.TOKEN_ADD, token, caller, _with_secret(secret, reply))

        admit = partial(self._backend.admit, request, caller, reply, admitted)
        if request.permissions:
            # The team and the grantors must follow from the caller's current roles.
            self._backend.read(caller, reply, admit)
        else:
            admit()

    def token_rotate(
        self,
        request: t.TokenRotateRequest,
        caller: CallContext,
        reply: Reply[t.TokenRotateResponse],
    ) -> None:
        """Give a service token a new secret, and return it once."""

        def admitted(identity: Identity) -> None:
            services = self._backend.machine.auth.services
            try:
                _check_rotation(request)
            except KvError as error:
                reply(error)
                return
            secret, digest = self._authorizer.service_tokens.new_secret()
            now = self._authorizer.wall_clock()
            rotation = TokenRotation(
                request.name,
                digest,
                int(now),
                request.ttl and math.ceil(now) + request.ttl,
                # Whoever sees the new secret is responsible for it in approvals.
                services.person_of(identity.user),
                request.overlap and math.ceil(now) + request.overlap,
            )
            self._auth.change_users(
                Kind.TOKEN_ROTATE, rotation, caller, _with_secret(secret, reply)
            )

        self._backend.read(
            caller, reply, lambda: self._backend.admit(request, caller, reply, admitted)
        )

    def token_list(
        self, request: t.TokenListRequest, caller: CallContext, reply: Reply[t.TokenListResponse]
    ) -> None:
        """List the service tokens that the caller manages, with their approximate last use."""
        secrets = self._authorizer.service_tokens
        last_use = secrets.last_use

        def response(auth: AuthStore) -> t.TokenListResponse:
            identity = self._authorizer.authorize(request, caller)
            sees_all, access = is_unrestricted(auth, identity), auth.access(identity.user)
            tokens = [
                t.TokenInfo(
                    name,
                    token.roles,
                    token.created_at,
                    token.expires_at,
                    int(max(last_use.times.get(token.digest, 0), secrets.old_last_use(token))),
                    max((each.expires_at for each in token.retired), default=0),
                    int(secrets.old_last_use(token)),
                    auth.permissions_of(token_principal(name)) if token.permissions else [],
                    token.team,
                )
                for name, token in sorted(auth.services.tokens.items())
                if sees_all or manages(access, token)
            ]
            return t.TokenListResponse(None, tokens, [] if sees_all else [t.SKIPPED_FORBIDDEN])

        def caught_up(listing: t.TokenListResponse) -> None:
            if listing.tokens:
                last_use.merge(partial(self._auth.read, request, caller, reply, response))
            else:
                reply(listing)

        # Only a caller who manages a token may cause calls to the peers.
        self._auth.read(request, caller, forward_errors(caught_up, reply), response)

    def token_revoke(
        self,
        request: t.TokenRevokeRequest,
        caller: CallContext,
        reply: Reply[t.TokenRevokeResponse],
    ) -> None:
        """Delete a service token, which ends its logins and streams."""
        if is_token(request.name):
            # Proposing it would write a valid secret to every member's log.
            self._backend.admit(request, caller, reply, lambda _: reply(_secret_as_name()))
        else:
            self._auth.change_users(Kind.TOKEN_REVOKE, request, caller, reply)

    def issuer_set(
        self, request: t.IssuerSetRequest, caller: CallContext, reply: Reply[t.IssuerSetResponse]
    ) -> None:
        """Create or replace a trusted issuer, and report whether its keys can be fetched."""
        verifier = self._authorizer.issuers

        def admitted(_: Identity) -> None:
            try:
                issuer = issuer_to_store(
                    request.issuer, self._backend.machine.auth.services.issuers
                )
            except KvError as error:
                reply(error)
            else:
                on_stored = forward_errors(partial(stored, issuer), reply)
                self._auth.change_users(
                    Kind.ISSUER_SET, t.IssuerSetRequest(issuer), caller, on_stored
                )

        def stored(issuer: t.TrustedIssuer, result: t.IssuerSetResponse) -> None:
            def reviewed(warning: str) -> None:
                result.warning = warning
                reply(result)

            verifier.review(issuer, reviewed)

        self._backend.read(
            caller, reply, partial(self._backend.admit, request, caller, reply, admitted)
        )

    def issuer_list(
        self, request: t.IssuerListRequest, caller: CallContext, reply: Reply[t.IssuerListResponse]
    ) -> None:
        """List the trusted issuers."""

        def response(auth: AuthStore) -> t.IssuerListResponse:
            issuers = auth.services.issuers
            return t.IssuerListResponse(
                None, [without_secret(issuers[name]) for name in sorted(issuers)]
            )

        self._auth.read(request, caller, reply, response)

    def issuer_delete(
        self,
        request: t.IssuerDeleteRequest,
        caller: CallContext,
        reply: Reply[t.IssuerDeleteResponse],
    ) -> None:
        """Stop trusting an issuer, which ends the streams of its JWTs."""
        self._auth.change_users(Kind.ISSUER_DELETE, request, caller, reply)


def _with_secret(secret: str, reply: Reply[Any]) -> Reply[Any]:
    """Return a reply that adds the secret to a successful response."""

    def applied(result: Any) -> None:
        if not isinstance(result, KvError):
            result.token = secret
        reply(result)

    return applied


def _check_room(auth: AuthStore, team: str) -> None:
    if sum(token.team == team for token in auth.services.tokens.values()) >= TEAM_TOKENS_MAX:
        raise ErrorKind.INVALID_CREDENTIAL.detailed(
            f"your team has {TEAM_TOKENS_MAX} tokens; revoke one first"
        )


def _check_rotation(request: t.TokenRotateRequest) -> None:
    if is_token(request.name):
        raise _secret_as_name()
    _check_ttl(request.ttl)
    if not 0 <= request.overlap <= TTL_SECONDS_MAX:
        raise ErrorKind.INVALID_CREDENTIAL.detailed("the overlap must be between 0 and 100 years")


def _secret_as_name() -> KvError:
    return ErrorKind.INVALID_CREDENTIAL.detailed(
        "expected a token's name, not its secret; see 'kvstore token list'"
    )


def _check_ttl(ttl: int) -> None:
    if not 0 <= ttl <= TTL_SECONDS_MAX:
        raise ErrorKind.INVALID_CREDENTIAL.detailed(
            "a token's lifetime must be at most 100 years, or 0 for no expiry"
        )
