"""The admin permission in the state machine: its stored forms, and the checks on apply."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.store.auth.access import Access, is_range
from kvstore.store.auth.authorize import BACKUP_KEY, authorize
from kvstore.store.auth.identity import SYSTEM, Identity
from kvstore.store.auth.service_accounts import (
    PERMISSIONS_BYTES_MAX,
    PERMISSIONS_MAX,
    token_principal,
)
from kvstore.store.command_formats import encode_body
from kvstore.store.commands import Body, ServiceToken, TokenRotation
from kvstore.types.prefixes import prefix_end
from kvstore.types.teams import admin_permission, team_of, team_prefixes
from tests.kvstore.store.apply.policy_rig import PolicyRig
from tests.kvstore.store.apply.support import KINDS, captured

READ, WRITE, READWRITE = t.PermissionType
DENIED = ErrorKind.PERMISSION_DENIED.error()


def on(kind: t.PermissionType, prefix: bytes) -> t.Permission:
    return t.Permission(kind, prefix, prefix_end(prefix))


def token(name: str = "shop.ci", *permissions: t.Permission, **fields: Any) -> ServiceToken:
    """Return the command that a member builds for an admin of ``shop.``."""
    fields = {"team": "shop.", "grantors": ["shop"], "roles": []} | fields
    chosen = list(permissions) or [on(READWRITE, b"shop/cart/")]
    return ServiceToken(
        name, name.encode(), created_at=1, expires_at=0, permissions=chosen, **fields
    )


def rotation(name: str) -> TokenRotation:
    return TokenRotation(name, b"new", 2, 0, "bob", 0)


def policy(prefix: bytes = b"shop/cart/", **fields: Any) -> t.PolicySetRequest:
    fields.setdefault("delegated", True)
    return t.PolicySetRequest(t.Policy(prefix, **fields))


class TeamRig(PolicyRig):
    """Ann and Bob administer ``shop``, and Pat ``pay``. Only Ann also reads ``finance/``."""

    def __init__(self) -> None:
        super().__init__()
        roles = {
            name: [admin_permission(b"%b/" % key), admin_permission(b"services/%b." % key)]
            for name, key in (("shop", b"shop"), ("pay", b"pay"))
        }
        roles["shop"] += [on(READ, b"shared/"), on(READWRITE, b"scratch/")]
        roles["finance"] = [on(READ, b"finance/")]
        for role, permissions in roles.items():
            self.as_root(t.AuthRoleAddRequest(role))
            self.as_root(*(t.AuthRoleGrantPermissionRequest(role, each) for each in permissions))
        users = {"root": ["root"], "ann": ["shop", "finance"], "bob": ["shop"], "pat": ["pay"]}
        for user, names in users.items():
            self.as_root(t.AuthUserAddRequest(user))
            self.as_root(*(t.AuthUserGrantRoleRequest(user, name) for name in names))
        self.as_root(t.AuthEnableRequest())

    def as_root(self, *bodies: Body) -> None:
        for body in bodies:
            response = self.write(body, identity=SYSTEM)
            assert not isinstance(response, KvError), response

    def error(self, user: str, body: Body) -> KvError | None:
        response = self.write(body, identity=Identity(user, self.machine.auth.revision))
        return response if isinstance(response, KvError) else None

    def access(self, name: str = "shop.ci") -> Access:
        return self.machine.auth.access(token_principal(name))


# --- stored forms --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("body", "golden", "needed"),
    [
        (t.AuthRoleGrantPermissionRequest("r", on(READWRITE, b"a")), "92a1729302c40161c40162", 0),
        (
            t.AuthRoleGrantPermissionRequest("r", admin_permission(b"a")),
            "92a1729402c40161c40162c3",
            9,
        ),
        (policy(b"a", delegated=False), "9398c40161a00000c2c200a0c2c2", 0),
        (policy(b"a"), "939dc40161a00000c2c200a0c2c2c200c3c2c2", 9),
        (ServiceToken("t", b"d", ["r"], 1, 0, "u"), "96a174c4016491a1720100a175", 5),
        (
            ServiceToken("t", b"d", [], 1, 0, "u", [], [on(READ, b"a")], "t", ["r"]),
            "9aa174c40164900100a17590919300c40161c40162a17491a172",
            9,
        ),
    ],
)
def test_golden_bytes_of_commands(body: Body, golden: str, needed: int) -> None:
    data, need = encode_body(KINDS[type(body)], body)
    assert (bytes(data).hex(), need.state_format) == (golden, needed)


def test_golden_bytes_of_a_snapshot() -> None:
    rig = PolicyRig(state_format=9)
    rig.write(t.AuthRoleAddRequest("r"))
    rig.write(t.AuthRoleGrantPermissionRequest("r", admin_permission(b"a")))
    rig.write(t.AuthRoleGrantPermissionRequest("r", on(READ, b"b")))
    rig.write(ServiceToken("t", b"d", [], 1, 0, "u", [], [on(READ, b"a")], "t", ["r"]))
    rig.write(policy(b"a"))
    data = b"".join(captured(rig.machine))
    assert data.startswith(bytes.fromhex("9e0009"))
    for golden in (
        "92069192a172929402c40161c40162c39300c40162c40163",
        "930aa8706f6c6963696573919dc40161a00000c2c200a0c2c2c200c3",
        "930aa6746f6b656e73919aa174c40164900100a17590919300c40161c40162a17491a172",
    ):
        assert bytes.fromhex(golden) in data
    assert b"".join(captured(rig.reload([data]).machine)) == data


# --- the permission ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "permission",
    [
        t.Permission(READ, b"a/", b"a0", admin=True),
        t.Permission(READWRITE, b"a", admin=True),
        t.Permission(READWRITE, b"a", b"z", admin=True),
        t.Permission(READWRITE, b"\0", b"\0", admin=True),
        admin_permission(b""),
    ],
)
def test_admin_needs_readwrite_on_a_prefix(permission: t.Permission) -> None:
    error = TeamRig().error("root", t.AuthRoleGrantPermissionRequest("shop", permission))
    assert error is not None
    assert error.message.startswith(ErrorKind.INVALID_AUTH_MANAGEMENT.message)


def test_only_a_name_prefix_under_services_is_a_team() -> None:
    prefixes = (
        b"services/a.",
        b"services/a.b.",
        b"services/",
        b"services/c/",
        b"services/\xff",
        b"d.",
    )
    teams = team_prefixes([*map(admin_permission, prefixes), on(READWRITE, b"services/e.")])
    assert teams == ("a.", "a.b.")
    assert [team_of(name, teams) for name in ("a.x", "a.b.x", "ab")] == ["a.", "a.b.", ""]


def test_teams_follow_the_grants() -> None:
    rig = TeamRig()
    auth = rig.machine.auth
    assert (auth.teams(), auth.team_of("pay.api")) == (("pay.", "shop."), "pay.")
    rig.as_root(t.AuthRoleGrantPermissionRequest("pay", on(READWRITE, b"services/pay.")))
    assert (auth.teams(), auth.team_of("pay.api")) == (("shop.",), "")


@pytest.mark.parametrize(
    "body",
    [
        t.AuthRoleGrantPermissionRequest("shop", on(READ, b"shop/x/")),
        t.AuthUserGrantRoleRequest("pat", "shop"),
        t.AuthUserAddRequest("shop.user"),
        t.AuthRoleAddRequest("shop.role"),
        t.IssuerDeleteRequest("shop.issuer"),
    ],
)
def test_admin_manages_no_users_roles_or_issuers(body: Body) -> None:
    assert TeamRig().error("ann", body) == DENIED


@pytest.mark.parametrize("body", [token(), rotation("shop.ci"), policy()])
def test_command_of_a_revoked_admin_is_rejected_on_apply(body: Body) -> None:
    rig = TeamRig()
    earlier = Identity("bob", rig.machine.auth.revision)
    rig.as_root(t.AuthRoleGrantPermissionRequest("shop", admin_permission(b"more/")))
    assert rig.write(body, identity=earlier) == ErrorKind.AUTH_OLD_REVISION.error()
    rig.as_root(t.AuthUserRevokeRoleRequest("bob", "shop"))
    assert rig.write(body, identity=earlier) == DENIED


@pytest.mark.parametrize("body", [token(), rotation("x"), t.TokenRevokeRequest("x"), policy()])
def test_other_users_get_the_errors_of_earlier_formats(body: Body) -> None:
    """Members hash errors, and the previous release allows only root, at any auth revision."""
    rig = TeamRig()
    rig.as_root(t.AuthUserAddRequest("plain"))
    errors = [rig.write(body, identity=Identity(name, 1)) for name in ("plain", "gone", "")]
    assert errors == [DENIED, ErrorKind.USER_NOT_FOUND.error(), ErrorKind.USER_EMPTY.error()]


# --- tokens --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "body",
    [
        token("pay.ci"),
        token("pay.ci", team="pay."),
        token("shopping"),
        token(team=""),
        token(team="pay."),
        token(roles=["shop"]),
        token(grantors=["finance", "shop"]),
        token("shop.ci", admin_permission(b"shop/cart/")),
        token("shop.ci", on(READ, b"pay/")),
        token("shop.ci", on(READ, b"finance/")),
        token("shop.ci", on(WRITE, b"shared/")),
        token("shop.ci", on(READWRITE, b"scratch/")),
        token("shop.ci", on(READWRITE, b"shop")),
        token("shop.ci", t.Permission(READ, b"shop/", t.OPEN_END)),
    ],
)
def test_admin_cannot_create_a_token_with_more(body: ServiceToken) -> None:
    rig = TeamRig()
    assert rig.error("bob", body) == DENIED
    allowed = on(READWRITE, b"shop/"), on(READ, b"shared/"), on(READ, b"scratch/")
    assert rig.error("bob", token("shop.ci", *allowed)) is None


def test_private_role_is_bounded_and_well_formed() -> None:
    rig = TeamRig()
    most = [t.Permission(READ, b"shop/%d" % number) for number in range(PERMISSIONS_MAX)]
    longest = t.Permission(READ, b"shop/".ljust(PERMISSIONS_BYTES_MAX))
    for permissions in (
        [*most, most[0]],
        [replace(longest, key=longest.key + b"x")],
        [t.Permission(7, b"pay/")],
        [t.Permission(READ, b"shop/b", b"shop/a")],
        [admin_permission(b"shop/")],
    ):
        error = rig.error("root", token("shop.ci", *permissions))
        assert error is not None
        assert ErrorKind.INVALID_CREDENTIAL.matches(error)
    assert rig.error("bob", token("shop.most", *most)) is None
    assert rig.error("bob", token("shop.longest", longest)) is None


def test_token_of_an_admin_is_no_admin() -> None:
    rig = TeamRig()
    assert rig.error("bob", token("shop.ci", on(READWRITE, b"shop/"))) is None
    for body in (token("shop.other"), rotation("shop.ci"), policy()):
        assert rig.error(token_principal("shop.ci"), body) == DENIED


def test_team_manages_only_the_tokens_that_it_created() -> None:
    rig = TeamRig()
    rig.as_root(ServiceToken("shop.root", b"root", ["root"], 1, 0))
    rig.as_root(token("shop.private", team="", grantors=[]))
    assert rig.error("ann", token()) is None
    for user, name in (("pat", "shop.ci"), ("bob", "shop.root"), ("bob", "shop.private")):
        assert rig.error(user, rotation(name)) == DENIED
        assert rig.error(user, t.TokenRevokeRequest(name)) == DENIED
    assert rig.error("pat", t.TokenRevokeRequest("shop.unused")) == DENIED
    assert rig.error("bob", token("shop.root")) == ErrorKind.NAME_TAKEN.error()
    assert rig.error("bob", rotation("shop.ci")) is None
    assert rig.access().write.covers(b"shop/cart/k")
    assert rig.error("bob", t.TokenRevokeRequest("shop.ci")) is None


def test_rotation_gives_no_permission_of_a_teammate() -> None:
    rig = TeamRig()
    assert rig.error("ann", token("shop.ci", on(READ, b"finance/"), grantors=["finance"])) is None
    assert rig.error("bob", rotation("shop.ci")) == DENIED
    assert rig.error("ann", rotation("shop.ci")) is None
    assert rig.error("bob", t.TokenRevokeRequest("shop.ci")) is None


def test_token_outlives_its_creator_but_not_the_grants_of_its_team() -> None:
    rig = TeamRig()
    assert rig.error("bob", token("shop.ci", on(READWRITE, b"shop/"), on(READ, b"shared/"))) is None
    rig.as_root(t.AuthUserDeleteRequest("bob"))
    assert rig.access().read.covers(b"shared/a")
    rig.as_root(t.AuthRoleRevokePermissionRequest("shop", b"shared/", b"shared0"))
    rig.as_root(t.AuthRoleGrantPermissionRequest("shop", on(READ, b"shared/b/")))
    assert not rig.access().read.covers(b"shared/a")
    assert rig.access().read.covers(b"shared/b/k")
    assert rig.error("ann", rotation("shop.ci")) is None
    assert rig.access().write.covers(b"shop/k")
    # A later role with the same name is another role.
    rig.as_root(t.AuthRoleDeleteRequest("shop"), t.AuthRoleAddRequest("shop"))
    rig.as_root(t.AuthRoleGrantPermissionRequest("shop", admin_permission(b"shop/")))
    assert rig.machine.auth.permissions_of(token_principal("shop.ci")) == []


def test_private_role_never_allows_backups() -> None:
    rig = TeamRig()
    everything = t.Permission(READ, b"\0", t.OPEN_END)
    rig.as_root(t.AuthRoleGrantPermissionRequest("shop", everything))
    assert rig.error("bob", token("shop.ci", everything, t.Permission(READ, BACKUP_KEY))) is None
    auth = rig.machine.auth
    identity = Identity(token_principal("shop.ci"), auth.revision)
    with pytest.raises(KvError, match="permission denied"):
        authorize(auth, identity, t.SnapshotRequest(), rig.machine.lessor)


KEYS = [b"\0", b"a", b"a\0", b"ab", b"b", b"c"]
PERMISSIONS = st.lists(
    st.builds(
        t.Permission,
        st.sampled_from(t.PermissionType),
        st.sampled_from(KEYS),
        st.sampled_from([b"", *KEYS]),
    ).filter(lambda each: is_range(each.key, each.range_end)),
    max_size=4,
)


@given(PERMISSIONS, PERMISSIONS)
def test_limit_is_the_intersection(own: list[t.Permission], bound: list[t.Permission]) -> None:
    first, second = Access(own), Access(bound)
    both = Access(list(second.limit(own)))
    for key in [*KEYS, b"aa", b"d"]:
        assert both.read.covers(key) == (first.read.covers(key) and second.read.covers(key))
        assert both.write.covers(key) == (first.write.covers(key) and second.write.covers(key))


# --- policies ------------------------------------------------------------------------------------


@pytest.mark.parametrize("prefix", [b"", b"shop", b"shop/", b"pay/x/", b"scratch/x/", b"shared/x/"])
def test_admin_manages_only_longer_prefixes(prefix: bytes) -> None:
    rig = TeamRig()
    assert rig.error("bob", policy(prefix)) == DENIED
    assert rig.error("bob", t.PolicyDeleteRequest(prefix)) == DENIED
    assert rig.error("bob", policy(b"shop/x")) is None
    assert rig.error("ann", t.PolicyDeleteRequest(b"shop/x")) is None


def test_admin_neither_changes_nor_creates_a_policy_of_root() -> None:
    rig = TeamRig()
    assert rig.error("bob", policy(delegated=False)) == DENIED
    assert rig.error("root", policy(delegated=False)) is None
    assert rig.error("bob", policy()) == DENIED
    assert rig.error("bob", t.PolicyDeleteRequest(b"shop/cart/")) == DENIED
    assert rig.error("bob", policy(b"shop/cart/db/")) is None


SCHEMA = '{"type": "object"}'


@pytest.mark.parametrize(
    ("of_root", "of_admin", "is_allowed"),
    [
        ({"schema": SCHEMA}, {"schema": "{}"}, False),
        ({"schema": SCHEMA}, {"secret": True}, True),
        ({"schema": "{}"}, {"schema": SCHEMA}, True),
        ({"keep_versions": 5}, {}, False),
        ({"keep_versions": 5}, {"keep_versions": 4}, False),
        ({"keep_versions": 5}, {"keep_versions": 5}, True),
        ({"keep_versions": 5}, {"keep_versions": 9, "keep_seconds": 60}, False),
        ({"keep_seconds": 60}, {"keep_versions": 1000}, False),
        ({"keep_versions": 5, "keep_seconds": 60}, {"keep_seconds": 60}, True),
        ({"quota_bytes": 9}, {"keep_versions": 1}, True),
        ({"require_message": True}, {}, False),
        ({"require_message": True}, {"require_message": True}, True),
    ],
)
@pytest.mark.parametrize("has_own_between", [False, True])
def test_nested_policy_lifts_no_rule_of_root(
    of_root: dict[str, Any], of_admin: dict[str, Any], is_allowed: bool, has_own_between: bool
) -> None:
    rig = TeamRig()
    if has_own_between:
        assert rig.error("bob", policy(b"shop/c")) is None
    rig.as_root(policy(b"shop/", delegated=False, **of_root))
    assert rig.error("bob", policy(**of_admin)) == (None if is_allowed else DENIED)


def test_rule_that_root_accepted_may_stay() -> None:
    rig = TeamRig()
    assert rig.error("bob", policy(keep_versions=2)) is None
    rig.as_root(policy(b"shop/", delegated=False, keep_versions=9))
    assert rig.error("bob", policy(keep_versions=2, secret=True)) is None
    assert rig.error("bob", policy(keep_versions=1)) == DENIED


@pytest.mark.parametrize("state_format", [9, 10])
@pytest.mark.parametrize("change", [rotation("shop.ci"), t.TokenRevokeRequest("shop.ci")])
def test_token_change_outdates_only_its_team_from_format_10(
    change: Body, state_format: int
) -> None:
    rig = TeamRig()
    rig.machine.state_format = state_format
    outdated, put = ErrorKind.AUTH_OLD_REVISION.error(), t.PutRequest(b"pay/a")
    before = Identity("pat", rig.machine.auth.revision)
    rig.as_root(t.AuthRoleAddRequest("other"), token())
    pat, own = (
        Identity(name, rig.machine.auth.revision) for name in ("pat", token_principal("shop.ci"))
    )
    rig.as_root(change)
    if isinstance(change, t.TokenRevokeRequest):
        rig.as_root(token())
    assert rig.write(t.PutRequest(b"shop/cart/a"), identity=own) == outdated
    assert rig.write(put, identity=before) == outdated
    assert (rig.write(put, identity=pat) == outdated) == (state_format == 9)
    rig.as_root(t.AuthRoleAddRequest("later"))
    assert rig.write(put, identity=pat) == outdated


def test_snapshot_has_the_teams_of_leases_and_of_token_changes() -> None:
    rig = TeamRig()
    rig.as_root(token(), t.TokenRevokeRequest("shop.ci"))
    rig.write(t.LeaseGrantRequest(60, 7), identity=Identity("pat", rig.machine.auth.revision))
    loaded = rig.reload(captured(rig.machine)).machine
    assert loaded.auth.changed_at == rig.machine.auth.changed_at != {}
    assert loaded.lessor.count_of("pay.") == 1
