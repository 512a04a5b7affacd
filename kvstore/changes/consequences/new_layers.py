"""Warnings about a definition's new layers, which the service's credentials may not read.

``token create --service`` grants the layers of that time. An instance resolves its layers when it
starts, so a missing grant would show only at the next restart.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.changes.consequences import holders
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.reader import Reader, checked
from kvstore.changes.permissions import ROOT
from kvstore.errors import ConfigError
from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.types.definitions import DEFINITIONS, HOST, Definition, read_definition
from kvstore.types.prefixes import prefix_end
from kvstore.util.quoting import command, escape_bytes, escape_text, some_of

_QUESTION: Final = "whether the service's tokens may read its new layers"


class _Credential(NamedTuple):
    """A token, user or mapping, and what each role lets it read. A private role has no name."""

    label: str
    by_role: dict[str, Coverage]

    def reads_layer(self, layer: str) -> bool:
        """Return whether it may read a layer, on at least one host."""
        folder = layer.partition(HOST)[0].encode()
        if HOST in layer:
            return any(each.overlaps(prefix_area(folder)) for each in self.by_role.values())
        return any(each.covers(folder, prefix_end(folder)) for each in self.by_role.values())


async def new_layer_warnings(reader: Reader, changes: KeyChanges) -> list[t.Notice]:
    """Name the credentials that may read a service by its name, but not after the change."""
    return await checked(t.NoticeKind.ACCESS, _QUESTION, _warnings(reader, changes))


async def _warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str | t.Notice]:
    for key, (old, new) in (await changes.under(reader, DEFINITIONS)).items():
        before, after = _definition(old), _definition(new)
        if not (before and after and (gained := set(after.layers) - set(before.layers))):
            continue
        credentials = await reader.once(_credentials)
        if credentials is None:
            yield t.Notice.warning(
                t.NoticeKind.UNCHECKED, f"cannot check {_QUESTION} without permission to list them"
            )
            return
        former = [layer for layer in before.layers if HOST not in layer]
        affected: dict[tuple[str, str], list[str]] = {}
        for each in credentials:
            role = next((role for role, it in each.by_role.items() if it.covers_key(key)), None)
            if role is not None and all(map(each.reads_layer, former)):
                for layer in sorted(it for it in gained if not each.reads_layer(it)):
                    affected.setdefault((role, layer), []).append(each.label)
        for (role, layer), labels in affected.items():
            yield _describe(key.removeprefix(DEFINITIONS), role, layer, labels)


def _definition(value: bytes | None) -> Definition | None:
    with suppress(ConfigError):
        return read_definition(value or b"")
    return None


def _describe(service: bytes, role: str, layer: str, labels: Sequence[str]) -> str:
    if role:
        arguments = command(role, "read", "--prefix", layer.replace(HOST, "HOST"))
        fix = f"run as root: kvstore role grant-permission {arguments}"
    else:
        fix = f"give them a new token: kvstore token create NAME --service {command(service)}"
    return (
        f"{some_of(labels)} may not read {escape_text(layer)}, so instances of "
        f"{escape_bytes(service)} with that credential fail at their next start; {fix}"
    )


async def _credentials(reader: Reader) -> list[_Credential] | None:
    """Return those that the caller manages, or None if it manages none."""
    caller = await reader.read_extension(t.WhoamiRequest(), t.WhoamiResponse)
    if not caller.authentication:
        return []
    if not (caller.is_root or caller.teams):
        return None
    tokens = (await holders.tokens(reader)).values()
    credentials = [
        _Credential(holders.token_holder(each).label, {"": _readable(each.permissions)})
        for each in tokens
        if not each.roles
    ]
    if not caller.is_root:
        return credentials
    users = (await reader.read(t.AuthUserListRequest(), t.AuthUserListResponse)).users
    others = [holders.token_holder(each) for each in tokens if each.roles]
    others += [await holders.user_holder(reader, name) for name in users]
    for issuer in (await holders.issuers(reader)).values():
        others += [holders.mapping_holder(issuer.name, each) for each in issuer.mappings]
    for label, roles in others:
        if ROOT not in roles:
            by_role = {it: _readable(await holders.permissions_of(reader, it)) for it in roles}
            credentials.append(_Credential(label, by_role))
    return credentials


def _readable(permissions: Sequence[t.Permission]) -> Coverage:
    reading = (each for each in permissions if each.permType != t.PermissionType.WRITE)
    return Coverage((each.key, each.range_end) for each in reading)
