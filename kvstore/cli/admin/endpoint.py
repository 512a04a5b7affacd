"""The ``kvstore status`` and ``endpoint`` commands, which query each endpoint in turn."""

import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import click
import msgspec

from kvstore.cli.admin.alarm import alarm_name
from kvstore.cli.common.global_options import (
    ROW_FORMS,
    ClientCommand,
    ClientGroup,
    client_command,
    current_options,
    suggest_config,
)
from kvstore.cli.common.output import write_line, write_table
from kvstore.cli.common.param_types import cluster_option, target_client
from kvstore.client import Client, Endpoint
from kvstore.errors import KvError
from kvstore.tools.common.retry import print_status
from kvstore.types import StatusResponse
from kvstore.types.maintenance import COMMITS_STALLED
from kvstore.util.durations import format_duration
from kvstore.util.quoting import quoted
from kvstore.util.sizes import format_size
lazy from kvstore.cli.admin.member_status import show_members
lazy from kvstore.cli.admin.top import FiguresReader
lazy from kvstore.cli.common import output_fields
lazy from kvstore.cli.common.output_json import to_object


@click.command(cls=ClientCommand, forms=("simple", "json", "fields"))
@client_command
def status(client: Client) -> int:
    """Show the status of the members.

    At a terminal, this lists all members by name, and exits with 1 if one is down. In a script, it
    prints one line for each endpoint, and exits with 1 if one does not respond. There, "API" is
    the etcd version that the member implements.
    """
    if current_options().write_out == "simple" and sys.stdout.isatty():
        report = FiguresReader(client).health()
        # etcd has no health report.
        if report is not None:
            return show_members(report)
    return _query_each(client, "Status", client.status, _summary)


@click.group(cls=ClientGroup, switches=["--cluster"])
def endpoint() -> None:
    """Check the health, status and hash of each endpoint."""


@endpoint.command(forms=ROW_FORMS)
@cluster_option
@client_command
def health(client: Client, *, cluster: bool) -> int:
    """Check the health of each endpoint.

    An endpoint is healthy if it can serve a linearizable read, has no alarm and has no stalled
    writes. Exits with 1 if any endpoint is unhealthy.
    """
    form = current_options().write_out
    results: list[dict[str, Any]] = []
    unresolved = 0
    with target_client(client, cluster=cluster) as all_members:
        for target in all_members.transport.endpoints:
            started = time.monotonic()
            failure = _health_error(all_members, target)
            took = format_duration(time.monotonic() - started, exact=True)
            row = {"endpoint": target.url, "health": not failure, "took": took}
            results.append(row | ({"error": failure} if failure else {}))
            unresolved += target.is_unresolved
            if form == "simple" and target.is_unresolved:
                print_status(f"{target.url} cannot be checked: its host name does not resolve here")
            elif form == "simple" and failure:
                print_status(f"{target.url} is unhealthy: failed to commit proposal: {failure}")
            elif form == "simple":
                print(f"{target.url} is healthy: successfully committed proposal: took = {took}")
    if form == "json":
        write_line(msgspec.json.encode(results))
    elif form == "fields":
        for row in results:
            print(f'"Endpoint" : {quoted(str(row["endpoint"]).encode())}')
            print(f'"Health" : {str(row["health"]).lower()}')
            print(f'"Took" : {row["took"]}\n"Error" : {row.get("error", "")}\n')
    elif form == "table":
        rows = [
            (row["endpoint"], str(row["health"]).lower(), row["took"], row.get("error", ""))
            for row in results
        ]
        write_table(("endpoint", "health", "took", "error"), rows)
    failures = [row["error"] for row in results if not row["health"]]
    if not failures:
        return 0
    if len(failures) == unresolved:
        print("error: the cluster's health is unknown: host names do not resolve", file=sys.stderr)
    else:
        print(
            "error: unhealthy cluster; see 'kvstore endpoint status' for details", file=sys.stderr
        )
    if len(failures) == len(results):
        suggest_config(failures[0])
    return 1


def _health_error(client: Client, target: Endpoint) -> str:
    try:
        client.check_health(target)
        # A member may serve this check, and yet deny its status to this user.
        with suppress(KvError):
            if COMMITS_STALLED in client.status(target).errors:
                return COMMITS_STALLED
        alarms = client.alarm_list(target).alarms
    except KvError as error:
        if error.hint:
            print(f"hint: {target.url}: {error.hint}", file=sys.stderr)
        return error.message
    names = sorted({alarm_name(alarm) for alarm in alarms})
    return f"Active Alarm(s): {' '.join(names)}" if names else ""


