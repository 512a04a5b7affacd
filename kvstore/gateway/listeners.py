"""The gateway's listening sockets, their options and their TLS configuration."""

import asyncio
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from kvstore.errors import ConfigError
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.listener import Listener
from kvstore.shared.http.sockets import dual_stack, open_tcp
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.server import IncomingTls
from kvstore.shared.http.tls.settings import TlsSettings

_PORT_MAX: Final = 65535
_HTTPS_PORT: Final = 443
_SECURE: Final = "https://"
_OWN_HTTPS_PORT: Final = -1
"""Stands for the gateway's HTTPS port until all sockets are open."""


class ListenOptions(NamedTuple):
    """The options of one address.

    Attributes:
        is_public: Whether only routes are served, and no service by name.
        redirect_port: The HTTPS port to which requests are redirected, or 0 to serve them.
        expects_proxy: Whether each connection starts with a PROXY protocol header.
    """

    is_public: bool = False
    redirect_port: int = 0
    expects_proxy: bool = False


class ListeningSockets(NamedTuple):
    """The sockets on which a worker accepts connections.

    Attributes:
        tls: The TLS configuration, or None if there are no TLS sockets.
        options: The options of each socket, by its address.
    """

    plain: tuple[socket.socket, ...]
    secure: tuple[socket.socket, ...] = ()
    tls: IncomingTls | None = None
    options: Mapping[str, ListenOptions] = frozendict()

    def by_options(self) -> dict[ListenOptions, ListeningSockets]:
        """Group the sockets by their options."""

        def having(
            options: ListenOptions, sockets: Sequence[socket.socket]
        ) -> tuple[socket.socket, ...]:
            return tuple(each for each in sockets if self.options[_address(each)] == options)

        return {
            options: self._replace(
                plain=having(options, self.plain), secure=having(options, self.secure)
            )
            for options in dict.fromkeys(self.options.values())
        }

    def listen(
        self,
        new_protocol: Callable[[], asyncio.Protocol],
        connection_limit: ConnectionLimit,
        proxy_from: Callable[[str], bool] | None = None,
    ) -> tuple[Listener, ...]:
        """Start accepting connections in this process.

        With ``proxy_from``, each connection needs a PROXY header from an address that it accepts.
        """
        plain = Listener(new_protocol, connection_limit, proxy_from=proxy_from)
        plain.adopt(self.plain)
        if self.tls is None:
            return (plain,)
        secure = Listener(
            new_protocol, connection_limit, self.tls, has_plain=False, proxy_from=proxy_from
        )
        secure.adopt(self.secure)
        return plain, secure

    def close(self) -> None:
        """Close the sockets in this process."""
        for each in (*self.plain, *self.secure):
            each.close()

    def __str__(self) -> str:
        return ", ".join(_address(each) for each in (*self.plain, *self.secure))


NO_SOCKETS: Final = ListeningSockets(())


