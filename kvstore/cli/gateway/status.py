"""``kvstore gateway status``: show services, instances and gateways."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

import click
import msgspec

from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.output import write_line, write_table
from kvstore.cli.common.param_types import encoded
from kvstore.cli.gateway.permissions import read_prefixes, reading
from kvstore.cli.services.health import Verdict, read_health, report_health, write_service_table
from kvstore.client import Client, Item, KvError, Store, is_transient
from kvstore.client.discovery.gateway_status import (
    Gateway,
    gateways,
    instance_states,
    wait_gateways,
)
from kvstore.client.discovery.registry import Lookup
from kvstore.client.lowlevel import KeyOperations, run
from kvstore.client.models import item_of, range_of
from kvstore.errors import ErrorKind
from kvstore.routes.parsing.document_types import READERS, name_of, validation_error
from kvstore.routes.parsing.last_known_good import last_valid_value
from kvstore.routes.parsing.route_parser import changed_routes
from kvstore.routes.parsing.stored_issuers import void_grants
from kvstore.routes.reach.inheritance import inherited_rules
from kvstore.routes.services.instances import (
    InvalidInstance,
    ServiceInstance,
    names_of,
    read_instance,
)
from kvstore.routes.table.table import RoutingTable
from kvstore.tools.common.readable import readable_ranges
from kvstore.tools.common.retry import print_status
from kvstore.types import HEALTH_EJECTED, HEALTH_FAILING, HEALTH_STARTING, KeyValue
from kvstore.types.load_options import ignored_options
from kvstore.types.prefixes import GATEWAYS_TEXT, ISSUERS_TEXT, ROUTES_TEXT, SERVICES, SERVICES_TEXT
from kvstore.types.recent_traffic import TrafficReport, recent_traffic
from kvstore.util.quoting import escape_text, some_of

LATE_SECONDS: Final = 2.0
"""Gateways report most changes once per second; one that takes longer than this is behind."""


class Status(msgspec.Struct, frozen=True):
    """The output of ``kvstore gateway status``.

    Attributes:
        services: The name, available instance count and request rates of each service.
        instances: The service, name, address and state of each instance.
        gateways: The name, address, revision and state of each worker process.
        wrong_documents: Invalid documents, each with its error and the version in effect.
        inherited: The routes that inherit rules, each with the routes that those come from.
        stale: Why the state, read from a single member, may be outdated; empty if it is current.
        warnings: Warnings about issuers without effect.
        health: The members' verdict on each service, or None if it is unknown.
        traffic: The recent requests of each service that had any, and then of its instances.
    """

    revision: int
    services: list[dict[str, Any]]
    instances: list[dict[str, Any]]
    gateways: list[dict[str, Any]]
    wrong_documents: list[dict[str, str]]
    inherited: list[dict[str, Any]] = []
    stale: str = ""
    warnings: list[str] = []
    health: list[Verdict] | None = None
    traffic: list[dict[str, Any]] = []


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("service", required=False)
@client_command
def status(client: Client, service: str | None) -> int:
    """Show services, instances and gateways.

    With SERVICE, show only that service. A gateway is behind if it has not applied the latest
    change. Invalid documents are listed with their error and the version that is in effect instead.
    Routes that inherit another route's allow are listed too.

    Services and instances that had requests in the gateways' last minute are listed with their
    rate, their share of errors, and the median and 95th percentile of their latency.

    A gateway that loses the store keeps serving, but leaves the list within 5 seconds. A listed one
    is stale if it can write its status but cannot follow changes. While the store has no leader,
    the last state of one member is printed, all gateways are stale, and the exit code is 1.
    """
    try:
        report = _collect(Store(client.transport), service)
    except KvError as error:
        if not is_transient(error):
            raise
        report = _collect_stale(client, service, error)
        print_status(f"the store is unavailable, so this state may be outdated: {report.stale}")
    else:
        prefix = SERVICES if service is None else SERVICES + encoded(service) + b"/"
        report = msgspec.structs.replace(report, health=read_health(client, prefix))
    if current_options().write_out == "json":
        write_line(msgspec.json.encode(report))
    else:
        if report.services:
            write_service_table(list(report.services[0]), report.services, report.health)
        else:
            report_health(report.health)
        traffic = list(map(_traffic_cells, report.traffic))
        for rows in (report.instances, traffic, report.gateways, report.wrong_documents):
            if rows:
                write_table(list(rows[0]), [row.values() for row in rows])
        if report.inherited:
            write_table(
                ["route", "inherits the allow of", "requests"],
                [
                    [it["route"], some_of(it["from"]), "all" if it["whole"] else "some"]
                    for it in report.inherited
                ],
            )
        if not report.gateways:
            print(
                "no gateways are running, or none can reach the store and write to gateway/members/"
            )
        for warning in report.warnings:
            click.echo(f"warning: {escape_text(warning)}", err=True)
    return int(bool(report.stale))


def _collect(store: Store, service: str | None) -> Status:
    stored = read_prefixes(store, (SERVICES_TEXT, *READERS), is_routing=True)
    newest = {
        prefix: max((item.revision for item in items), default=0)
        for prefix, items in stored.items()
    }

    def is_current(gateway: Gateway) -> bool:
        return all(gateway.has_applied(*each) for each in newest.items())

    def state(gateway: Gateway) -> str:
        if gateway.stale:
            return f"stale: {gateway.stale}"
        kept = f"; keeps {', '.join(gateway.kept)} after expiry" if gateway.kept else ""
        return ("current" if is_current(gateway) else "behind") + kept

    with reading(GATEWAYS_TEXT):
        run(wait_gateways(store.transport, is_current, store.transport.clock() + LATE_SECONDS))
    running, revision = run(gateways(store.transport))
    lookups = [
        Lookup(store.transport, *part, revision=revision)
        for part in readable_ranges(store, SERVICES_TEXT)
    ]
    stored[SERVICES_TEXT] = [item for lookup in lookups for item in run(lookup.all())]
    statuses = {key: each for lookup in lookups for key, each in lookup.statuses.items()}
    in_effect = partial(_in_effect, store, running=running)
    return _status(revision, stored, statuses, running, service, state, in_effect)


def _collect_stale(client: Client, service: str | None, error: KvError) -> Status:
    """Build the status from serializable reads, which need no leader."""
    stored, revision = {}, 0
    for prefix in (SERVICES_TEXT, *READERS, GATEWAYS_TEXT):
        try:
            response = client.get(*range_of(prefix), serializable=True)
        except KvError as failure:
            # Finding the ranges that the user may read needs a leader.
            raise error if ErrorKind.PERMISSION_DENIED.matches(failure) else failure from None
        stored[prefix] = [item_of(kv) for kv in response.kvs]
        revision = response.header.revision if response.header else revision
    running = [gateway for item in stored[GATEWAYS_TEXT] if (gateway := Gateway.of(item))]
    state = "stale: the store is unavailable"
    report = _status(revision, stored, {}, running, service, lambda _: state, lambda _: "unknown")
    return msgspec.structs.replace(report, stale=error.message)


def _status(
    revision: int,
    stored: Mapping[str, Sequence[Item]],
    statuses: Mapping[bytes, str],
    running: Sequence[Gateway],
    service: str | None,
    state: Callable[[Gateway], str],
    in_effect: Callable[[bytes], str],
) -> Status:
    entries = {
        item.key_bytes: read_instance(item.key_bytes, item.value) for item in stored[SERVICES_TEXT]
    }
    registrations = [
        KeyValue(item.key_bytes, item.created, value=item.value) for item in stored[SERVICES_TEXT]
    ]
    health = instance_states(running, registrations, statuses)
    instances = [
        row
        for key, entry in entries.items()
        if service in (None, (row := _instance(key, entry, health[key], running))["service"])
    ]
    rows = [
        {
            "gateway": gateway.name,
            "address": gateway.address,
            "revision": max(gateway.revisions.values(), default=0),
            "state": state(gateway),
            "requests/s": round(sum(rate for rate, _ in gateway.rates.values()), 1),
        }
        for gateway in running
    ]
    invalid = [
        {
            "document": name_of(item.key_bytes.decode(errors="replace")),
            "problem": problem,
            "in_effect": in_effect(item.key_bytes),
        }
        for prefix in READERS
        for item in stored[prefix]
        if (problem := validation_error(item.key_bytes, item.value))
    ]
    services = _services(instances, running)
    routes = changed_routes({item.key_bytes: item.value for item in stored[ROUTES_TEXT]})[0]
    table = RoutingTable().with_routes(routes)
    void = void_grants({item.key_bytes: item.value for item in stored[ISSUERS_TEXT]})
    warnings = [f"{name_of(ISSUERS_TEXT + name)}: {reason}" for name, reason in void.items()]
    inherited = _inherited(table, service)
    traffic = list(_traffic(instances, running, service))
    return Status(
        revision, services, instances, rows, invalid, inherited, warnings=warnings, traffic=traffic
    )


def _traffic(
    instances: Sequence[Mapping[str, Any]], running: Sequence[Gateway], only: str | None
) -> Iterator[dict[str, Any]]:
    processes = [
        TrafficReport(each.rates, recent=each.recent, omits_recent=each.omits_recent)
        for each in running
    ]
    names = {(row["service"], name) for row in instances for name in ("", row["instance"])}
    # A service without instances still gets requests, which all fail.
    names |= {(name, "") for each in running for name in each.rates if only in (None, name)}
    for service, instance in sorted(names):
        if service and (traffic := recent_traffic(processes, service, instance)):
            yield {"service": service, "instance": instance, **msgspec.structs.asdict(traffic)}


def _traffic_cells(row: Mapping[str, Any]) -> dict[str, Any]:
    def latency(milliseconds: float | None) -> str:
        if milliseconds is None:
            return "-"
        return f"{milliseconds:.{1 if milliseconds < 10 else 0}f} ms"

    return {
        "service": row["service"],
        "instance": row["instance"] or "(all)",
        "requests/s": f"{row['requests_per_second']:g}{' (partial)' if row['is_partial'] else ''}",
        "errors": f"{row['error_share']:.1%}",
        "median": latency(row["median_ms"]),
        "p95": latency(row["p95_ms"]),
    }


def _inherited(table: RoutingTable, service: str | None) -> list[dict[str, Any]]:
    rows: dict[str, dict[str, Any]] = {}
    for name, source, is_whole in inherited_rules(table):
        if service is None or service in table.routes.by_name[name].services:
            row = rows.setdefault(name, {"route": name, "from": [], "whole": False})
            row["from"].append(source)
            row["whole"] |= is_whole
    return list(rows.values())


def _in_effect(store: Store, key: bytes, running: Sequence[Gateway]) -> str:
    """Describe which version of an invalid document the gateways use."""
    if run(last_valid_value(KeyOperations(store.transport), key)) is not None:
        return "last valid version"
    count = sum(key.decode(errors="replace") in gateway.fallbacks for gateway in running)
    if count:
        return f"last valid version in {count} of {len(running)} processes; none in new gateways"
    return "none: its requests are rejected"


def _instance(
    key: bytes,
    entry: ServiceInstance | InvalidInstance,
    health: str,
    running: Sequence[Gateway],
) -> dict[str, Any]:
    name = key.decode(errors="replace")
    if isinstance(entry, InvalidInstance):
        try:
            service, instance = names_of(key)
        except ValueError:
            service, instance = "", name
        state = f"unreadable: {entry.reason}"
        return {"service": service, "instance": instance, "address": "", "state": state}
    in_flight = sum(gateway.requests_to(name) for gateway in running)
    ejecting = [each for each in running if each.avoids(name)]
    ejections = f"ejected by {len(ejecting)} of {len(running)} processes"
    faults = [gateway.faults[name] for gateway in running if name in gateway.faults]
    state = "up"
    if entry.draining:
        state = (
            f"draining, {in_flight} requests in flight" if in_flight else "draining, no requests"
        )
    elif not entry.weight:
        state = "disabled: its weight is 0"
    elif health in (HEALTH_FAILING, HEALTH_EJECTED):
        state = f"failed, {ejections}" if ejecting else "failed its health check"
    elif health == HEALTH_STARTING:
        state = "starting: awaiting its first health check"
    elif ejecting:
        state = f"up, but {ejections}"
    elif not health and any(gateway.is_truncated for gateway in running):
        state = "unknown: too many instances are failing or starting to report"
    elif faults:
        state = "up, but its last request failed"
    if faults and state.startswith(("up", "failed")):
        state += f": {faults[0]}"
    return {
        "service": entry.service,
        "instance": entry.name,
        "address": entry.address,
        "state": "; ".join([state, *ignored_options(entry.metadata)]),
    }


def _services(
    instances: Sequence[Mapping[str, Any]], running: Sequence[Gateway]
) -> list[dict[str, Any]]:
    up = Counter(row["service"] for row in instances if row["state"].startswith("up"))
    rows = []
    for name in dict.fromkeys(row["service"] for row in instances):
        rates = [gateway.rates.get(name, (0.0, 0.0)) for gateway in running]
        rows.append(
            {
                "service": name,
                "up": up[name],
                "requests/s": round(sum(rate for rate, _ in rates), 1),
                "errors/s": round(sum(errors for _, errors in rates), 1),
            }
        )
    return rows
