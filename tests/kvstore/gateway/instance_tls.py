"""Helpers for instances that the gateway reaches over TLS."""

import json
import ssl

from kvstore.routes.services.instances import ServiceInstance, read_instance
from kvstore.shared.http.tls.client import OutgoingTls
from kvstore.shared.http.tls.settings import TlsSettings
from tests.kvstore.gateway.support import Gateway
from tests.support.certificates import Authority


def server_context(authority: Authority, host: str = "127.0.0.1") -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(*authority.pair("server", hosts=[host]))
    return context


def register_tls_instance(front: Gateway, port: int, **more: str) -> ServiceInstance:
    """Register the only instance of ``web`` with a TLS address."""
    value = {"address": f"https://127.0.0.1:{port}"} | more
    entry = read_instance(b"services/web/0", json.dumps(value).encode())
    assert isinstance(entry, ServiceInstance), entry
    front.proxy.table = front.proxy.table.with_instances({b"services/web/0": entry})
    return entry


def trust_instances(front: Gateway, authority: Authority, cert: str = "", key: str = "") -> None:
    settings = TlsSettings(
        port="instance", trusted_ca_file=authority.file, dial_cert_file=cert, dial_key_file=key
    )
    front.dispatcher.balancer.tls = OutgoingTls(settings)
