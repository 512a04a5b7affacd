"""The Auth service: users, roles and permissions."""

from collections.abc import Sequence

import kvstore.types as t
from kvstore.client.base import ClientMethods, record
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.errors import Code, KvError
from kvstore.types import calls
lazy from kvstore.types.teams import admin_permission


class AuthMethods(ClientMethods):
    """Authentication methods. Users have roles, and roles have permissions on key ranges."""

    def auth_enable(self) -> t.AuthEnableResponse:
        """Enable authentication. A ``root`` user with the ``root`` role must exist.

        This client logs in on its next request.
        """
        response = self.call(calls.AUTH_ENABLE, t.AuthEnableRequest())
        if self.transport.login is not None:
            self.transport.login.token = None
        return response

    def auth_disable(self) -> t.AuthDisableResponse:
        """Disable authentication. Users and roles are kept."""
        return self.call(calls.AUTH_DISABLE, t.AuthDisableRequest())

    def auth_status(self) -> t.AuthStatusResponse:
        """Return whether authentication is enabled. This does not require a login."""
        return self.call(calls.AUTH_STATUS, t.AuthStatusRequest())

    def authenticate(self, name: str, password: str) -> t.AuthenticateResponse:
        """Return a token for a user. A client created with ``user`` does this automatically."""
        return self.call(calls.AUTHENTICATE, t.AuthenticateRequest(name, password))

    def whoami(self) -> t.WhoamiResponse:
        """Return who this client is, with its roles and their permissions."""
        return self.call(calls.WHOAMI, t.WhoamiRequest())

    def key_access(self, key: Data) -> t.KeyAccessResponse:
        """List who may read a key. This requires the root role, or admin permission on the key."""
        return self.call(calls.KEY_ACCESS, record(t.KeyAccessRequest, key=key))

    # --- Users ---

    def user_add(
        self, name: str, password: str = "", *, no_password: bool = False
    ) -> t.AuthUserAddResponse:
        """Create a user. With ``no_password``, the user cannot log in with a password."""
        options = t.UserAddOptions(no_password) if no_password else None
        request = t.AuthUserAddRequest(name, password, options)
        return self.call(calls.USER_ADD, request)

    def user_get(self, name: str) -> t.AuthUserGetResponse:
        """Return a user's roles."""
        return self.call(calls.USER_GET, t.AuthUserGetRequest(name))

    def user_list(self) -> t.AuthUserListResponse:
        """List all users."""
        return self.call(calls.USER_LIST, t.AuthUserListRequest())

    def user_delete(self, name: str) -> t.AuthUserDeleteResponse:
        """Delete a user and invalidate their tokens."""
        return self.call(calls.USER_DELETE, t.AuthUserDeleteRequest(name))

    def user_change_password(self, name: str, password: str) -> t.AuthUserChangePasswordResponse:
        """Change a user's password and invalidate their tokens."""
        request = t.AuthUserChangePasswordRequest(name, password)
        return self.call(calls.USER_CHANGE_PASSWORD, request)

    def change_own_password(self, current: str, new: str) -> t.OwnPasswordResponse:
        """Change the logged-in user's password. This client continues with the new one."""
        response = self.call(calls.CHANGE_OWN_PASSWORD, t.OwnPasswordRequest(current, new))
        if self.transport.login is not None:
            self.transport.login.use_password(new)
        return response

    def user_grant_role(self, name: str, role: str) -> t.AuthUserGrantRoleResponse:
        """Grant a role to a user."""
        return self.call(calls.USER_GRANT_ROLE, t.AuthUserGrantRoleRequest(name, role))

    def user_revoke_role(self, name: str, role: str) -> t.AuthUserRevokeRoleResponse:
        """Revoke a role from a user."""
        return self.call(calls.USER_REVOKE_ROLE, t.AuthUserRevokeRoleRequest(name, role))

    # --- Roles ---

    def role_add(self, name: str) -> t.AuthRoleAddResponse:
        """Create a role with no permissions."""
        return self.call(calls.ROLE_ADD, t.AuthRoleAddRequest(name))

    def role_get(self, role: str) -> t.AuthRoleGetResponse:
        """Return a role's permissions."""
        return self.call(calls.ROLE_GET, t.AuthRoleGetRequest(role))

    def role_list(self) -> t.AuthRoleListResponse:
        """List all roles."""
        return self.call(calls.ROLE_LIST, t.AuthRoleListRequest())

    def role_delete(self, role: str) -> t.AuthRoleDeleteResponse:
        """Delete a role and revoke it from all users."""
        return self.call(calls.ROLE_DELETE, t.AuthRoleDeleteRequest(role))

    def role_grant_permission(
        self, role: str, kind: t.PermissionType, key: Data, range_end: Data = b""
    ) -> t.AuthRoleGrantPermissionResponse:
        """Grant a permission on a key or range, replacing any on the same range."""
        permission = record(t.Permission, permType=kind, key=key, range_end=range_end)
        request = t.AuthRoleGrantPermissionRequest(role, permission)
        return self.call(calls.ROLE_GRANT_PERMISSION, request)

    def role_grant_admin(self, role: str, prefix: Data) -> t.AuthRoleGrantPermissionResponse:
        """Let a role read and write a prefix, and manage its policies and tokens (kvstore only).

        This replaces any permission on the same prefix.
        """
        permission = admin_permission(as_bytes("prefix", prefix))
        request = t.AuthRoleGrantPermissionRequest(role, permission)
        response = self.call(calls.ROLE_GRANT_PERMISSION, request)
        if not response.admin:
            raise KvError(
                Code.UNIMPLEMENTED,
                "this server lacks the admin permission, and granted only readwrite",
            )
        return response

    def role_revoke_permission(
        self, role: str, key: Data, range_end: Data = b""
    ) -> t.AuthRoleRevokePermissionResponse:
        """Revoke a role's permission on exactly this key or range."""
        request = record(t.AuthRoleRevokePermissionRequest, role=role, key=key, range_end=range_end)
        return self.call(calls.ROLE_REVOKE_PERMISSION, request)

    # --- Service tokens and trusted issuers (kvstore only) ---

    def token_create(
        self,
        name: str,
        roles: Sequence[str] = (),
        ttl: int = 0,
        *,
        permissions: Sequence[t.Permission] = (),
    ) -> t.TokenCreateResponse:
        """Create a service token that expires after ``ttl`` seconds, or never.

        It has either ``roles``, which only root can give, or a private role with ``permissions``.
        The response has the only copy of the secret.
        """
        names = [roles] if isinstance(roles, str) else [*roles]
        request = t.TokenCreateRequest(name, names, ttl, [*permissions])
        return self.call(calls.TOKEN_CREATE, request)

    def token_list(self) -> t.TokenListResponse:
        """List the service tokens that you manage, with their approximate last use."""
        return self.call(calls.TOKEN_LIST, t.TokenListRequest())

    def token_rotate(
        self, name: str, overlap: int = t.TOKEN_OVERLAP_SECONDS, ttl: int = 0
    ) -> t.TokenRotateResponse:
        """Give a service token a new secret. Earlier ones work for ``overlap`` more seconds.

        Without a ``ttl``, the new secret has the lifetime of the current one.
        """
        return self.call(calls.TOKEN_ROTATE, t.TokenRotateRequest(name, overlap, ttl))

    def token_revoke(self, name: str) -> t.TokenRevokeResponse:
        """Delete a service token, which ends its logins and streams."""
        return self.call(calls.TOKEN_REVOKE, t.TokenRevokeRequest(name))

    def issuer_set(self, issuer: t.TrustedIssuer) -> t.IssuerSetResponse:
        """Create or replace a trusted issuer of JWTs, with all of its role mappings."""
        return self.call(calls.ISSUER_SET, t.IssuerSetRequest(issuer))

    def issuer_list(self) -> t.IssuerListResponse:
        """List the trusted issuers."""
        return self.call(calls.ISSUER_LIST, t.IssuerListRequest())

    def issuer_delete(self, name: str) -> t.IssuerDeleteResponse:
        """Stop trusting an issuer, which ends the streams of its JWTs."""
        return self.call(calls.ISSUER_DELETE, t.IssuerDeleteRequest(name))
