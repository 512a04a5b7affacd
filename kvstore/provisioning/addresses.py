"""Member addresses of the form ``NAME=HOST[:CLIENT_PORT[:PEER_PORT]]``."""

import re
from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final, NamedTuple

from kvstore.errors import ConfigError
from kvstore.shared.http.addresses import is_ip_address

SYNTAX: Final = "NAME=HOST[:CLIENT_PORT[:PEER_PORT]]"
CLIENT_PORT: Final = 2379
PORT_MAX: Final = 65535
HOST_CHARACTERS_MAX: Final = 253

_NAME: Final = re.compile(r"\w[\w.-]{0,62}")
_LABEL: Final = re.compile(r"[a-z0-9]([a-z0-9_-]{0,61}[a-z0-9])?")
_ADDRESS: Final = re.compile(r"(?:\[([^]]+)\]|([^:]+))(?::([0-9]{1,5}))?(?::([0-9]{1,5}))?")


class MemberAddress(NamedTuple):
    """A member's name, host and ports."""

    name: str
    host: str
    client_port: int
    peer_port: int

    def url(self, port: int) -> str:
        """Return the URL at which others reach one of the member's ports."""
        return (
            f"https://[{self.host}]:{port}" if ":" in self.host else f"https://{self.host}:{port}"
        )

    def listen_url(self, port: int) -> str:
        """Return the URL to listen on. A host name may resolve differently on its own machine."""
        is_local = self.host == "localhost" or is_ip_address(self.host)
        return self.url(port) if is_local else f"https://0.0.0.0:{port}"


def check_name(name: str) -> None:
    """Raise ``ConfigError`` unless the name is usable as a folder name and in flags."""
    if not _NAME.fullmatch(name):
        raise ConfigError(
            f"invalid name {name!r}; use up to 63 letters, digits, '_', '-' and '.', and begin "
            "with a letter or digit"
        )


def is_member_address(text: str) -> bool:
    """Return whether an argument begins like a member's address, even an invalid one."""
    name, equals, _ = text.partition("=")
    return bool(equals and _NAME.fullmatch(name))


def parse_members(addresses: Sequence[str]) -> list[MemberAddress]:
    """Parse the addresses of a cluster's members.

    Raises:
        ConfigError: An address is invalid, or a name or port is used twice.
    """
    members = [_parse(text) for text in addresses]
    seen: set[str] = set()
    for member in members:
        # Some file systems ignore case.
        name = f"the name {member.name.casefold()}"
        for claim in (name, member.url(member.client_port), member.url(member.peer_port)):
            if claim in seen:
                raise ConfigError(f"{claim} is used twice; give each member its own, as {SYNTAX}")
            seen.add(claim)
    return members


def parse_names(values: Sequence[str]) -> list[str]:
    """Parse the comma-separated values of ``--tls-san``, or raise ``ConfigError``."""
    names = [name.strip() for value in values for name in value.split(",")]
    return [
        f"*.{_normalize_host(name[2:])}" if name.startswith("*.") else _normalize_host(name)
        for name in names
    ]


def _parse(text: str) -> MemberAddress:
    name, _, address = text.partition("=")
    match = _ADDRESS.fullmatch(f"[{address}]" if is_ip_address(address) else address)
    if match is None:
        raise ConfigError(
            f"invalid member {text!r}; expected {SYNTAX}, such as n1=10.0.0.1 or n1=[fd00::1]:2379"
        )
    check_name(name)
    client_port = int(match[3] or CLIENT_PORT)
    peer_port = int(match[4] or client_port + 1)
    if not all(0 < port <= PORT_MAX for port in (client_port, peer_port)):
        raise ConfigError(f"{text}: ports must be between 1 and {PORT_MAX}")
    return MemberAddress(name, _normalize_host(match[1] or match[2]), client_port, peer_port)


def _normalize_host(host: str) -> str:
    if is_ip_address(host):
        if ip_address(host).is_unspecified or "%" in host:
            raise ConfigError(f"other members cannot connect to {host}; use the machine's address")
        return str(ip_address(host))
    name = host.lower().removesuffix(".")
    labels = name.split(".")
    is_valid = all(map(_LABEL.fullmatch, labels)) and not labels[-1].isdigit()
    if not is_valid or len(name) > HOST_CHARACTERS_MAX:
        raise ConfigError(
            f"invalid host {host!r}; expected an IP address or an ASCII (Punycode) host name"
        )
    return name
