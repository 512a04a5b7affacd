"""Problems with the connections between members, explained by the errors that members log."""

import re
from collections.abc import Iterator
from typing import Final

from kvstore.health.formatting import RENEWAL_NOTE, SYSTEMD_NOTE, argument, listed
from kvstore.health.models import ClusterHealth, MemberHealth, Problem, warning
from kvstore.util.durations import format_duration

LINK_SECONDS: Final = 10.0
"""Grace period for a missing connection, which may still be opening or closing."""
_RUNBOOK: Final = "docs/runbooks/members.md#kvstoremembersdisconnected"

_NO_RESPONSE: Final = re.compile(
    r"^link broke|connection refused|connect call failed|in time|timed out|no route|unreachable"
    r"|name or service|name resolution|no address|cannot resolve|(host|network) is down"
    r"|too many open files|cannot assign|no buffer space|not permitted$|: no such file[^:]*$",
    re.IGNORECASE,
)
"""Errors that can mean a stopped process, a network failure or a failure of the dialer."""
_OTHER_CLUSTER: Final = re.compile("is of cluster|belongs to cluster")
_EXPIRED: Final = re.compile("certificate[ _](has )?expired", re.IGNORECASE)
_LOST_DATA: Final = re.compile("lost its data")
_FIXES: Final = (
    (_EXPIRED, f"Replace the expired --peer-cert-file or --peer-trusted-ca-file. {RENEWAL_NOTE}"),
    (re.compile("not yet valid"), "A clock is wrong; 'kvstore doctor --cluster' names it."),
    (
        re.compile(r"revoked|\bCRL\b"),
        "Give every member the current --peer-crl-file, with a list from each CA, and the "
        "certificate that was issued for it last.",
    ),
    (
        re.compile("wrong process"),
        "Correct --listen-peer-urls, or the registered URL with 'kvstore member update'.",
    ),
    (
        re.compile(r"certificate|tls|ssl|version number|http request|not HTTP|closed|reset", re.I),
        "Check that both sides use the scheme of the registered peer URL (http or https), and "
        "that --peer-cert-file is current, names that host, and is accepted by the other side's "
        "--peer-trusted-ca-file and --peer-cert-allowed-* flags.",
    ),
)
_SEE_LOGS: Final = "Check both members' logs for the cause."


def is_rejected(cluster: ClusterHealth, member: MemberHealth) -> bool:
    """Check whether a process responds at a member's peer URL but rejects the connection."""
    return any(not _NO_RESPONSE.search(error) for _, error in _errors_about(cluster, member))


def is_in_other_cluster(cluster: ClusterHealth, member: MemberHealth) -> bool:
    """Check whether the process at a member's peer URL has another cluster ID."""
    return any(_OTHER_CLUSTER.search(error) for _, error in _errors_about(cluster, member))


def other_cluster_reports(cluster: ClusterHealth) -> list[tuple[str, str]]:
    """Return the reporter and error of each connection to or from another cluster."""
    return [
        (member.display_name, error)
        for member in cluster.members
        for error in (*(it.error for it in member.connection_errors), member.rejected_connection)
        if _OTHER_CLUSTER.search(error)
    ]


def renewal_advice(cluster: ClusterHealth) -> str:
    """Return the fix if an expired certificate disconnects members, or else ""."""
    errors = [error for each in cluster.members for _, error in _errors_about(cluster, each)]
    return f"A certificate has expired. {RENEWAL_NOTE}" if any(map(_EXPIRED.search, errors)) else ""


def loss_advice(cluster: ClusterHealth, member: MemberHealth) -> str:
    """Return what to do if a member cannot return with its data."""
    if cluster.is_blank:
        return "Keep its data directory, which may be the only copy."
    if not cluster.has_quorum:
        return "If its data is lost, keep it stopped until the quorum is back or recovered."
    name = argument(member.name, member.id)
    replica = " --replica" if member.role == "replica" else ""
    return (
        f"If the disk or machine of {member.display_name} is lost, run 'kvstore init member DIR "
        f"NAME=HOST --replace {name}{replica}', or 'kvstore member replace {name}' in a cluster "
        "that 'kvstore init' did not create."
    )


