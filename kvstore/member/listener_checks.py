"""The checks of ``serve --dry-run`` for the member's addresses and its server certificate.

The findings about clients are only warnings, because they may use other names or CAs than the
member knows.
"""

import itertools
import logging
import ssl
from collections.abc import Iterable, Iterator
from ipaddress import ip_address
from pathlib import Path

import msgspec

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.tls_ports import Ports
from kvstore.shared.http.addresses import host_and_port, is_https, is_ip_address, socket_path
from kvstore.shared.http.sockets import check_socket_file, check_tcp
from kvstore.shared.http.tls.contexts import server_context
from kvstore.shared.http.tls.self_check import check_handshake
from kvstore.util.revocations import GENERATED_CA

log = logging.getLogger("kvstore.server")


def check_peer_ports(config: ServerConfig) -> None:
    """Reject a peer address that one of the member's other listeners also uses."""
    others = _fixed_addresses(
        [*config.listen_client_urls, *config.listen_client_http_urls, *config.listen_metrics_urls]
    )
    for host, port in _fixed_addresses(config.listen_peer_urls):
        if any(port == other_port and _overlap(host, other) for other, other_port in others):
            raise ConfigError(
                f"--listen-peer-urls: port {port} of {host} is also set for clients or metrics; "
                "use different ports"
            )


def _overlap(host: str, other: str) -> bool:
    """Return whether two hosts are equal, or one is the wildcard of the other's IP version."""
    hosts = ["127.0.0.1" if each == "localhost" else each for each in (host, other)]
    if not all(map(is_ip_address, hosts)):
        return host == other
    first, second = map(ip_address, hosts)
    has_wildcard = first.is_unspecified or second.is_unspecified
    return first == second or (has_wildcard and first.version == second.version)


def _fixed_addresses(urls: Iterable[str]) -> list[tuple[str, int]]:
    addresses = map(host_and_port, _tcp_urls(urls))
    return [(host, port) for host, port in addresses if port != 0]


def listen_errors(config: ServerConfig) -> Iterator[str]:
    """Report the URLs on which the member could not listen, even if their ports were free."""
    addresses: list[tuple[str, int]] = []
    for flag, urls in (
        ("--listen-client-urls", config.listen_client_urls),
        ("--listen-client-http-urls", config.listen_client_http_urls),
        ("--listen-metrics-urls", config.listen_metrics_urls),
        ("--listen-peer-urls", config.listen_peer_urls),
    ):
        for url in urls:
            path = socket_path(url)
            if path is not None and not Path(path).parent.exists():
                # This is no error, because a service manager may create it at each start.
                log.warning("%s: the directory of %s must exist when the member starts", flag, url)
            elif reason := _listen_error(url):
                yield (
                    f"{flag}: cannot listen on {url} ({reason}), so the member would not start "
                    "here; use an address of this machine that its user may open"
                )
        # Within one flag, http and https may share an address.
        addresses += dict.fromkeys(_fixed_addresses(urls))
    for (host, port), (other, other_port) in itertools.combinations(addresses, 2):
        if port == other_port and _overlap(host, other):
            yield f"cannot listen on port {port} twice, for {host} and {other}; change one URL"


def _listen_error(url: str) -> str:
    try:
        if (path := socket_path(url)) is not None:
            check_socket_file(path)
        else:
            check_tcp(*host_and_port(url))
    except OSError as error:
        return error.strerror or str(error)
    except ValueError as error:
        return str(error)
    return ""


def client_warnings(config: ServerConfig, ports: Ports) -> Iterator[str]:
    """Report the advertised URLs at which clients would reject the member."""
    listening = _tcp_urls([*config.listen_client_urls, *config.listen_client_http_urls])
    has_certificate = (
        bool(ports.client.certificate_expiries()) and not config.client_tls.self_signed
    )
    for url in _tcp_urls(config.advertise_client_urls):
        host, port = host_and_port(url)
        on_port = [each for each in listening if host_and_port(each)[1] == port]
        if on_port and all(is_https(each) != is_https(url) for each in on_port):
            yield (
                f"clients would fail to connect to {url}, because the member listens on "
                f"{on_port[0]}; use the same scheme in --advertise-client-urls"
            )
        elif is_https(url) and has_certificate and (reason := _rejection(config, ports, host)):
            yield (
                f"clients would reject the certificate at {url} ({reason}); check --cert-file and "
                "--advertise-client-urls"
            )


def _rejection(config: ServerConfig, ports: Ports, host: str) -> str:
    """Return why a client would reject the server certificate, or an empty string."""
    settings = config.client_tls
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authorities = ports.peer.authorities.get("--peer-trusted-ca-file", ())
    if any(name.startswith(GENERATED_CA) for name in authorities):
        # `kvstore init` gives clients the same CA file as peers.
        client.load_verify_locations(config.peer_tls.trusted_ca_file)
        client.load_default_certs()
    else:
        # The clients' CA is unknown, so only the names, dates and purpose are checked.
        client.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        client.load_verify_locations(settings.cert_file)
    without_client_certificates = msgspec.structs.replace(settings, trusted_ca_file="", crl_file="")
    return check_handshake(server_context(without_client_certificates), client, host)


def _tcp_urls(urls: Iterable[str]) -> list[str]:
    return [url for url in urls if socket_path(url) is None]
