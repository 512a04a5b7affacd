"""Waits until a member is ready, and then sets `formed` in the release's ConfigMap."""

import os
import ssl
import sys
import time
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


def is_ready(address: str) -> bool:
    """Return whether the member is part of a cluster with a leader."""
    with closing(HTTPConnection(address, timeout=2)) as member, suppress(OSError, HTTPException):
        member.request("GET", "/readyz")
        return member.getresponse().status == HTTPStatus.OK
    return False


# There is no deadline, because an installation can wait for its volumes indefinitely.
while not any(map(is_ready, os.environ["ADDRESSES"].split())):
    time.sleep(1)

tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
tls.load_verify_locations(ACCOUNT / "ca.crt")
host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
headers = {
    "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",
    "Content-Type": "application/merge-patch+json",
}
api = HTTPSConnection(host, port, timeout=30, context=tls)
api.request("PATCH", os.environ["CONFIG_MAP_PATH"], '{"data": {"formed": "true"}}', headers)
response = api.getresponse()
if response.status != HTTPStatus.OK:
    sys.exit(f"cannot record that the cluster has formed: {response.read().decode()}")
