"""A node's client and peer ports, built from its TLS settings."""

import datetime
from typing import NamedTuple

import msgspec

from kvstore.member.config.server import ServerConfig
from kvstore.shared.http.addresses import host_and_port, is_https, socket_path
from kvstore.shared.http.tls.client_certificates import ClientCertificates
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.settings import TlsSettings
lazy from kvstore.shared.http.tls.self_signed import self_signed


class Ports(NamedTuple):
    """The client port and the peer port."""

    client: Port
    peer: Port


def client_port(config: ServerConfig) -> Port:
    """Create the port for client and metrics traffic.

    Raises:
        ConfigError: The TLS settings are invalid, or a certificate cannot be generated.
    """
    advertised = config.advertise_client_urls
    port = _port(config, config.client_tls, config.tls_client_urls, advertised)
    hosts = [_host(url) for url in advertised if is_https(url)]
    port.serve_clients_at(hosts, config.peer_tls.trusted_ca_file)
    return port


def peer_port(config: ServerConfig) -> Port:
    """Create the port for incoming and outgoing peer connections.

    Raises:
        ConfigError: The TLS settings are invalid, or a certificate cannot be generated.
    """
    advertised = config.initial_advertise_peer_urls
    port = _port(config, config.peer_tls, config.listen_peer_urls, advertised)
    urls = (
        *config.listen_peer_urls,
        *(url for each in config.initial_cluster.values() for url in each),
    )
    if any(url.startswith("https://") for url in urls):
        # Report a missing CA now, instead of on the first peer connection.
        port.dial_context()
        port.self_check([host_and_port(url)[0] for url in advertised if url.startswith("https://")])
    return port


def _host(url: str) -> str:
    """Return the host name that the certificate needs, which is localhost for a Unix socket."""
    return "localhost" if socket_path(url) is not None else host_and_port(url)[0]


def _port(
    config: ServerConfig,
    settings: TlsSettings,
    listening: tuple[str, ...],
    advertised: tuple[str, ...],
) -> Port:
    if settings.self_signed and any(is_https(url) for url in listening):
        hosts = [_host(url) for url in (*listening, *advertised)]
        years = config.self_signed_cert_validity_years
        now = datetime.datetime.now(datetime.UTC)
        cert, key = self_signed(config.data_dir, settings.port, hosts, years, now)
        settings = msgspec.structs.replace(settings, cert_file=cert, key_file=key)
    return Port(settings, listening, ClientCertificates() if settings.port == "client" else None)
