"""Messages that describe access: what the caller may do, and who may read a key."""

import msgspec

from kvstore.types.base import Record, ResponseHeader


class Grant(Record):
    """One permission of the caller.

    Attributes:
        access: ``read``, ``write``, ``readwrite`` or ``admin``.
        range_end: As in ``RangeRequest``.
    """

    access: str = ""
    key: bytes = b""
    range_end: bytes = b""


class WhoamiRequest(Record):
    """Describe the caller."""


class WhoamiResponse(Record):
    """Who the caller is, and what they may do.

    Attributes:
        authentication: Whether it is enabled. If not, the other fields are empty, and every client
            has full access.
        kind: ``user``, ``token``, or ``subject`` for an issuer's JWT.
        person: The user or subject that the caller counts as in approvals.
        teams: The name prefixes, such as ``shop.``, whose tokens the caller manages.
        grants: The permissions of all roles, or a token's own. Root needs none.
    """

    header: ResponseHeader | None = None
    authentication: bool = False
    name: str = ""
    kind: str = ""
    person: str = ""
    roles: list[str] = msgspec.field(default_factory=list)
    is_root: bool = False
    teams: list[str] = msgspec.field(default_factory=list)
    grants: list[Grant] = msgspec.field(default_factory=list)


class KeyAccessRequest(Record):
    """List who may read a key. The key need not exist."""

    key: bytes = b""


class KeyHolder(Record):
    """A user, token or issuer mapping that may read a key.

    Attributes:
        kind: ``user``, ``token`` or ``issuer``.
        conditions: The subject and the claims that an issuer's JWT must match.
        access: ``read``, ``readwrite``, ``admin`` or ``root``.
        roles: The roles that give access to the key. A team's token has none.
    """

    kind: str = ""
    name: str = ""
    conditions: list[str] = msgspec.field(default_factory=list)
    access: str = ""
    roles: list[str] = msgspec.field(default_factory=list)


class KeyAccessResponse(Record):
    """Who may read a key. While ``authentication`` is false, every other client may too."""

    header: ResponseHeader | None = None
    authentication: bool = False
    holders: list[KeyHolder] = msgspec.field(default_factory=list)
