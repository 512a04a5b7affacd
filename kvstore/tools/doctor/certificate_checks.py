"""Checks for client certificates that expire soon, and for outdated revocation lists."""

from collections.abc import Iterator
from typing import Final

from kvstore.tools.doctor.formatting import HOUR, format_duration
from kvstore.tools.doctor.member_checks import CERTIFICATE_WARNING_SECONDS
from kvstore.tools.doctor.models import Certificate, ClientView, ClusterHealth, Problem, warning

CLIENT_CERTIFICATES_REPORTED_MAX: Final = 20
"""The number of client certificates in a member's report."""
GENERATED_CA: Final = "CN=kvstore CA "
"""The start of the name of each CA from ``kvstore init``."""


def check_client_certificates(
    cluster: ClusterHealth, client: ClientView | None
) -> Iterator[Problem]:
    """Report each name once. The client's own certificate has a separate check."""
    own = client.certificate_seconds_left if client else None
    soonest: dict[str, float] = {}
    for member in cluster.members:
        for each in member.client_certificates:
            if each.seconds_left < soonest.get(each.name, CERTIFICATE_WARNING_SECONDS):
                soonest[each.name] = each.seconds_left
    for name, seconds in soonest.items():
        if own is not None and len(soonest) == 1 and abs(own - seconds) < HOUR:
            continue
        duration = format_duration(abs(seconds))
        when = f"expires in {duration}" if seconds > 0 else f"expired {duration} ago"
        yield warning(
            id="client-certificate-expires",
            title=f"The client certificate of {name!r} was used recently, and {when}",
            advice="Give the client a new certificate, and make it reconnect. For one from "
            "'kvstore init', run the command below, and copy client.pem.",
            command="kvstore init renew DIR DIR/clients/NAME",
            runbook="docs/runbooks/certificates.md#kvstoreclientcertificateexpires",
        )


def check_revocation_lists(cluster: ClusterHealth, client: ClientView | None) -> Iterator[Problem]:
    """Report the members whose list is older than another member's, or than the client's copy."""
    local = client.revocation_lists if client else ()
    ca_files = [
        (member.display_name, each)
        for member in cluster.members
        for each in member.certificates
        if each.revocation_lists is not None
    ]
    reported = set()
    for name, ca_file in ca_files:
        # Only 'kvstore init' is known to use the same list on both ports.
        known = [each for each in local if each.issuer.startswith(GENERATED_CA)]
        for _, other in ca_files:
            if other.port == ca_file.port:
                known += other.revocation_lists or ()
        if name not in reported and any(_lacks(ca_file, it.issuer, it.number) for it in known):
            reported.add(name)
            yield _outdated(name, ca_file)


def _lacks(ca_file: Certificate, issuer: str, number: int) -> bool:
    numbers = {each.issuer: each.number for each in ca_file.revocation_lists or ()}
    if issuer not in ca_file.authorities:
        return False
    # List 0 revokes nothing, so only a port that checks lists needs it.
    return numbers.get(issuer, -1 if numbers else 0) < number


def _outdated(name: str, ca_file: Certificate) -> Problem:
    setting = f"{ca_file.port}-crl-file"
    advice = f"Copy the current list, crl.pem from 'kvstore init', over its --{setting}."
    if not ca_file.revocation_lists:
        advice = f"Copy the list, crl.pem from 'kvstore init', set --{setting}, and restart it."
    return warning(
        id="revocation-list-old",
        member=name,
        title=f"{name} lacks the current revocation list on its {ca_file.port} port",
        advice=f"It may accept revoked certificates, or reject those of a new CA. {advice}",
        command="openssl crl -noout -issuer -crlnumber -in FILE",
        runbook="docs/operations/tls.md#revoke-a-certificate",
    )
