"""The calls that describe access: what the caller may do, and who may read a key."""

from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import Final

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.member.rpc.auth import AuthHandlers
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.credentials.issuers import issuer_of
from kvstore.store.auth.service_accounts import token_principal
from kvstore.store.auth.store import ROOT, AuthStore
from kvstore.store.mvcc.keyrange import upper_bound

_ADMIN: Final = "admin"


class AccessHandlers:
    """Handlers that read users, roles, tokens and issuers, linearizably."""

    def __init__(self, backend: Backend, auth: AuthHandlers) -> None:
        self._authorizer = backend.authorizer
        self._auth = auth

    def whoami(
        self, request: t.WhoamiRequest, caller: CallContext, reply: Reply[t.WhoamiResponse]
    ) -> None:
        """Describe the caller, and their permissions."""

        def response(auth: AuthStore) -> t.WhoamiResponse:
            if not auth.enabled:
                return t.WhoamiResponse()
            identity = self._authorizer.identify(caller, auth.revision)
            principal, account = identity.user, auth.account(identity.user)
            assert account is not None, "the caller was authorized"
            service_kind = "subject" if issuer_of(principal) else "token"
            is_root = ROOT in account.roles
            permissions = [] if is_root else auth.permissions_of(principal)
            grants = sorted({(each.key, each.range_end, _name(each)) for each in permissions})
            return t.WhoamiResponse(
                authentication=True,
                name=identity.name,
                kind=service_kind if identity.is_service else "user",
                person=auth.services.person_of(principal),
                roles=list(account.roles),
                is_root=is_root,
                teams=[] if is_root else list(auth.access(principal).teams),
                grants=[t.Grant(access, key, end) for key, end, access in grants],
            )

        self._auth.read(request, caller, reply, response)

    def key_access(
        self, request: t.KeyAccessRequest, caller: CallContext, reply: Reply[t.KeyAccessResponse]
    ) -> None:
        """List the users, tokens and issuer mappings that may read a key."""

        def response(auth: AuthStore) -> t.KeyAccessResponse:
            if not request.key:
                raise ErrorKind.EMPTY_KEY.error()
            holders = [each for each in _holders(auth, request.key) if each.access]
            return t.KeyAccessResponse(None, auth.enabled, holders)

        self._auth.read(request, caller, reply, response)


def _holders(auth: AuthStore, key: bytes) -> Iterator[t.KeyHolder]:
    """Yield every user, token and mapping. The access is empty for those that cannot read."""

    @cache
    def granted_by(role: str) -> set[str]:
        if role == ROOT:
            return {ROOT}
        return _kinds(auth.permissions(role), key) if auth.role(role) else set()

    def holder(
        kind: str, name: str, roles: Sequence[str], private: Iterable[t.Permission] = ()
    ) -> t.KeyHolder:
        kinds = _kinds(private, key).union(*map(granted_by, roles))
        return t.KeyHolder(kind, name, [], _combined(kinds), list(filter(granted_by, roles)))

    for name in auth.user_names():
        user = auth.user(name)
        assert user is not None
        yield holder("user", name, user.roles)
    for name, token in sorted(auth.services.tokens.items()):
        private = () if token.roles else auth.permissions_of(token_principal(name))
        yield holder("token", name, token.roles, private)
    for name, issuer in sorted(auth.services.issuers.items()):
        for mapping in issuer.mappings:
            entry = holder("issuer", name, mapping.roles)
            entry.conditions = [f"subject={mapping.subject}"] if mapping.subject else []
            entry.conditions += [f"{claim.name}={claim.pattern}" for claim in mapping.claims]
            yield entry


def _kinds(permissions: Iterable[t.Permission], key: bytes) -> set[str]:
    """Return the names of the permissions that cover a key."""
    return {
        _name(each)
        for each in permissions
        if each.key <= key and ((end := upper_bound(each.key, each.range_end)) is None or key < end)
    }


def _combined(kinds: set[str]) -> str:
    """Return the widest access that some permissions add up to, or "" if it excludes reading."""
    if {"read", "write"} <= kinds:
        kinds = kinds | {"readwrite"}
    return next((each for each in (ROOT, _ADMIN, "readwrite", "read") if each in kinds), "")


def _name(permission: t.Permission) -> str:
    return _ADMIN if permission.admin else t.PermissionType(permission.permType).name.lower()
