"""Waits until a member is ready, and then records that in the release's ConfigMap."""

import os
import ssl
import sys
import time
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
FAILURE = "cannot record that the cluster has formed"
PATCH = '{"data": {"formed": "true", "observed": "true"}}'


def problem(address: str) -> str:
    """Return "" if the member is part of a cluster with a leader, and otherwise why not."""
    try:
        with closing(HTTPConnection(address, timeout=2)) as member:
            member.request("GET", "/readyz")
            is_ready = member.getresponse().status == HTTPStatus.OK
    except (OSError, HTTPException) as error:
        return f"{address}: {error}"
    return "" if is_ready else f"{address}: not ready"


# There is no deadline, because an installation can wait for its volumes indefinitely.
reported: list[str] = []
while all(problems := [problem(address) for address in os.environ["ADDRESSES"].split()]):
    if problems != reported:
        hint = "If the pods are ready, check the network policies and podLabels."
        sys.stderr.write(f"{FAILURE} yet: {'; '.join(problems)}. {hint}\n")
        reported = problems
    time.sleep(1)

tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
tls.load_verify_locations(ACCOUNT / "ca.crt")
host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
headers = {
    "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",
    "Content-Type": "application/merge-patch+json",
}
api = HTTPSConnection(host, port, timeout=30, context=tls)
try:
    api.request("PATCH", os.environ["CONFIG_MAP_PATH"], PATCH, headers)
    response = api.getresponse()
except (OSError, HTTPException) as error:
    sys.exit(f"{FAILURE}: {error}. Allow this pod to reach the API server at {host}:{port}.")
if response.status != HTTPStatus.OK:
    sys.exit(f"{FAILURE}: {response.read().decode()}")