def _address(listening: socket.socket) -> str:
    host, port = listening.getsockname()[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def incoming_tls(settings: TlsSettings, addresses: Sequence[str]) -> IncomingTls | None:
    """Return the TLS configuration for the ``https://`` addresses, or None if there are none.

    Raises:
        ConfigError: A file is missing or invalid, or the options conflict.
    """
    secure = [address for address in addresses if address.startswith(_SECURE)]
    if bool(settings.cert_file) != bool(settings.key_file):
        raise ConfigError("--cert-file and --key-file must be used together")
    if secure and not settings.cert_file:
        raise ConfigError(f"{secure[0]}: requires a certificate; set --cert-file and --key-file")
    if settings.files and not secure:
        raise ConfigError(
            "TLS files are set, but no address uses TLS; add --listen https://HOST:PORT"
        )
    for flag, value in (
        ("--client-crl-file", settings.crl_file),
        ("--client-cert-optional", settings.is_certificate_optional),
    ):
        if value and not settings.trusted_ca_file:
            raise ConfigError(f"{flag}: requires --trusted-ca-file")
    return Port(settings, secure).incoming() if secure else None


def open_sockets(
    flag: str, addresses: Sequence[str], tls: IncomingTls | None, public: Sequence[str] = ()
) -> ListeningSockets:
    """Open the listening sockets. Call this before forking workers.

    Args:
        flag: The option name, for error messages.
        addresses: ``HOST:PORT``, or ``https://HOST:PORT`` for TLS, with any options after commas.
            An empty host means all interfaces.
        tls: The configuration for the TLS addresses.
        public: More addresses, from ``--listen-public``.

    Raises:
        ConfigError: An address is malformed, in use or not local.
    """
    entries = [(flag, each, False) for each in addresses]
    entries += [("--listen-public", each, True) for each in public]
    parsed = [_read_options(name, text, is_public=is_public) for name, text, is_public in entries]
    opened = [_open(name, text.partition(",")[0]) for name, text, _ in entries]
    configured = [*sockets for sockets in opened]
    plain: list[socket.socket] = []
    secure: list[socket.socket] = []
    options: dict[str, ListenOptions] = {}
    for (_, text, _), own, sockets in zip(entries, parsed, opened, strict=True):
        both_families = [*sockets, *dual_stack(sockets, configured)]
        (secure if text.startswith(_SECURE) else plain).extend(both_families)
        options |= dict.fromkeys(map(_address, both_families), own)
    for address, own in options.items():
        if own.redirect_port == _OWN_HTTPS_PORT:
            alike = [each for each in secure if options[_address(each)].is_public == own.is_public]
            port = alike[0].getsockname()[1] if alike else _HTTPS_PORT
            options[address] = own._replace(redirect_port=port)
    return ListeningSockets(tuple(plain), tuple(secure), tls if secure else None, options)


def _read_options(flag: str, text: str, *, is_public: bool) -> ListenOptions:
    address, *words = text.split(",")
    options = ListenOptions(is_public=is_public)
    for word in words:
        name, equals, port = word.partition("=")
        if word == "proxy-protocol":
            options = options._replace(expects_proxy=True)
        elif name != "redirect-to-https":
            raise ConfigError(
                f"{flag}: unknown option {word!r} in {text!r}; expected redirect-to-https[=PORT] "
                f"or proxy-protocol, and repeat {flag} for more addresses"
            )
        elif address.startswith(_SECURE):
            raise ConfigError(f"{flag}: {address} already uses HTTPS; remove redirect-to-https")
        elif equals and not (port.isdecimal() and 0 < int(port) <= _PORT_MAX):
            raise ConfigError(f"{flag}: redirect-to-https must be a port, not {port!r}")
        else:
            options = options._replace(redirect_port=int(port) if equals else _OWN_HTTPS_PORT)
    return options


def _open(flag: str, address: str) -> list[socket.socket]:
    host, colon, port = address.removeprefix(_SECURE).removeprefix("http://").rpartition(":")
    if not colon or not port.isdecimal() or int(port) > _PORT_MAX or "/" in host:
        raise ConfigError(
            f"{flag}: must be HOST:PORT, or https://HOST:PORT for TLS, not {address!r}"
        )
    kind, flags = socket.SOCK_STREAM, socket.AI_PASSIVE
    try:
        return open_tcp(
            socket.getaddrinfo(host.strip("[]") or "::", int(port), type=kind, flags=flags)
        )
    except OSError as error:
        reason = error.strerror or error
        raise ConfigError(f"{flag}: cannot listen on {address}: {reason}") from error


def for_each_process(sockets: ListeningSockets, count: int) -> list[ListeningSockets]:
    """Return one set of sockets per worker, so that the kernel balances connections among them.

    With one shared socket, the first worker to wake would take most connections. The parent keeps
    all sockets open, so connections queued for a worker that dies wait for its replacement.
    """
    if count == 1 or sys.platform != "linux":
        return [sockets] * count
    plain = [_shared(each, count) for each in sockets.plain]
    secure = [_shared(each, count) for each in sockets.secure]
    return [
        sockets._replace(
            plain=tuple(each[n] for each in plain), secure=tuple(each[n] for each in secure)
        )
        for n in range(count)
    ]


def _shared(listening: socket.socket, count: int) -> list[socket.socket]:
    # The port was first bound exclusively, to avoid silently sharing it with another program.
    endpoint = [(listening.family, listening.type, listening.proto, "", listening.getsockname())]
    listening.close()
    return [open_tcp(endpoint, is_shared=True)[0] for _ in range(count)]
