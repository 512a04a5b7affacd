"""The users, service tokens and issuer mappings that have roles."""

from typing import NamedTuple

from kvstore import types as t
from kvstore.changes.consequences.reader import Reader
from kvstore.util.quoting import escape_text


class Holder(NamedTuple):
    """A user, token or mapping, with a printable label such as ``user admin``."""

    label: str
    roles: list[str]


async def user_holder(reader: Reader, name: str) -> Holder:
    """Return a user."""
    roles = (await reader.read(t.AuthUserGetRequest(name), t.AuthUserGetResponse)).roles
    return Holder(f"user {escape_text(name)}", roles)


async def users_with(reader: Reader, role: str) -> list[str]:
    """Return the names of the users who have a role."""
    users = (await reader.read(t.AuthUserListRequest(), t.AuthUserListResponse)).users
    return [name for name in users if role in (await user_holder(reader, name)).roles]


async def services_with(reader: Reader, role: str) -> list[Holder]:
    """Return the tokens and issuer mappings that have a role."""
    holders = [token_holder(token) for token in (await tokens(reader)).values()]
    for issuer in (await issuers(reader)).values():
        holders += [mapping_holder(issuer.name, mapping) for mapping in issuer.mappings]
    return [holder for holder in holders if role in holder.roles]


async def tokens(reader: Reader) -> dict[str, t.TokenInfo]:
    """Return the service tokens by name."""
    response = await reader.read_extension(t.TokenListRequest(), t.TokenListResponse)
    return {token.name: token for token in response.tokens}


async def issuers(reader: Reader) -> dict[str, t.TrustedIssuer]:
    """Return the trusted issuers by name."""
    response = await reader.read_extension(t.IssuerListRequest(), t.IssuerListResponse)
    return {issuer.name: issuer for issuer in response.issuers}


def token_holder(token: t.TokenInfo) -> Holder:
    """Return a token as a holder."""
    return Holder(f"token {escape_text(token.name)}", token.roles)


def mapping_holder(issuer: str, mapping: t.RoleMapping) -> Holder:
    """Return a mapping as a holder. Mappings with the same conditions have the same label."""
    conditions = [f"subject {mapping.subject}"] if mapping.subject else []
    conditions += sorted(f"claim {claim.name}={claim.pattern}" for claim in mapping.claims)
    label = f"the mapping of issuer {issuer} for {', '.join(conditions)}"
    return Holder(escape_text(label), mapping.roles)


async def permissions_of(reader: Reader, role: str) -> list[t.Permission]:
    """Return a role's permissions."""
    return (await reader.read(t.AuthRoleGetRequest(role), t.AuthRoleGetResponse)).perm
