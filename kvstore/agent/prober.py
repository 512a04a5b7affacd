"""Probes with Consul's rules: each on a new connection, following redirects to a 2xx status."""

import asyncio
import base64
import string
from typing import Final
from urllib.parse import quote, unquote, urljoin

import msgspec

from kvstore.agent.definitions import CheckDefinition
from kvstore.agent.errors import AgentError
from kvstore.client.discovery.probe import Probe, ProbeResult, run_probe, send_async
from kvstore.shared.http.tls.client import OutgoingTls
from kvstore.shared.http.tls.settings import TlsSettings

TIMEOUT_SECONDS: Final = 10.0
REQUESTS_MAX: Final = 10
"""The length of a chain of redirects at which a check fails, as in Go."""

_GRPC_METHOD: Final = "/grpc.health.v1.Health/Check"
_REDIRECTS: Final = {301: False, 302: False, 303: False, 307: True, 308: True}
"""Whether each redirect preserves the method and the body (RFC 9110 §15.4)."""
_ORIGIN_HEADERS: Final = ("host", "authorization", "cookie")
_FRAMING_HEADERS: Final = ("Connection", "Content-Length")


class Prober:
    """Runs HTTP, TCP and gRPC checks."""

    def __init__(self) -> None:
        self._tls = OutgoingTls(TlsSettings(port="instance"))

    async def probe(self, check: CheckDefinition) -> ProbeResult:
        """Run a check once.

        Raises:
            OSError: The agent is out of file descriptors.
        """
        now = asyncio.get_running_loop().time
        deadline = now() + (check.seconds("Timeout") or TIMEOUT_SECONDS)
        for _ in range(REQUESTS_MAX):
            probe = _probe_of(check, deadline - now())
            if probe.tls_name and not check.TLSSkipVerify:
                context, _ = await self._tls.options(probe.tls_name, probe.alpn)
                probe = probe._replace(tls=context)
            result = await run_probe(probe, send_async)
            if result.status not in _REDIRECTS or not result.location or check.DisableRedirects:
                return result
            try:
                check = _redirected(check, result)
            except AgentError, ValueError:
                return ProbeResult(fault="health check was redirected to an invalid URL")
        return ProbeResult(fault=f"health check stopped after {REQUESTS_MAX} redirects")


def _redirected(check: CheckDefinition, result: ProbeResult) -> CheckDefinition:
    url = check.target()
    target = urljoin(url.geturl(), quote(result.location, safe=string.punctuation))
    check = msgspec.structs.replace(check, HTTP=target)
    if check.target().netloc != url.netloc:
        check.Header = {k: v for k, v in check.Header.items() if k.lower() not in _ORIGIN_HEADERS}
    if not _REDIRECTS[result.status] and check.Method != "HEAD":
        check.Method, check.Body = "GET", ""
    return check


def _probe_of(check: CheckDefinition, seconds: float) -> Probe:
    url = check.target()
    is_secure = url.scheme == "https" if check.HTTP else check.GRPCUseTLS
    probe = Probe(url.hostname or "", url.port or (443 if is_secure else 80), seconds)
    if check.TCP and not check.HTTP:
        return probe
    if is_secure:
        probe = probe._replace(tls_name=check.TLSServerName or probe.host)
    # Applications recognize Consul's checks by its user agent.
    common = ("Host", url.netloc.rpartition("@")[2]), ("User-Agent", "Consul Health Check")
    if not check.HTTP:
        return probe._replace(path=_GRPC_METHOD, headers=common).as_grpc(url.path[1:])
    headers = {name: [value] for name, value in common} | {"Accept": ["text/plain, text/*, */*"]}
    if url.username is not None:
        login = base64.b64encode(unquote(f"{url.username}:{url.password or ''}").encode())
        headers["Authorization"] = [f"Basic {login.decode()}"]
    headers |= {name.title(): values for name, values in check.Header.items() if values}
    fields = [(name, each) for name, values in headers.items() for each in values]
    return probe._replace(
        path=quote((url.path or "/") + (url.query and f"?{url.query}"), safe=string.punctuation),
        headers=[field for field in fields if field[0] not in _FRAMING_HEADERS],
        method=check.Method,
        body=check.Body.encode(),
        healthy=range(200, 300),
    )
