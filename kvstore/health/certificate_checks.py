"""The expiry of certificates, and checks for outdated revocation lists."""

import hashlib
from collections.abc import Iterator
from typing import Final

from kvstore.health.clock_checks import with_corrected_expiries
from kvstore.health.formatting import HOUR
from kvstore.health.member_checks import CERTIFICATE_WARNING_SECONDS
from kvstore.health.models import (
    Certificate,
    ClientView,
    ClusterHealth,
    Problem,
    RevocationList,
    warning,
)
from kvstore.util.durations import format_duration
from kvstore.util.revocations import GENERATED_CA, Revocations

CLIENT_CERTIFICATES_REPORTED_MAX: Final = 20
"""The number of client certificates in a member's report."""
SERIALS_REPORTED_MAX: Final = 100
"""The number of serial numbers per revocation list in a member's report."""


def describe_revocations(issuer: str, revocations: Revocations, dropped: int = 0) -> RevocationList:
    """Return a revocation list as it appears in a report."""
    if not issuer.startswith(GENERATED_CA):
        return RevocationList(issuer=issuer, number=revocations.number)
    serials = [f"{serial:x}" for serial in sorted(revocations.serials)]
    return RevocationList(
        issuer=issuer,
        number=revocations.number,
        serials=tuple(serials[:SERIALS_REPORTED_MAX]),
        digest=hashlib.sha256(",".join(serials).encode()).hexdigest()[:16],
        dropped=dropped,
    )


def describe_expiries(cluster: ClusterHealth, client: ClientView) -> list[str]:
    """Return a line for each kind of certificate, with the one that expires first."""
    kinds: dict[str, list[tuple[float, str]]] = {"member": [], "CA": [], "client": []}
    for member in with_corrected_expiries(cluster, client).members:
        for each in member.certificates:
            kind = "CA" if each.flag.endswith("trusted-ca-file") else "member"
            kinds[kind].append((each.seconds_left, f"{each.flag} of {member.display_name}"))
        kinds["client"] += [(it.seconds_left, it.name) for it in member.client_certificates]
    if client.certificate_seconds_left is not None:
        kinds["client"].append((client.certificate_seconds_left, "--cert of this client"))
    lines = []
    for kind, certificates in kinds.items():
        if certificates:
            seconds, owner = min(certificates)
            expiry = f"expires in {format_duration(seconds)}" if seconds > 0 else "has expired"
            lines.append(f"{kind} certificates: the first {expiry} ({owner})")
    return lines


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
    """Report the members that lack a revocation of another member's list, or of the client's."""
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
        if name in reported:
            continue
        own_lists = ca_file.revocation_lists or ()
        is_outdated = any(_lacks(ca_file, it.issuer, it.number) for it in known)
        # A newer list may have the dropped revocations. If not, the next check finds them.
        has_dropped = not is_outdated and any(own.dropped for own in own_lists)
        if has_dropped or any(_have_forked(own, it) for own in own_lists for it in known):
            reported.add(name)
            yield _forked(name, ca_file)
        elif is_outdated:
            reported.add(name)
            yield _outdated(name, ca_file)


def _have_forked(one: RevocationList, other: RevocationList) -> bool:
    """Return whether each of two lists of a CA has a serial number that the other lacks."""
    if one.issuer != other.issuer or not (one.digest and other.digest):
        return False
    if one.number == other.number:
        return one.digest != other.digest
    shorter, longer = sorted((one, other), key=lambda each: each.number)
    missing = {int(serial, 16) for serial in shorter.serials if serial not in longer.serials}
    if len(longer.serials) < SERIALS_REPORTED_MAX:
        return bool(missing)
    # The report omits higher serial numbers.
    return any(serial < int(longer.serials[-1], 16) for serial in missing)


def _forked(name: str, ca_file: Certificate) -> Problem:
    return warning(
        id="revocation-list-old",
        member=name,
        title=f"{name} accepts a revoked certificate on its {ca_file.port} port",
        advice="Its list comes from a copy of the cluster's directory that lacks a revocation. "
        "Append each other copy's crl.pem to DIR/crl.pem, repeat the last revocation, which merges "
        "them, and copy the result to every member.",
        command="kvstore init revoke DIR NAME",
        runbook="docs/operations/tls.md#revoke-a-certificate",
    )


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