def unreachable_member(cluster: ClusterHealth, member: MemberHealth) -> Problem:
    """Explain why a member does not respond to its peers."""
    name = member.display_name
    errors = _errors_about(cluster, member)
    if is_rejected(cluster, member):
        advice = _explain(errors)
        if not cluster.has_quorum and _LOST_DATA.search(advice):
            # The quoted error suggests a replacement.
            advice = "It lost its data. Stop it until the quorum is back or recovered."
        return warning(
            id="member-rejected",
            title=f"A process runs at the peer URL of {name}, but the connection is rejected",
            advice=advice,
            command="kvstore member list -w table",
            runbook=_RUNBOOK,
        )
    if not member.name:
        return warning(
            id="member-not-started",
            title=f"Member {name} was added but has not been started",
            advice=f"It is expected at {listed(list(member.peer_urls)) or 'its peer URL'}. Run the "
            "command that 'kvstore member add' or 'kvstore init member' printed; if it exits, its "
            "log has the cause. If the URL is wrong or the member is not needed, remove it.",
            command=f"kvstore member remove {member.id}",
            runbook="docs/runbooks/damage.md#kvstorelearnerwaits",
        )
    seconds = member.unreachable_seconds
    since = "" if seconds is None else f" for {format_duration(seconds)}"
    linked = [
        other.display_name
        for other in cluster.members
        if other.version and member.id not in other.not_linked
    ]
    if linked and (seconds or 0.0) > LINK_SECONDS:
        return warning(
            id="members-disconnected",
            title=f"{name} is running, but has been disconnected from {cluster.reporter}{since}",
            advice=f"{listed(linked)} can reach it. {_explain(errors)}",
            command="kvstore member list -w table",
            runbook=_RUNBOOK,
        )
    return warning(
        id="member-down",
        title=f"{name} has not responded{since}",
        advice=f"{quote(errors[:1])}Its log has the cause. If its process has exited, start it "
        "with the same flags and data directory, never with an older copy. "
        f"{loss_advice(cluster, member)} {SYSTEMD_NOTE}",
        command="journalctl -u kvstore -e",
        runbook="docs/runbooks/members.md#etcdmembersdown",
    )


def missing_links(cluster: ClusterHealth, member: MemberHealth) -> Iterator[Problem]:
    """Report each disconnected pair of running members once."""
    for other in cluster.members:
        if not other.reachable or other.id not in member.not_linked:
            continue
        if member.id > other.id and member.id in other.not_linked:
            continue
        errors = _errors_from(member, other) + _errors_from(other, member)
        if any(_OTHER_CLUSTER.search(error) for _, error in errors):
            continue
        is_new = min(member.up_seconds or 0.0, other.up_seconds or 0.0) < LINK_SECONDS
        if is_new and all(_NO_RESPONSE.search(error) for _, error in errors):
            continue
        yield warning(
            id="members-disconnected",
            title=f"{member.display_name} and {other.display_name} are running but not connected",
            advice=_explain(errors),
            command="kvstore member list -w table",
            runbook=_RUNBOOK,
        )


def peer_port(member: MemberHealth) -> Iterator[Problem]:
    """Report a wrong registered peer URL."""
    if member.peer_url_error:
        yield warning(
            id="peer-url-unreachable",
            title=f"{member.display_name} is not reachable at its registered peer URL",
            advice=f"{member.display_name} reports: {member.peer_url_error.rstrip('.')}.",
            command="kvstore member list -w table",
            runbook=_RUNBOOK,
        )


def _errors_about(cluster: ClusterHealth, member: MemberHealth) -> list[tuple[str, str]]:
    return [*_errors_from(other, member) for other in cluster.members]


def _errors_from(reporter: MemberHealth, peer: MemberHealth) -> list[tuple[str, str]]:
    """Return the reporter's name and error for its connection with a peer, if there is one."""
    errors = [each.error for each in reporter.connection_errors if each.peer == peer.id]
    incoming = reporter.rejected_connection
    # A failed TLS handshake is often explained on one side only.
    if incoming and not _OTHER_CLUSTER.search(incoming):
        errors = [
            error if _NO_RESPONSE.search(error) else f"{error} (last rejected peer: {incoming})"
            for error in errors
        ]
    return [(reporter.display_name, error) for error in errors]


def quote(errors: list[tuple[str, str]]) -> str:
    """Format pairs of a reporter and an error as sentences, without repeating an error."""
    reporters = {error: name for name, error in reversed(errors)}
    return "".join(
        f"{name} reports: {error.rstrip('.')}. " for error, name in reversed(reporters.items())
    )


def _explain(errors: list[tuple[str, str]]) -> str:
    """Quote the errors, and add the fix for their cause."""
    if not errors:
        return _SEE_LOGS
    rejections = [(name, error) for name, error in errors if not _NO_RESPONSE.search(error)]
    if not rejections:
        return f"{quote(errors)}Check the peer URLs, name resolution and firewalls."
    text = quote(rejections[:2])
    return text + next((fix for cause, fix in _FIXES if cause.search(text)), _SEE_LOGS)
