"""The replicated store of users, roles, permissions and service credentials.

Only applied commands change it, so all members make the same decisions. The rules and the
precedence of errors follow etcd.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import Final, assert_never

import msgspec

from kvstore.errors import ErrorKind, KvError, StateError
from kvstore.store.auth.access import Access, is_range
from kvstore.store.auth.identity import SEPARATOR, Identity, name_of
from kvstore.store.auth.service_accounts import ServiceAccounts, check_issuer, check_token
from kvstore.store.commands import ServiceToken, TokenRotation
from kvstore.types import (
    OPEN_END,
    AuthDisableRequest,
    AuthDisableResponse,
    AuthEnableRequest,
    AuthEnableResponse,
    AuthRoleAddRequest,
    AuthRoleAddResponse,
    AuthRoleDeleteRequest,
    AuthRoleDeleteResponse,
    AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse,
    AuthRoleRevokePermissionRequest,
    AuthRoleRevokePermissionResponse,
    AuthUserAddRequest,
    AuthUserAddResponse,
    AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse,
    AuthUserDeleteRequest,
    AuthUserDeleteResponse,
    AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse,
    AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse,
    IssuerDeleteRequest,
    IssuerDeleteResponse,
    IssuerSetRequest,
    IssuerSetResponse,
    Permission,
    PermissionType,
    Record,
    TokenCreateResponse,
    TokenRevokeRequest,
    TokenRevokeResponse,
    TokenRotateResponse,
)
from kvstore.types.teams import admin_permission, team_of, team_prefixes

ROOT: Final = "root"
"""The name of the user required to enable authentication, and of the unrestricted role."""

_ROOT_PERMISSION: Final = Permission(PermissionType.READWRITE, b"", OPEN_END)
_PERMISSIONS_PER_ROW: Final = 16
_CACHED_MAX: Final = 50_000
"""The size at which a cache is cleared, because issuers can have any number of subjects."""

type AuthBody = (
    AuthEnableRequest
    | AuthDisableRequest
    | AuthUserAddRequest
    | AuthUserDeleteRequest
    | AuthUserChangePasswordRequest
    | AuthUserGrantRoleRequest
    | AuthUserRevokeRoleRequest
    | AuthRoleAddRequest
    | AuthRoleDeleteRequest
    | AuthRoleGrantPermissionRequest
    | AuthRoleRevokePermissionRequest
    | ServiceToken
    | TokenRotation
    | TokenRevokeRequest
    | IssuerSetRequest
    | IssuerDeleteRequest
)

UserRow = tuple[str, str, bool, tuple[str, ...]]
"""Name, hashed password, no-password flag and roles."""

RoleRow = tuple[str, tuple[Permission, ...]]
"""Name and permissions. A large role spans several rows."""


class User(msgspec.Struct, frozen=True, gc=False):
    """A user account.

    Attributes:
        name: Never empty.
        hashed_password: The bcrypt hash, or empty if there is no password.
        no_password: Whether password login is disabled.
        roles: Sorted role names.
    """

    name: str
    hashed_password: str = ""
    no_password: bool = False
    roles: tuple[str, ...] = ()

    def __repr__(self) -> str:
        # Keep the password hash out of logs and error messages.
        return f"User({self.name!r}, roles={self.roles!r})"


class RoleRecord(msgspec.Struct, frozen=True, gc=False):
    """A role and its permissions, sorted by key and then by grant order."""

    name: str
    permissions: tuple[Permission, ...] = ()


_NO_ACCESS: Final = Access([])


class AuthStore:
    """All users and roles.

    Attributes:
        enabled: Whether authentication is enabled.
        revision: Starts at 1 and increments whenever a user, role or permission changes or
            authentication is disabled. Decisions made at a lower revision may be outdated.
            Revoking or rotating a token, or changing an issuer, also does; adding a token does not.
        changed_at: Empty unless the latest changes concerned only teams' tokens. It then has the
            revision of each such team's last change, and under "" that of the last other change.
        services: The service tokens and trusted issuers.
    """

    __slots__ = (
        "_access",
        "_access_by_roles",
        "_added",
        "_password_set",
        "_principals",
        "_roles",
        "_teams",
        "_users",
        "changed_at",
        "enabled",
        "revision",
        "services",
    )

    def __init__(self) -> None:
        self.enabled = False
        self.revision = 1
        self.changed_at: dict[str, int] = {}
        self._users: dict[str, User] = {}
        self._roles: dict[str, RoleRecord] = {}
        self.services = ServiceAccounts()
        # Computed on demand and cleared on every change, since changes are rare.
        self._access: dict[str, Access] = {}
        self._access_by_roles: dict[tuple[str, ...], Access] = {}
        self._principals: dict[str, User] = {}
        self._teams: tuple[str, ...] | None = None
        self._added: dict[str, int] = {}
        self._password_set: dict[str, int] = {}

    # --- queries ----------------------------------------------------------------------------------

    def user(self, name: str) -> User | None:
        """Return the named user, or None."""
        return self._users.get(name)

    def account(self, principal: str) -> User | None:
        """Return the user that an identity names, or one that stands for its token or subject."""
        user = self._users.get(principal) or self._principals.get(principal)
        if user is None and SEPARATOR in principal:
            roles = self.services.roles_of(principal)
            if roles is not None:
                if len(self._principals) >= _CACHED_MAX:
                    self._principals.clear()
                user = self._principals[principal] = User(name_of(principal), "", True, roles)
        return user

    def is_outdated(self, identity: Identity) -> bool:
        """Return whether a change since a caller was identified may have affected that caller."""
        if identity.revision >= self.revision:
            return False
        return not self.changed_at or any(
            identity.revision < revision and identity.user.startswith(team)
            for team, revision in self.changed_at.items()
        )

    def is_since(self, name: str, revision: int) -> bool:
        """Return whether the user exists and was added no later than ``revision``. For users loaded
        from a snapshot, only existence is known.
        """
        return name in self._users and self._added.get(name, 0) <= revision

    def password_revision(self, name: str) -> int:
        """Return a revision since which a user's password is unchanged, or 0 for an unknown user.

        Members differ, because a snapshot does not record it. Commands must not depend on it.
        """
        return self._password_set.get(name, 0)

    def role(self, name: str) -> RoleRecord | None:
        """Return the named role, or None."""
        return self._roles.get(name)

    def user_names(self) -> list[str]:
        """Return all user names, sorted."""
        return sorted(self._users)

    def role_names(self) -> list[str]:
        """Return all role names, sorted."""
        return sorted(self._roles)

    def is_root(self, name: str) -> bool:
        """Return whether the user exists and has the root role."""
        return self.has_role(name, ROOT)

    def has_role(self, name: str, role: str) -> bool:
        """Return whether the user exists and has the given role."""
        user = self.account(name)
        return user is not None and role in user.roles

    def permissions(self, role: str) -> list[Permission]:
        """Return a role's permissions, sorted by key. The root role always has full access.

        Raises:
            KvError: ROLE_NOT_FOUND.
        """
        record = self._require_role(role)
        return [_ROOT_PERMISSION] if role == ROOT else list(record.permissions)

    def access(self, name: str) -> Access:
        """Return a user's combined permissions. This ignores root, so check ``is_root`` first."""
        access = self._access.get(name)
        if access is None:
            user = self.account(name)
            if user is None:
                return _NO_ACCESS
            if len(self._access) >= _CACHED_MAX:
                self._clear_caches()
            # A token with a private role has no other.
            access = self._access[name] = (
                self.access_of_roles(user.roles)
                if user.roles
                else Access(self.permissions_of(name))
            )
        return access

    def access_of_roles(self, roles: tuple[str, ...]) -> Access:
        """Return the combined permissions of some roles. This ignores root."""
        access = self._access_by_roles.get(roles)
        if access is None:
            access = self._access_by_roles[roles] = Access(self._granted(roles))
        return access

    def permissions_of(self, principal: str) -> list[Permission]:
        """Return what a principal's roles or private role allow now. This ignores root."""
        token = self.services.token_of(principal)
        if token is None or not token.permissions:
            user = self.account(principal)
            return [] if user is None else self._granted(user.roles)
        if not token.team:
            return list(token.permissions)
        return list(self.access_of_roles(tuple(token.grantors)).limit(token.permissions))

    def teams(self) -> tuple[str, ...]:
        """Return the name prefixes that any role owns, sorted."""
        if self._teams is None:
            self._teams = team_prefixes(self._granted(self._roles))
        return self._teams

    def team_of(self, name: str) -> str:
        """Return the team that owns a service's, group's or token's name, or "" if none does."""
        return team_of(name, self.teams())

    def team_of_user(self, principal: str) -> str:
        """Return the team that created a token, or a user's first team. Root has none."""
        token = self.services.token_of(principal)
        if token is not None and token.team:
            return token.team
        teams = self.access(principal).teams
        return teams[0] if teams and not self.is_root(principal) else ""

    def _granted(self, roles: Iterable[str]) -> list[Permission]:
        records = [self._roles[role] for role in roles if role in self._roles]
        return [*record.permissions for record in records]

    # --- changes ---------------------------------------------------------------------------------

    def apply_by_team(self, body: AuthBody) -> Record:
        """Like ``apply``, but a change of a team's token outdates only that team's identities."""
        token = None
        if isinstance(body, TokenRotation | TokenRevokeRequest):
            token = self.services.tokens.get(body.name)
        if token is None or not token.team:
            return self.apply(body)
        earlier = self.changed_at or {"": self.revision}
        response = self.apply(body)
        self.changed_at = earlier | {token.team: self.revision}
        return response

    def apply(self, body: AuthBody) -> Record:
        """Apply an auth command and return its response without a header.

        Raises:
            KvError: The command was rejected and the store is unchanged.
        """
        match body:
            case AuthEnableRequest():
                return self._enable()
            case AuthDisableRequest():
                return self._disable()
            case AuthUserAddRequest():
                return self._add_user(body)
            case AuthUserDeleteRequest():
                return self._delete_user(body)
            case AuthUserChangePasswordRequest():
                return self._change_password(body)
            case AuthUserGrantRoleRequest():
                return self._grant_role(body)
            case AuthUserRevokeRoleRequest():
                return self._revoke_role(body)
            case AuthRoleAddRequest():
                return self._add_role(body)
            case AuthRoleDeleteRequest():
                return self._delete_role(body)
            case AuthRoleGrantPermissionRequest():
                return self._grant_permission(body)
            case AuthRoleRevokePermissionRequest():
                return self._revoke_permission(body)
            case TokenRotation():
                return self._rotate_token(body)
            case _:
                return self._change_services(body)

    def _rotate_token(self, body: TokenRotation) -> TokenRotateResponse:
        token = self.services.rotate_token(body)
        # Open streams and pending commands must identify their secret again.
        self._bump_revision()
        overlap_ends_at = max((each.expires_at for each in token.retired), default=0)
        return TokenRotateResponse(None, "", token.expires_at, overlap_ends_at)

    def _change_services(
        self, body: ServiceToken | TokenRevokeRequest | IssuerSetRequest | IssuerDeleteRequest
    ) -> Record:
        response: Record
        match body:
            case ServiceToken():
                check_token(body)
                self._require_roles(body.roles)
                if body.name in self._users:
                    raise ErrorKind.NAME_TAKEN.error()
                self.services.add_token(body)
                # No earlier decision is outdated, so signed logins and long reads stay valid.
                return TokenCreateResponse(None, "", body.expires_at)
            case TokenRevokeRequest():
                self.services.revoke_token(body.name)
                response = TokenRevokeResponse()
            case IssuerSetRequest():
                issuer = check_issuer(body.issuer)
                self._require_roles(*mapping.roles for mapping in issuer.mappings)
                self.services.set_issuer(issuer, self.revision + 1)
                response = IssuerSetResponse()
            case IssuerDeleteRequest():
                self.services.delete_issuer(body.name)
                response = IssuerDeleteResponse()
            case _:
                assert_never(body)
        self._bump_revision()
        return response

    def _enable(self) -> AuthEnableResponse:
        if not self.enabled:
            root = self._users.get(ROOT)
            if root is None:
                raise ErrorKind.ROOT_USER_NOT_EXIST.error()
            if ROOT not in root.roles:
                raise ErrorKind.ROOT_ROLE_NOT_EXIST.error()
            self.enabled = True
        return AuthEnableResponse()

    def _disable(self) -> AuthDisableResponse:
        if self.enabled:
            self.enabled = False
            self._bump_revision()
        return AuthDisableResponse()

    def _add_user(self, body: AuthUserAddRequest) -> AuthUserAddResponse:
        if not body.name:
            raise ErrorKind.USER_EMPTY.error()
        if body.name in self._users:
            raise ErrorKind.USER_ALREADY_EXIST.error()
        if body.name in self.services.tokens:
            raise ErrorKind.NAME_TAKEN.error()
        no_password = body.options is not None and body.options.no_password
        hashed = "" if no_password else body.hashedPassword
        self._users[body.name] = User(body.name, hashed, no_password)
        self._bump_revision()
        self._added[body.name] = self._password_set[body.name] = self.revision
        return AuthUserAddResponse()

    def _delete_user(self, body: AuthUserDeleteRequest) -> AuthUserDeleteResponse:
        if self.enabled and body.name == ROOT:
            raise ErrorKind.INVALID_AUTH_MANAGEMENT.error()
        del self._users[self._require_user(body.name).name]
        self._added.pop(body.name, None)
        self._password_set.pop(body.name, None)
        self._bump_revision()
        return AuthUserDeleteResponse()

    def _change_password(
        self, body: AuthUserChangePasswordRequest
    ) -> AuthUserChangePasswordResponse:
        user = self._require_user(body.name)
        hashed = "" if user.no_password else body.hashedPassword
        self._users[user.name] = User(user.name, hashed, user.no_password, user.roles)
        self._bump_revision()
        self._password_set[user.name] = self.revision
        return AuthUserChangePasswordResponse()

    def _grant_role(self, body: AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse:
        user = self._require_user(body.user)
        # The root role needs no permissions, so it can be granted without being created.
        if body.role != ROOT:
            self._require_role(body.role)
        if body.role not in user.roles:
            self._set_roles(user, tuple(sorted((*user.roles, body.role))))
            self._bump_revision()
        return AuthUserGrantRoleResponse()

    def _revoke_role(self, body: AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse:
        if self.enabled and body.name == ROOT and body.role == ROOT:
            raise ErrorKind.INVALID_AUTH_MANAGEMENT.error()
        user = self._require_user(body.name)
        if body.role not in user.roles:
            raise ErrorKind.ROLE_NOT_GRANTED.error()
        self._set_roles(user, tuple(role for role in user.roles if role != body.role))
        self._bump_revision()
        return AuthUserRevokeRoleResponse()

    def _add_role(self, body: AuthRoleAddRequest) -> AuthRoleAddResponse:
        if not body.name:
            raise ErrorKind.ROLE_EMPTY.error()
        if body.name in self._roles:
            raise ErrorKind.ROLE_ALREADY_EXIST.error()
        self._roles[body.name] = RoleRecord(body.name)
        self._bump_revision()
        return AuthRoleAddResponse()

    def _delete_role(self, body: AuthRoleDeleteRequest) -> AuthRoleDeleteResponse:
        if self.enabled and body.role == ROOT:
            raise ErrorKind.INVALID_AUTH_MANAGEMENT.error()
        del self._roles[self._require_role(body.role).name]
        for user in [user for user in self._users.values() if body.role in user.roles]:
            self._set_roles(user, tuple(role for role in user.roles if role != body.role))
        self._bump_revision()
        self.services.drop_role(body.role, self.revision)
        return AuthRoleDeleteResponse()

    def _grant_permission(
        self, body: AuthRoleGrantPermissionRequest
    ) -> AuthRoleGrantPermissionResponse:
        new = body.perm
        if new is None:
            raise ErrorKind.PERMISSION_NOT_GIVEN.error()
        if not is_range(new.key, new.range_end):
            raise ErrorKind.INVALID_AUTH_MANAGEMENT.error()
        if new.admin and new != admin_permission(new.key):
            raise ErrorKind.INVALID_AUTH_MANAGEMENT.detailed(
                "admin needs the type READWRITE and a prefix that is not empty"
            )
        permissions = list(self._require_role(body.name).permissions)
        end = bisect_right(permissions, new.key, key=_key)
        position = end
        while position and permissions[position - 1].key == new.key:
            position -= 1
            if permissions[position].range_end == new.range_end:
                permissions[position] = new
                break
        else:
            permissions.insert(end, new)
        self._roles[body.name] = RoleRecord(body.name, tuple(permissions))
        self._bump_revision()
        return AuthRoleGrantPermissionResponse(admin=new.admin)

    def _revoke_permission(
        self, body: AuthRoleRevokePermissionRequest
    ) -> AuthRoleRevokePermissionResponse:
        permissions = self._require_role(body.role).permissions
        revoked = (body.key, body.range_end)
        remaining = tuple(other for other in permissions if (other.key, other.range_end) != revoked)
        if len(remaining) == len(permissions):
            raise ErrorKind.PERMISSION_NOT_GRANTED.error()
        self._roles[body.role] = RoleRecord(body.role, remaining)
        self._bump_revision()
        return AuthRoleRevokePermissionResponse()

    def _set_roles(self, user: User, roles: tuple[str, ...]) -> None:
        self._users[user.name] = User(user.name, user.hashed_password, user.no_password, roles)

    def _require_user(self, name: str) -> User:
        user = self._users.get(name)
        if user is None:
            raise ErrorKind.USER_NOT_FOUND.error()
        return user

    def _require_role(self, name: str) -> RoleRecord:
        role = self._roles.get(name)
        if role is None:
            raise ErrorKind.ROLE_NOT_FOUND.error()
        return role

    def _require_roles(self, names: Iterable[str]) -> None:
        for name in names:
            if name != ROOT and name not in self._roles:
                raise ErrorKind.ROLE_NOT_FOUND.detailed(f'"{name}"; create the role first')

    def _bump_revision(self) -> None:
        self.revision += 1
        self.changed_at = {}
        self._clear_caches()

    def _clear_caches(self) -> None:
        self._access.clear()
        self._access_by_roles.clear()
        self._principals.clear()
        self._teams = None

    # --- snapshots -------------------------------------------------------------------------------

    def export_users(self) -> Iterator[UserRow]:
        """Return the current users in creation order. The rows may be consumed lazily."""
        users = list(self._users.values())
        return ((user.name, user.hashed_password, user.no_password, user.roles) for user in users)

    def export_roles(self) -> Iterator[RoleRow]:
        """Return the current roles like ``export_users``, splitting large roles across rows."""
        roles = list(self._roles.values())
        return (
            (role.name, role.permissions[start : start + _PERMISSIONS_PER_ROW])
            for role in roles
            for start in range(0, len(role.permissions) or 1, _PERMISSIONS_PER_ROW)
        )

    def restore_user(self, row: UserRow) -> None:
        """Load a user from a snapshot row.

        Raises:
            StateError: The name is empty or a duplicate.
        """
        name, hashed_password, no_password, roles = row
        if not name or name in self._users:
            raise StateError(f"snapshot has an empty or duplicate user name {name!r}")
        self._users[name] = User(name, hashed_password, no_password, roles)

    def restore_role(self, row: RoleRow) -> None:
        """Load a role from a snapshot row, or add permissions to one already loaded.

        Raises:
            StateError: The name is empty or a duplicate.
        """
        name, permissions = row
        role = self._roles.get(name)
        if not name or (role is not None and not permissions):
            raise StateError(f"snapshot has an empty or duplicate role name {name!r}")
        self._roles[name] = RoleRecord(
            name, permissions if role is None else role.permissions + permissions
        )

    def restored(self, revision: int, *, enabled: bool) -> None:
        """Finish restoring from a snapshot.

        Raises:
            StateError: The restored state is inconsistent.
        """
        if revision < 1:
            raise StateError(f"snapshot has invalid auth revision {revision}")
        if enabled and not self.is_root(ROOT):
            raise StateError("snapshot has authentication enabled but no root user")
        self.revision = revision
        self.enabled = enabled
        self._password_set = dict.fromkeys(self._users, revision)
        self._clear_caches()


def token_error(auth: AuthStore, name: str, revision: int) -> KvError | None:
    """Return why a user verified at ``revision`` cannot get a token, or None if it can."""
    if not auth.enabled:
        return ErrorKind.AUTH_NOT_ENABLED.error()
    if revision != auth.revision:
        return ErrorKind.AUTH_OLD_REVISION.error()
    user = auth.user(name)
    if user is None or user.no_password:
        return ErrorKind.AUTH_FAILED.error()
    return None


def _key(permission: Permission) -> bytes:
    return permission.key
