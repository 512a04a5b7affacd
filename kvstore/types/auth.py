"""Messages of the Auth service: users, roles, permissions and tokens."""

from typing import Annotated

import msgspec

from kvstore.types.base import (
    FrozenRecord,
    Record,
    ResponseEnum,
    ResponseHeader,
    Uint64,
    masked,
    numbered,
    since,
)


class PermissionType(ResponseEnum):
    """The access that a permission grants (``authpb.Permission.Type``)."""

    READ = 0
    WRITE = 1
    READWRITE = 2


AnyPermissionType = Annotated[int, msgspec.Meta(extra={"wire": PermissionType})]


class Permission(FrozenRecord, frozen=True):
    """Access to a key or key range. ``range_end`` works as in ``RangeRequest``."""

    permType: AnyPermissionType = PermissionType.READ
    key: bytes = b""
    range_end: bytes = b""
    admin: Annotated[bool, numbered(100), since(9)] = False
    """An extension for READWRITE on a prefix: also manage its policies and tokens."""


class UserAddOptions(Record):
    """Options for a new user. ``no_password`` disables password login."""

    no_password: bool = False


class AuthEnableRequest(Record):
    """Enable authentication."""


class AuthDisableRequest(Record):
    """Disable authentication."""


class AuthStatusRequest(Record):
    """Get the authentication status."""

    identify: Annotated[bool, numbered(100)] = False
    """An extension: also return ``caller``."""


class AuthCaller(Record):
    """A caller's user, token or subject, and its roles. The name is empty if it is anonymous."""

    name: str = ""
    roles: list[str] = []
    permissions: list[Permission] = []
    """Those of its roles, or of a token's private role. Empty for the root role."""


class AuthStatusResponse(Record):
    """Whether authentication is enabled, and the revision of the auth store."""

    header: ResponseHeader | None = None
    enabled: bool = False
    authRevision: Uint64 = 0
    caller: Annotated[AuthCaller | None, numbered(100)] = None
    """An extension: set on request, if authentication is enabled."""


class AuthenticateRequest(Record):
    """Exchange a user name and password for a token."""

    name: str = ""
    password: str = ""

    def __repr__(self) -> str:
        return masked(self, "password")


class AuthenticateResponse(Record):
    """The token to send with subsequent requests."""

    header: ResponseHeader | None = None
    token: str = ""

    def __repr__(self) -> str:
        return masked(self, "token")


class AuthUserAddRequest(Record):
    """Create a user. ``hashedPassword`` is internal, and ignored if a client sets it."""

    name: str = ""
    password: str = ""
    options: UserAddOptions | None = None
    hashedPassword: str = ""

    def __repr__(self) -> str:
        return masked(self, "password", "hashedPassword")


class AuthUserGetRequest(Record):
    """Get a user's roles."""

    name: str = ""


class AuthUserGetResponse(Record):
    """The user's roles, sorted."""

    header: ResponseHeader | None = None
    roles: list[str] = []


class AuthUserListRequest(Record):
    """List all users."""


class AuthUserListResponse(Record):
    """All user names, sorted."""

    header: ResponseHeader | None = None
    users: list[str] = []


class AuthUserDeleteRequest(Record):
    """Delete a user."""

    name: str = ""


class AuthUserChangePasswordRequest(Record):
    """Change a password. ``hashedPassword`` is internal, and ignored if a client sets it."""

    name: str = ""
    password: str = ""
    hashedPassword: str = ""

    def __repr__(self) -> str:
        return masked(self, "password", "hashedPassword")


class OwnPasswordRequest(Record):
    """Change the caller's own password, which ends the caller's logins."""

    current_password: str = ""
    new_password: str = ""

    def __repr__(self) -> str:
        return masked(self, "current_password", "new_password")


class OwnPasswordResponse(Record):
    """Confirms that the password was changed."""

    header: ResponseHeader | None = None


class AuthUserGrantRoleRequest(Record):
    """Grant a role to a user. The field is ``user`` here, but ``name`` when revoking."""

    user: str = ""
    role: str = ""


class AuthUserRevokeRoleRequest(Record):
    """Revoke a role from a user."""

    name: str = ""
    role: str = ""


class AuthRoleAddRequest(Record):
    """Create a role with no permissions."""

    name: str = ""


class AuthRoleGetRequest(Record):
    """Get a role's permissions."""

    role: str = ""


class AuthRoleGetResponse(Record):
    """The role's permissions, sorted by key."""

    header: ResponseHeader | None = None
    perm: list[Permission] = []


class AuthRoleListRequest(Record):
    """List all roles."""


class AuthRoleListResponse(Record):
    """All role names, sorted."""

    header: ResponseHeader | None = None
    roles: list[str] = []


class AuthRoleDeleteRequest(Record):
    """Delete a role and revoke it from all users."""

    role: str = ""


class AuthRoleGrantPermissionRequest(Record):
    """Grant a permission to a role, replacing any permission for the same range."""

    name: str = ""
    perm: Permission | None = None


class AuthRoleRevokePermissionRequest(Record):
    """Revoke a role's permission for exactly this range."""

    role: str = ""
    key: bytes = b""
    range_end: bytes = b""


class AuthEnableResponse(Record):
    """Confirms that authentication is enabled."""

    header: ResponseHeader | None = None


class AuthDisableResponse(Record):
    """Confirms that authentication is disabled."""

    header: ResponseHeader | None = None


class AuthUserAddResponse(Record):
    """Confirms that the user was created."""

    header: ResponseHeader | None = None


class AuthUserDeleteResponse(Record):
    """Confirms that the user was deleted."""

    header: ResponseHeader | None = None


class AuthUserChangePasswordResponse(Record):
    """Confirms that the password was changed."""

    header: ResponseHeader | None = None


class AuthUserGrantRoleResponse(Record):
    """Confirms that the role was granted."""

    header: ResponseHeader | None = None


class AuthUserRevokeRoleResponse(Record):
    """Confirms that the role was revoked."""

    header: ResponseHeader | None = None


class AuthRoleAddResponse(Record):
    """Confirms that the role was created."""

    header: ResponseHeader | None = None


class AuthRoleDeleteResponse(Record):
    """Confirms that the role was deleted."""

    header: ResponseHeader | None = None


class AuthRoleGrantPermissionResponse(Record):
    """Confirms that the permission was granted."""

    header: ResponseHeader | None = None
    admin: Annotated[bool, numbered(100)] = False
    """An extension: confirms ``Permission.admin``, which other servers ignore."""


class AuthRoleRevokePermissionResponse(Record):
    """Confirms that the permission was revoked."""

    header: ResponseHeader | None = None
