"""The rules for the tokens and policies of a user with the ``admin`` permission.

The callers have established that the user is an admin without the root role. A rejection is etcd's
plain "permission denied", which members hash, and its reason is in the hint, which they do not.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from kvstore.errors import ErrorKind, KvError
from kvstore.store.auth.access import READING, WRITING, Access
from kvstore.store.auth.ranges import Coverage
from kvstore.store.auth.store import AuthStore
from kvstore.store.commands import ServiceToken
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.policies import PolicyTable, keeps_history
from kvstore.types import Permission, Policy
from kvstore.types.teams import team_of
from kvstore.util.quoting import escape_bytes, escape_text, some_of

ACCEPT_EVERYTHING: Final = ("{}", "true")
"""The schemas that exempt keys from an enclosing one."""

# --- tokens --------------------------------------------------------------------------------------


def check_token_request(
    access: Access, name: str, roles: Sequence[str], permissions: Iterable[Permission]
) -> None:
    """Require a name of the admin's team, and a private role that the admin may give."""
    _check_token_name(access, name)
    if roles:
        raise _denied("Only root gives roles to a token. Name the prefixes to read or write.")
    _check_permissions(access, permissions)


def check_new_token(auth: AuthStore, user: str, token: ServiceToken) -> None:
    """Check a token like its request, and the team and roles that a member has derived for it."""
    access = auth.access(user)
    check_token_request(access, token.name, token.roles, token.permissions)
    if token.team != team_of(token.name, access.teams) or not _has_grantors(auth, user, token):
        raise _denied("Your roles changed during the request. Try again.")


def grantors_of(auth: AuthStore, user: str, permissions: Sequence[Permission]) -> list[str]:
    """Return the roles of a user that provide any part of some permissions."""
    account = auth.account(user)
    return [
        role
        for role in (account.roles if account else ())
        if any(auth.access_of_roles((role,)).limit(permissions))
    ]


def manages(access: Access, token: ServiceToken) -> bool:
    """Return whether one of a user's teams created a token."""
    return token.team in access.teams


def check_own_token(auth: AuthStore, user: str, name: str) -> None:
    """Require a token that the admin's team created, or an unused name of that team."""
    access = auth.access(user)
    _check_token_name(access, name)
    token = auth.services.tokens.get(name)
    if token is not None and not manages(access, token):
        raise _denied(f"Your team did not create the token {escape_text(name)}. Ask root.")


def check_rotation(auth: AuthStore, user: str, name: str) -> None:
    """Require an own token whose new secret gives the admin nothing new."""
    check_own_token(auth, user, name)
    token = auth.services.tokens.get(name)
    if token is not None and not _has_grantors(auth, user, token):
        _check_permissions(auth.access(user), token.permissions)


def _has_grantors(auth: AuthStore, user: str, token: ServiceToken) -> bool:
    return all(auth.has_role(user, role) for role in token.grantors)


def _check_token_name(access: Access, name: str) -> None:
    if not access.teams:
        raise _denied(
            "Managing tokens needs the admin permission on a team's services, such as the prefix "
            "services/shop."
        )
    if not team_of(name, access.teams):
        teams = some_of([f"'{escape_text(team)}'" for team in access.teams])
        raise _denied(f"The names of your tokens start with {teams}.")


def _check_permissions(access: Access, permissions: Iterable[Permission]) -> None:
    administered = Coverage((prefix, prefix_end(prefix)) for prefix in access.admin)
    for each in permissions:
        keys = each.key, each.range_end
        if each.admin:
            raise _denied("A token that an admin creates cannot have the admin permission.")
        if each.permType in WRITING and not administered.covers(*keys):
            raise _denied(
                f"The token would write {_quoted(each.key)}, but you administer only "
                f"{_administered(access)}."
            )
        if each.permType in READING and not access.read.covers(*keys):
            raise _denied(f"The token would read {_quoted(each.key)}, which you cannot read.")


# --- policies ------------------------------------------------------------------------------------


def check_policy_prefix(access: Access, prefix: bytes) -> None:
    """Require a prefix that is longer than an administered one, whose own policy is root's."""
    if not manages_policy(access, prefix):
        raise _denied(
            f"You manage only the policies on longer prefixes than {_administered(access)}."
        )


def policy_admins(auth: AuthStore, prefix: bytes) -> list[Access]:
    """Return the permissions of each role that may set the policy of a prefix, besides root."""
    roles = (auth.access_of_roles((role,)) for role in auth.role_names())
    return [access for access in roles if manages_policy(access, prefix)]


def manages_policy(access: Access, prefix: bytes) -> bool:
    """Return whether an admin may set the policy of a prefix, unless root has set it."""
    return any(prefix.startswith(each) and prefix != each for each in access.admin)


def check_policy_change(policies: PolicyTable, prefix: bytes, policy: Policy | None) -> None:
    """Reject an admin's change of root's policy, or one that lifts its rules. None is a deletion.

    A rule that the prefix already lifted may stay, because root accepted that when it set the rule.
    """
    own = policies.get(prefix)
    if own is not None and not own.delegated:
        raise _denied(
            f"Root set or last changed the policy on {_quoted(prefix)}. Ask root to change it, or "
            "to delete it so that you can set it again."
        )
    if policy is None:
        return
    if not policy.delegated:
        raise _denied("Your roles changed during the request. Try again.")
    for names, problem in lifted_rules(policies, policy):
        if own is None or any(getattr(own, name) != getattr(policy, name) for name in names):
            raise _denied(f"This policy would {problem}, which root set. Ask root.")


def lifted_rules(policies: PolicyTable, policy: Policy) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield the fields with which a policy lifts a rule of root's enclosing ones, and the effect.

    The other rules accumulate, so that no nested policy can lift them.
    """
    enclosing = [each for each in _enclosing(policies, policy.prefix) if not each.delegated]
    described = next((each for each in enclosing if each.schema), None)
    if policy.schema and described is not None and described.schema not in ACCEPT_EVERYTHING:
        yield ("schema",), f"replace the schema of the policy on {_quoted(described.prefix)}"
    if not enclosing:
        return
    nearest = enclosing[0]
    source = f"of the policy on {_quoted(nearest.prefix)}"
    if _shortens_history(nearest, policy):
        yield ("keep_versions", "keep_seconds"), f"shorten the history {source}"
    if nearest.require_message and not policy.require_message:
        yield ("require_message",), f"lift the message requirement {source}"


def _enclosing(policies: PolicyTable, prefix: bytes) -> Iterator[Policy]:
    """Yield the policies on the shorter prefixes of a prefix, nearest first."""
    while prefix and (policy := policies.match(prefix[:-1])) is not None:
        yield policy
        prefix = policy.prefix


def _shortens_history(old: Policy, new: Policy) -> bool:
    if not keeps_history(old) or not keeps_history(new):
        return keeps_history(old)
    limits = (old.keep_versions, new.keep_versions), (old.keep_seconds, new.keep_seconds)
    # Beside another limit, 0 means unlimited.
    return any(after and not 0 < before <= after for before, after in limits)


def _administered(access: Access) -> str:
    return some_of([_quoted(prefix) for prefix in access.admin])


def _quoted(key: bytes) -> str:
    return f"'{escape_bytes(key[:200])}'"


def _denied(hint: str) -> KvError:
    error = ErrorKind.PERMISSION_DENIED.error()
    error.hint = hint
    return error