STATUS_HEADERS: Final = (
    "endpoint", "ID", "version", "storage version", "db size", "in use", "percentage not in use",
    "quota", "is leader", "is learner", "raft term", "raft index", "raft applied index", "errors",
    "downgrade target version", "downgrade enabled",
)  # fmt: skip


@endpoint.command("status", forms=ROW_FORMS)
@cluster_option
@client_command
def endpoint_status(client: Client, *, cluster: bool) -> int:
    """Print the detailed status of each endpoint.

    The columns are: endpoint, ID, version, storage version, size, size in use, percentage not in
    use, quota, is leader, is learner, Raft term, Raft index, applied index, errors, downgrade
    target version, and downgrade enabled.
    """
    with target_client(client, cluster=cluster) as all_members:
        return _query_each(all_members, "Status", all_members.status, _row, STATUS_HEADERS)


@endpoint.command(forms=ROW_FORMS)
@click.option("--rev", "revision", type=int, default=0, help="Revision to hash; 0 for the latest.")
@cluster_option
@client_command
def hashkv(client: Client, revision: int, *, cluster: bool) -> int:
    """Print the hash of each endpoint's keys.

    Consistent members have the same hash at the same revision.
    """
    with target_client(client, cluster=cluster) as all_members:
        return _query_each(
            all_members,
            "HashKV",
            lambda target: all_members.hash_kv(revision, target),
            lambda url, response: (url, str(response.hash), str(response.hash_revision)),
            ("endpoint", "hash", "hash_revision"),
        )


@endpoint.command("log-level", forms=ROW_FORMS)
@click.argument("level", default="", metavar="[LEVEL]")
@cluster_option
@client_command
def log_level(client: Client, level: str, *, cluster: bool) -> int:
    """Print or set the log level of each endpoint.

    LEVEL is debug, info, warn, error, panic or fatal. The change lasts until the member restarts,
    when --log-level applies again.
    """
    with target_client(client, cluster=cluster) as all_members:
        return _query_each(
            all_members,
            "LogLevel",
            lambda target: all_members.log_level(level, target),
            lambda url, response: (url, response.level),
            ("endpoint", "log level"),
        )


def _query_each(
    client: Client,
    title: str,
    query: Callable[[Endpoint], Any],
    show: Callable[[str, Any], Sequence[str]],
    headers: Sequence[str] = (),
) -> int:
    """Query each endpoint and print the responses. Return 1 if any request failed."""
    form = current_options().write_out
    failures: list[str] = []
    responses: list[tuple[str, Any]] = []
    rows: list[Sequence[str]] = []
    for target in client.transport.endpoints:
        try:
            response = query(target)
        except KvError as error:
            print(f"error: {target.url}: {error.message}", file=sys.stderr)
            if error.hint:
                print(f"hint: {error.hint}", file=sys.stderr)
            failures.append(error.message)
            continue
        responses.append((target.url, response))
        rows.append(show(target.url, response))
        if form == "simple":
            print(", ".join(rows[-1]))
    if form == "json":
        results = [{"Endpoint": url, title: to_object(response)} for url, response in responses]
        write_line(msgspec.json.encode(results))
    elif form == "fields":
        for url, response in responses:
            output_fields.write_endpoint(url, response, as_hex=current_options().hex)
    elif form == "table":
        write_table(headers, rows)
    if failures and not responses:
        suggest_config(failures[0])
    return 1 if failures else 0


def _summary(url: str, response: StatusResponse) -> Sequence[str]:
    member = response.header.member_id if response.header is not None else 0
    role = "leader" if member == response.leader else "follower"
    if response.isLearner:
        role = "replica" if response.isReplica else "learner"
    columns = (
        url,
        f"{member:x}",
        f"API {response.version}",
        format_size(response.dbSize, decimal=True),
        role,
        f"term {response.raftTerm}",
        f"index {response.raftIndex}",
        f"applied {response.raftAppliedIndex}",
    )
    return (*columns, "; ".join(response.errors)) if response.errors else columns


def _row(url: str, response: StatusResponse) -> Sequence[str]:
    member = response.header.member_id if response.header is not None else 0
    unused = 1 - response.dbSizeInUse / response.dbSize if response.dbSize else 0.0
    downgrade = response.downgradeInfo
    return (
        url,
        f"{member:x}",
        response.version,
        response.storageVersion,
        format_size(response.dbSize, decimal=True),
        format_size(response.dbSizeInUse, decimal=True),
        f"{unused:.0%}",
        format_size(response.dbSizeQuota, decimal=True),
        str(member == response.leader).lower(),
        str(response.isLearner).lower(),
        str(response.raftTerm),
        str(response.raftIndex),
        str(response.raftAppliedIndex),
        ", ".join(response.errors),
        downgrade.targetVersion if downgrade is not None else "",
        str(downgrade is not None and downgrade.enabled).lower(),
    )
