"""Settings for members that require client certificates."""

from typing import Any

DEMANDED: dict[str, Any] = {
    "listen_client_urls": ("https://127.0.0.1:2379",),
    "cert_file": "c.pem",
    "key_file": "k.pem",
    "trusted_ca_file": "ca.pem",
}
