"""Endpoint probes that fetch health reports for ``doctor`` and ``top``."""

import http.client
import ssl
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
lazy from cryptography import x509

from kvstore.client import Client, Endpoint
from kvstore.client.lowlevel import (
    describe_error,
    error_from_response,
    is_stale_token,
    is_unknown_call,
)
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.health.models import ClusterHealth, EndpointStatus, MemberHealth, RevocationList
from kvstore.types import StatusResponse, calls
lazy from kvstore.health.certificate_checks import describe_revocations
lazy from kvstore.shared.http.tls.expiry import revocations_by_issuer

PATH: Final = "/v1/cluster/health"
RESPONSE_BYTES_MAX: Final = 16 * 1024 * 1024

EXTRA_SECONDS_MAX: Final = 2.0
"""The timeout of the requests that complete a report. They would wait for a quorum."""

_CERTIFICATE_NOT_YET_VALID: Final = 9
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID."""
_CERTIFICATE_EXPIRED: Final = 10
"""OpenSSL's X509_V_ERR_CERT_HAS_EXPIRED."""
_decode = msgspec.json.Decoder(ClusterHealth).decode


class _Header(msgspec.Struct):
    cluster_id: int


class _AuthStatus(msgspec.Struct):
    header: _Header


_decode_auth_status = msgspec.json.Decoder(_AuthStatus, strict=False).decode


class EndpointHealth(NamedTuple):
    """The result of a probe. ``health`` is None if the endpoint returned no report."""

    seen: EndpointStatus
    health: ClusterHealth | None = None


def ask(client: Client, endpoint: Endpoint, seconds: float) -> EndpointHealth:
    """Fetch the cluster's health report from one endpoint.

    Args:
        client: Supplies the credentials and TLS settings.
        endpoint: One of the client's endpoints.
        seconds: The timeout for each step.
    """
    request = _HealthRequest(client, endpoint, seconds)
    health = None
    try:
        try:
            health = request.ask()
        except ConnectionResetError, ssl.SSLEOFError, http.client.IncompleteRead:
            # An exiting member does this once. Only a repeat indicates the wrong protocol.
            health = request.ask()
    except KvError as error:
        reason = f"{error.message} ({error.hint.rstrip('.')})" if error.hint else error.message
        seen = EndpointStatus(
            url=endpoint.url,
            error=reason,
            is_rejection=True,
            is_unavailable=error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED),
            is_at_connection_limit=ErrorKind.TOO_MANY_CONNECTIONS.matches(error),
            cluster_id=request.cluster_id(),
        )
    except (OSError, http.client.HTTPException, msgspec.DecodeError) as error:
        is_protocol_error = not isinstance(error, OSError) or isinstance(
            error, ssl.SSLError | ConnectionResetError
        )
        verify_code = getattr(error, "verify_code", 0)
        seen = EndpointStatus(
            url=endpoint.url,
            error=describe_error(error),
            is_protocol_error=is_protocol_error,
            has_expired_certificate=verify_code == _CERTIFICATE_EXPIRED,
            has_future_certificate=verify_code == _CERTIFICATE_NOT_YET_VALID,
        )
    else:
        health = request.with_readiness(health)
        own = [member for member in health.members if member.id == health.reporter_id]
        seen = EndpointStatus(
            url=endpoint.url,
            member=own[0].display_name if own else "",
            cluster_id=health.cluster_id,
            version=own[0].version if own else "",
            clock_seconds=health.unix_seconds - _now() if health.unix_seconds else None,
        )
    left = request.certificate_seconds_left
    return EndpointHealth(msgspec.structs.replace(seen, certificate_seconds_left=left), health)


def _now() -> float:
    """Return the wall-clock time, for comparison with the members' clocks."""
    return time.time()  # noqa: TID251


def is_leaderless(client: Client, endpoint: Endpoint, seconds: float) -> bool:
    """Return whether a member's ``/health``, which needs no credentials, reports no leader."""
    return _HealthRequest(client, endpoint, seconds).is_leaderless()


