"""Checks from the client's point of view: unreachable endpoints, certificates and versions."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from msgspec.structs import replace

from kvstore.health.formatting import HOUR, RENEWAL_NOTE, SYSTEMD_NOTE, listed
from kvstore.health.member_checks import check_certificate_expiry, connection_limit
from kvstore.health.models import ClientView, ClusterHealth, EndpointStatus, Problem, warning
from kvstore.util.quoting import command
from kvstore.util.version_order import version_order

_PROTOCOL_HINT: Final = (
    "A process accepts connections there, but TLS or HTTP fails. Check the scheme (http or https), "
    "that this is the client port, and --cacert, --cert and --key. A member with TLS also closes "
    "new connections once it has reached --max-connections, and logs that."
)


def check_client(cluster: ClusterHealth, client: ClientView) -> Iterator[Problem]:
    """Report problems between a client and the cluster."""
    if expired := [each.url for each in client.endpoints if each.has_expired_certificate]:
        yield _expired_certificates(expired)
    if future := [each.url for each in client.endpoints if each.has_future_certificate]:
        yield _future_certificates(future)
    # The members' own findings explain these endpoints.
    full = {*it.client_urls for it in cluster.members if it.is_at_connection_limit}
    unreachable = [
        each
        for each in client.endpoints
        if each.error
        and not each.is_rejection
        and not (each.is_protocol_error and each.url in full)
    ]
    if unreachable and len(unreachable) == len(client.endpoints):
        yield _all_unreachable(unreachable)
    else:
        yield from _some_unreachable(cluster, unreachable)
    for each in client.endpoints:
        if each.is_at_connection_limit:
            yield replace(connection_limit(each.url), is_symptom=each.url in full)
        elif each.is_rejection:
            yield _rejected(each)
        elif not each.error and not each.version:
            yield _old_endpoint(each)
        seconds = each.certificate_seconds_left
        if seconds is not None and not _is_reported(cluster, each):
            description = f"served by {each.url}"
            yield from check_certificate_expiry(
                seconds, description, each.member, "its --cert-file"
            )
    if (seconds := client.certificate_seconds_left) is not None:
        yield from check_certificate_expiry(seconds, "of this client", "", "--cert")
    yield from _version(cluster, client)


def _expired_certificates(urls: list[str]) -> Problem:
    return Problem(
        id="certificate-ends",
        severity="critical",
        title=f"The certificate has expired at {listed(urls)}",
        advice=f"{RENEWAL_NOTE} Otherwise replace the files named by --cert-file and "
        "--peer-cert-file, and their keys. No restart is needed. If the certificates should still "
        "be valid, check the CA's expiry and this machine's clock.",
        command="kvstore init renew DIR",
        runbook="docs/runbooks/certificates.md#kvstorecertificateexpires",
    )


def _future_certificates(urls: list[str]) -> Problem:
    return Problem(
        id="certificate-not-yet-valid",
        severity="critical",
        title=f"The certificate is not valid yet at {listed(urls)}",
        advice="This machine's clock is behind, or the clock of the machine that issued the "
        "certificate or its CA was ahead. Correct that clock. In the second case, also issue them "
        "again.",
        command="timedatectl",
        runbook="docs/operations/machines.md#clocks",
    )


def _all_unreachable(unreachable: list[EndpointStatus]) -> Problem:
    reasons = "; ".join(dict.fromkeys(f"{each.url}: {each.error}" for each in unreachable))
    title = "No endpoint is reachable"
    problem = partial(Problem, id="no-endpoint", severity="critical", title=title)
    if running := [each for each in unreachable if each.is_protocol_error]:
        return problem(
            advice=f"{reasons}. {_PROTOCOL_HINT}",
            command=command("curl", "-v", f"{running[0].url}/health"),
            runbook="docs/operations/tls.md",
        )
    diagnosis = "If --endpoints is correct, the members are down or overloaded."
    first_command = "systemctl start kvstore"
    if len(unreachable) == 1:
        diagnosis = (
            "First try the addresses of all members, because a majority may be healthy. Clients "
            "use only the endpoints that they are given, so list all members in --endpoints or "
            "KVSTORE_ENDPOINTS, also for 'run', agents and gateways. If none responds, the members "
            "are down or overloaded."
        )
        first_command = "kvstore doctor --endpoints=URL,URL,URL"
    return problem(
        advice=f"{reasons}. {diagnosis} Do not restart a member whose log reports an overload. "
        "Start at least a majority of the members, with the same flags and data. If a member "
        "exits, its log has the cause. Do not start a member whose data is lost: if a majority is, "
        "run 'kvstore recover' on a survivor or, without one, 'kvstore recover --from-backup'. "
        f"{SYSTEMD_NOTE}",
        command=first_command,
        runbook="docs/runbooks/members.md#etcdinsufficientmembers",
    )


def _some_unreachable(
    cluster: ClusterHealth, unreachable: list[EndpointStatus]
) -> Iterator[Problem]:
    """Report the unreachable endpoints, except those of members that are reported as down."""
    down = [member for member in cluster.members if not member.reachable]
    reported = {*member.client_urls for member in down}
    advertised = {*member.client_urls for member in cluster.members}
    for each in unreachable:
        if each.is_protocol_error:
            yield _unreachable_endpoint(cluster, each)
        elif each.url not in reported:
            # Behind a port mapping, as in Compose, no endpoint is a URL that its member advertises.
            is_symptom = each.url not in advertised and len(unreachable) <= len(down)
            yield replace(_unreachable_endpoint(cluster, each), is_symptom=is_symptom)


def _unreachable_endpoint(cluster: ClusterHealth, endpoint: EndpointStatus) -> Problem:
    urls = [*member.client_urls for member in cluster.members]
    down = [member.display_name for member in cluster.members if not member.reachable]
    if endpoint.is_protocol_error:
        hint = _PROTOCOL_HINT
    elif down and endpoint.url not in urls:
        hint = f"It may belong to a member that is down ({listed(down)}); check its log."
    elif urls and endpoint.url not in urls:
        hint = (
            "No current member advertises this URL. If its member was removed or never joined, "
            "remove it from the endpoint list; otherwise check the address and that member's log."
        )
    else:
        hint = (
            "If the member is healthy, this machine cannot reach it: check the address, the "
            "firewall, and the member's --listen-client-urls."
        )
    return warning(
        id="endpoint-silent",
        title=f"{endpoint.url} cannot be reached",
        advice=f"{endpoint.error}. {hint}",
        command=command("curl", "-v", f"{endpoint.url}/health"),
        runbook="docs/runbooks/members.md#etcdmembersdown",
    )


def _rejected(endpoint: EndpointStatus) -> Problem:
    if endpoint.is_unavailable:
        return warning(
            id="endpoint-refuses",
            title=f"{endpoint.url} cannot serve the health request",
            advice=f"{endpoint.error.rstrip('.')}. The member may be overloaded, or a login may "
            "need a quorum. Its log, or that of a proxy in front of it, has the cause.",
            command=command("curl", "-v", f"{endpoint.url}/readyz"),
            runbook="docs/runbooks/members.md#a-member-is-not-ready",
        )
    return warning(
        id="endpoint-refuses",
        title=f"{endpoint.url} rejected the health request",
        advice=f"{endpoint.error.rstrip('.')}. With authentication on, run 'kvstore login', or "
        "check KVSTORE_USER and KVSTORE_PASSWORD. Otherwise check that this is a member's client "
        "port.",
        command="kvstore doctor --user=NAME",
        runbook="docs/operations/users.md",
    )


def _is_reported(cluster: ClusterHealth, endpoint: EndpointStatus) -> bool:
    """Check whether the member's own report includes this certificate."""
    seconds = endpoint.certificate_seconds_left or 0.0
    return any(
        abs(each.seconds_left - seconds) < HOUR
        for member in cluster.members
        if member.display_name == endpoint.member
        for each in member.certificates
    )


def _version(cluster: ClusterHealth, client: ClientView) -> Iterator[Problem]:
    versions = sorted(
        {member.version for member in cluster.members if member.version}, key=version_order
    )
    if client.version and versions and client.version not in versions:
        yield Problem(
            id="client-version-differs",
            severity="info",
            title=f"This client is version {client.version}; the members run {listed(versions)}",
            advice="The versions are compatible, but each may support options that the other "
            "does not.",
            command="kvstore upgrade status",
            runbook="docs/operations/upgrades.md",
        )


def _old_endpoint(endpoint: EndpointStatus) -> Problem:
    return Problem(
        id="endpoint-old",
        severity="info",
        member=endpoint.member,
        title=f"{endpoint.url} runs a version that reports only its own health",
        advice="Query every member, or upgrade this one.",
        command="kvstore doctor --cluster",
        runbook="docs/operations/upgrades.md",
    )
