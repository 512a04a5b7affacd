"""The permissions for prefixes and services, and the check that one covers the intended keys."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from kvstore import types as t
from kvstore.changes.send import Send
from kvstore.client.neighbors import check_neighbors
from kvstore.documents.keys import completed_prefix
from kvstore.errors import ErrorKind
from kvstore.types import calls
from kvstore.types.definitions import HOST, Definition, checked_host, definition_key
from kvstore.types.prefixes import SERVICES, prefix_end
from kvstore.util.quoting import escape_bytes


class Grants(NamedTuple):
    """A credential's existing roles, and the prefixes that it may read, or read and write.

    Attributes:
        read_keys: The single keys that it may read.
    """

    roles: Sequence[str] = ()
    read: Sequence[bytes] = ()
    write: Sequence[bytes] = ()
    read_keys: Sequence[bytes] = ()

    def permissions(self) -> list[t.Permission]:
        """Return the permissions for the prefixes, sorted by key."""
        permissions = prefix_permissions(self.read, self.write)
        granted = {each.key for each in permissions}
        keys = set(self.read_keys) - granted
        permissions += [t.Permission(t.PermissionType.READ, key) for key in keys]
        return sorted(permissions, key=lambda each: (each.key, each.range_end))

    def with_service(self, name: str, definition: Definition, hosts: Sequence[str]) -> Grants:
        """Add what a service's instances need: to read its definition and layers, and to register.

        Raises:
            KvError: A host's name is invalid.
        """
        layers = [*definition.layers_on(checked_host(host)) for host in hosts or [""]]
        return Grants(
            self.roles,
            [*self.read, *layers],
            [*self.write, SERVICES + name.encode() + b"/"],
            [*self.read_keys, definition_key(name)],
        )

    def layer_without_host(self, definition: Definition, hosts: Sequence[str]) -> str:
        """Return a layer with ``{host}`` that neither a host nor a prefix covers, if any."""
        prefixes = tuple(map(completed_prefix, (*self.read, *self.write)))
        for layer, folder in zip(definition.layers, definition.folders(), strict=True):
            if HOST in layer and not any(hosts) and not folder.startswith(prefixes):
                return layer
        return ""


def prefix_permissions(read: Iterable[bytes], write: Iterable[bytes]) -> list[t.Permission]:
    """Return the permissions to read some prefixes, and to read and write others, sorted by key.

    ``config/shop`` is that key and the folder ``config/shop/``. ``config/shop,`` is literal.
    """
    kinds: dict[tuple[bytes, bytes], t.PermissionType] = {}
    for kind, names in (t.PermissionType.READ, read), (t.PermissionType.READWRITE, write):
        for name in names:
            prefix = completed_prefix(name)
            kinds[prefix, prefix_end(prefix)] = kind
            if prefix != name:
                kinds[name, b""] = kind
    return [t.Permission(kind, *keys) for keys, kind in sorted(kinds.items())]


async def check_grant(send: Send, permission: t.Permission, *, force: str) -> None:
    """Reject a prefix that has neighbors, or a ``*`` that no key has. ``force`` names the override.

    Raises:
        KvError: The permission is rejected, or the keys cannot be read.
    """
    key = permission.key
    if b"*" in key:
        covered = t.RangeRequest(key, permission.range_end, count_only=True)
        if not (await send(calls.RANGE, covered)).count:
            raise ErrorKind.LITERAL_WILDCARD.detailed(
                f"the * in '{escape_bytes(key)}' is not a wildcard, and no key has a literal * "
                f"there: use the prefix '{escape_bytes(suggested_prefix(key))}'",
            ).advise(f", or {force} if that is intended")
    await check_neighbors(send, permission, force=force)


def suggested_prefix(key: bytes) -> bytes:
    """Return the folder that a key with a ``*``, or without its slash, probably means."""
    return completed_prefix(key.partition(b"*")[0])