class _HealthRequest:
    """A health request to one endpoint, made on dedicated connections.

    Attributes:
        certificate_seconds_left: Time until the endpoint's certificate expires.
    """

    def __init__(self, client: Client, endpoint: Endpoint, seconds: float) -> None:
        self._client = client
        self._endpoint = endpoint
        self._seconds = seconds
        self.certificate_seconds_left: float | None = None

    def ask(self) -> ClusterHealth:
        """Return the endpoint's report.

        Raises:
            KvError: The member rejected the request.
            OSError: The endpoint is unreachable.
            HTTPException: The response is not HTTP.
            DecodeError: The response is not a health report.
        """
        transport = self._client.transport
        login = transport.login
        # Try without logging in first: a login needs a leader, and this request does not.
        token = "" if login is None else login.token or ""
        try:
            return self._get(token)
        except KvError as error:
            if is_unknown_call(error):
                # etcd has no health report.
                return _from_status(self._client, self._client.status(self._endpoint))
            if login is None or not is_stale_token(error):
                raise
            password = login.requested_by(error)
        if password:
            try:
                return self._get(password)
            except KvError as error:
                # The member may have found a leader since.
                if not is_stale_token(error):
                    raise
        try:
            return self._get(transport.token(stale=token or None))
        except KvError as error:
            if not login.name or not is_stale_token(error):
                raise
        # The shared login may be from another endpoint, and that one from another cluster.
        with self._client.clone([self._endpoint.url]) as pinned:
            return self._get(pinned.transport.token())

    def cluster_id(self) -> str:
        """Return the endpoint's cluster ID without credentials, or "" if it has no quorum."""
        with suppress(OSError, http.client.HTTPException, msgspec.DecodeError):
            _, body = self._send("POST", f"/v3{calls.AUTH_STATUS.path}", EXTRA_SECONDS_MAX)
            return f"{_decode_auth_status(body).header.cluster_id:x}"
        return ""

    def with_readiness(self, health: ClusterHealth) -> ClusterHealth:
        """Add the result of ``/readyz``, if the member's version does not report it."""
        members = [
            msgspec.structs.replace(each, failed_checks=self._failed_checks())
            if each.id == health.reporter_id and each.leader and each.failed_checks is None
            else each
            for each in health.members
        ]
        return msgspec.structs.replace(health, members=tuple(members))

    def is_leaderless(self) -> bool:
        """Return whether ``/health`` gives etcd's reason for a member without a leader."""
        try:
            return b"RAFT NO LEADER" in self._send("GET", "/health", self._seconds)[1]
        except OSError, http.client.HTTPException:
            return False

    def _failed_checks(self) -> tuple[str, ...]:
        try:
            status, body = self._send("GET", "/readyz", EXTRA_SECONDS_MAX)
        except (OSError, http.client.HTTPException) as error:
            return (f"/readyz: {describe_error(error)}",)
        if status != http.client.SERVICE_UNAVAILABLE:
            return ()
        lines = body.decode(errors="replace").splitlines()
        failures = [line.removeprefix("[-]") for line in lines if line.startswith("[-]")]
        return tuple(failures) or (f"/readyz: status {status}",)

    def _get(self, token: str) -> ClusterHealth:
        status, body = self._send("GET", PATH, self._seconds, token)
        if status != http.client.OK:
            raise error_from_response(status, body, safe=True)
        return _decode(body)

    def _send(self, method: str, path: str, seconds: float, token: str = "") -> tuple[int, bytes]:
        wire = self._endpoint.reconnect(seconds)
        try:
            if isinstance(wire.socket, ssl.SSLSocket):
                self.certificate_seconds_left = _seconds_left(wire.socket)
            wire.socket.settimeout(seconds)
            connection = http.client.HTTPConnection(self._endpoint.host, self._endpoint.port)
            connection.sock = wire.socket
            body = b"{}" if method == "POST" else None
            connection.request(method, path, body, {"Authorization": token} if token else {})
            response = connection.getresponse()
            return response.status, response.read(RESPONSE_BYTES_MAX)
        finally:
            wire.close()


def _from_status(client: Client, status: StatusResponse) -> ClusterHealth:
    """Build a minimal report for a member that does not collect its peers' health."""
    own = 0 if status.header is None else status.header.member_id
    members = []
    for row in client.member_list().members:
        role = "learner" if row.isLearner else "leader" if status.leader == row.ID else "follower"
        member = MemberHealth(id=f"{row.ID:x}", name=row.name, role=role, reachable=True)
        if own == row.ID:
            member = msgspec.structs.replace(
                member,
                term=status.raftTerm,
                applied_index=status.raftAppliedIndex,
                db_size_bytes=status.dbSize,
                db_quota_bytes=status.dbSizeQuota or None,
            )
        members.append(member)
    leader = f"{status.leader:x}" if status.leader else ""
    return ClusterHealth(
        cluster_id="" if status.header is None else f"{status.header.cluster_id:x}",
        reporter_id=f"{own:x}",
        leader=leader,
        alarms=tuple(
            alarm
            for alarm in ("NOSPACE", "CORRUPT")
            if any(alarm in each for each in status.errors)
        ),
        members=tuple(members),
    )


def file_seconds_left(path: str) -> float | None:
    """Return the time until the first certificate in a file expires, or None if that is unknown."""
    if not path or not Path(path).is_file():
        return None
    try:
        chain = x509.load_pem_x509_certificates(Path(path).read_bytes())
    except OSError, ValueError:
        return None
    return min(each.not_valid_after_utc for each in chain).timestamp() - _now()


def revocation_lists_beside(ca_file: str) -> tuple[RevocationList, ...]:
    """Return the revocation lists that ``kvstore init`` keeps beside a CA file, if any."""
    path = Path(ca_file).parent / "crl.pem"
    if not ca_file or not path.is_file():
        return ()
    lists = revocations_by_issuer(str(path)).items()
    return tuple(describe_revocations(issuer, each) for issuer, each in lists)


def _seconds_left(connected: ssl.SSLSocket) -> float | None:
    """Return the time until the peer's certificate expires."""
    certificate = connected.getpeercert()
    if certificate and "notAfter" in certificate:
        return ssl.cert_time_to_seconds(str(certificate["notAfter"])) - _now()
    data = connected.getpeercert(binary_form=True)
    if not data:
        return None
    return x509.load_der_x509_certificate(data).not_valid_after_utc.timestamp() - _now()
