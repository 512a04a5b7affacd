"""Dry runs: how a gateway would handle a request, computed from the store's contents.

Shared by ``kvstore gateway explain`` and the nodes' ``/v1/gateway`` API. Throughout, ``stored``
maps the relevant keys under ``services/`` and ``gateway/`` to their values.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

import msgspec

from kvstore.client.discovery.gateway_status import Gateway, instance_states
from kvstore.errors import ConfigError
from kvstore.routes.callers.auth_service import AuthService
from kvstore.routes.callers.authenticator import Authenticator, KeyRefresh
from kvstore.routes.callers.consumer import Consumer, read_consumer
from kvstore.routes.callers.issuers import read_issuer
from kvstore.routes.callers.passwords import PasswordCache, PasswordCheck
from kvstore.routes.errors import GatewayError
from kvstore.routes.explain import STARTING, Explanation, PlannedCheck, auth_service_user, explain
from kvstore.routes.hidden_services import HiddenServices, Readable
from kvstore.routes.parsing.document_types import validation_error
from kvstore.routes.parsing.invalid_routes import scan_route
from kvstore.routes.parsing.last_known_good import last_valid_value
from kvstore.routes.parsing.route_parser import changed_routes, read_route
from kvstore.routes.parsing.stored_issuers import invalid_auth_services, valid_auth_services
from kvstore.routes.path_normalization import (
    PathError,
    parts_of,
    slash_spellings,
    split_target,
    with_slashes,
)
from kvstore.routes.reach.conflicts import route_conflicts
from kvstore.routes.reach.inheritance import inherited_rules
from kvstore.routes.route_index import RouteIndex
from kvstore.routes.services.instances import read_instance
from kvstore.routes.services.short_hosts import read_short_hosts
from kvstore.routes.table.matchers import host_of, shown
from kvstore.routes.table.routes import GatewayRoute
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.errors import HttpError
from kvstore.shared.http.head_parser import read_request
from kvstore.shared.http.request_head import RequestHead
from kvstore.types import HEALTH_EJECTED, HEALTH_FAILING, HEALTH_STARTING, KeyValue
from kvstore.types.prefixes import (
    CONSUMERS,
    CONSUMERS_TEXT,
    ISSUERS,
    ISSUERS_TEXT,
    ROUTES,
    ROUTES_TEXT,
    SERVICES,
)

if TYPE_CHECKING:
    from kvstore.routes.parsing.last_known_good import Versions

type Stored = dict[bytes, bytes]
type AuthResult = Consumer | GatewayError | None

LISTED_MAX: Final = 100
"""The number of unrelated routes for which a member's explanation gives a reason."""

_NO_KEYS: Final = (
    "This API does not fetch issuer keys. Specify the consumer instead, or run 'kvstore gateway "
    "explain'."
)


def build_request_head(method: str, url: str, headers: Sequence[str]) -> RequestHead:
    """Build the request head that a gateway would receive.

    Raises:
        ConfigError: The request is malformed.
    """
    try:
        parts = urlsplit(url)
    except ValueError as error:
        raise ConfigError(f"invalid URL: {error}") from error
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    lines = [f"{method} {target} HTTP/1.1", *headers]
    if not any(line.lower().startswith("host:") for line in headers):
        lines.insert(1, f"Host: {parts.netloc.rpartition('@')[2]}")
    if any("\n" in line or "\r" in line for line in lines):
        raise ConfigError("the method, URL and headers must not contain line breaks")
    raw = "".join([f"{line}\r\n" for line in (*lines, "")]).encode("utf-8", "surrogateescape")
    try:
        return read_request(raw).head
    except HttpError as error:
        raise ConfigError(f"gateways would respond with {error.status}: {error}") from error


def document_errors(stored: Stored) -> dict[bytes, str]:
    """Return the error of each invalid document, by key."""
    errors = {
        key: validation_error(key, value)
        for key, value in stored.items()
        if not key.startswith(SERVICES)
    }
    return {key: problem for key, problem in errors.items() if problem}


async def apply_fallbacks(
    db: Versions, stored: Stored, invalid: Mapping[bytes, str], revision: int
) -> dict[bytes, str]:
    """Replace each invalid route with its last valid version, as gateways do.

    Returns:
        Each document's error and whether an earlier version applies. Documents without a valid
        version stay in ``stored``, so that ``build_table`` blocks the requests they might match.
    """
    notes = {}
    for key, problem in invalid.items():
        value = await last_valid_value(db, key, revision)
        if value is not None:
            stored[key] = value
        fallback = (
            "no version is in effect" if value is None else "its last valid version is in effect"
        )
        notes[key] = f"{problem} ({fallback})"
    return notes


def build_table(stored: Stored, short_hosts: bytes | None = None) -> RoutingTable:
    """Build the routing table that a gateway would have, given the value of ``SHORT_HOSTS``."""
    instances = {
        key: read_instance(key, value) for key, value in stored.items() if key.startswith(SERVICES)
    }
    routes = changed_routes(stored)[0]
    table = RoutingTable().with_instances(instances).with_routes(routes)
    table = table.with_auth_services(valid_auth_services(stored), invalid_auth_services(stored))
    for key, value in stored.items():
        name = key.decode(errors="replace")
        if name.startswith(ROUTES_TEXT) and name.removeprefix(ROUTES_TEXT) not in routes:
            table = table.with_invalid(name.removeprefix(ROUTES_TEXT), scan_route(value))
    return table.with_short_hosts(read_short_hosts(short_hosts))


def with_routes_for(
    table: RoutingTable,
    index: RouteIndex,
    head: RequestHead,
    *,
    is_public: bool,
    listed_max: int = LISTED_MAX,
) -> RoutingTable:
    """Add the routes that explain a request to a table, and some of its closest misses."""
    try:
        path = split_target(head.target)[0]
        paths = [parts_of(it) for it in (path, *map(with_slashes, slash_spellings(path)))]
    except PathError:
        paths = [[]]
    host = host_of(head)
    names = index.for_request(host, paths) | index.related(table.routes.by_name.values())
    deciding = table.with_routes(index.select(names))
    called = "" if is_public else deciding.called_host(host)
    decided = deciding.decide(head, 0.0, is_public=is_public, address=None).route
    winners = (
        deciding.routes.find(host, paths[0], head, called),
        deciding.routes.by_name.get(decided),
    )
    # The explanation has their conflicts with other routes.
    names |= index.related([each for each in winners if each])
    misses = heapq.nsmallest(listed_max, index.on_hosts([host]))
    misses += heapq.nsmallest(listed_max, index.routes)
    return table.with_routes(index.select(names.union(list(dict.fromkeys(misses))[:listed_max])))


def unhealthy_instances(stored: Stored, running: Sequence[Gateway]) -> dict[bytes, str]:
    """Return why the running gateways avoid each ejected or starting instance, by key."""
    listed = {name.encode() for each in running for name in (*each.aside, *each.starting)}
    if any(each.omitted for each in running):
        listed = {key for key in stored if key.startswith(SERVICES)}
    instances = [KeyValue(key, 1, value=value) for key, value in stored.items() if key in listed]
    faults = {**gateway.faults for gateway in running}
    reasons = {}
    for key, state in instance_states(running, instances, {}).items():
        if state == HEALTH_STARTING:
            reasons[key] = STARTING
        elif state in (HEALTH_FAILING, HEALTH_EJECTED):
            name = key.decode()
            count = sum(gateway.avoids(name) for gateway in running)
            fault = f" ({faults[name]})" if name in faults else ""
            reasons[key] = (
                f"it is ejected: it failed in {count} of {len(running)} gateway processes{fault}"
            )
    return reasons


def fallback_notes(stored: Stored, running: Sequence[Gateway]) -> list[str]:
    """Describe the documents of which running gateways use another version than a dry run."""
    counts = Counter(*gateway.fallbacks for gateway in running)
    return [
        f"{name}: {count} of {len(running)} gateway processes still use its last valid version, "
        "which is no longer in the store's history; this result applies to gateways without it"
        for name, count in sorted(counts.items())
        if (key := name.encode()) in stored and validation_error(key, stored[key])
    ]


def named_consumer(stored: Stored, name: str) -> Consumer:
    """Return the consumer with the given name, which may be a user of an auth service.

    Raises:
        ConfigError: The consumer does not exist.
    """
    document = stored.get((CONSUMERS_TEXT + name).encode("utf-8", "surrogateescape"))
    if document is None:
        table = RoutingTable().with_auth_services(valid_auth_services(stored))
        if user := auth_service_user(table, name):
            return user[0].consumer(user[1])
        raise ConfigError(f"consumer {name} not found")
    return read_consumer(name, document).consumer


def authenticate(
    stored: Stored, head: RequestHead, now: float, *, is_open: bool, is_delegated: bool = False
) -> AuthResult:
    """Authenticate a request as a gateway would. This blocks while checking a password.

    Issuer keys are not fetched.
    """
    prefixes = CONSUMERS, ISSUERS
    valid = {key: value for key, value in stored.items() if key.startswith(prefixes)}
    invalid = {key: valid.pop(key) for key in document_errors(valid)}
    names = {key.decode(errors="replace"): value for key, value in valid.items()}
    passwords = PasswordCache()
    consumers = Authenticator(
        [
            read_consumer(name.removeprefix(CONSUMERS_TEXT), value)
            for name, value in names.items()
            if name.startswith(CONSUMERS_TEXT)
        ],
        [
            read_issuer(name.removeprefix(ISSUERS_TEXT), value)
            for name, value in names.items()
            if name.startswith(ISSUERS_TEXT)
        ],
        passwords=passwords,
        invalid=invalid,
    )
    while True:
        result = consumers.identify(head, (), now, is_open=is_open, is_delegated=is_delegated)
        if isinstance(result, PasswordCheck):
            passwords.put(result, result.run())
        elif not isinstance(result, KeyRefresh):
            return result
        elif isinstance(result.otherwise, GatewayError) and result.otherwise.status == 503:
            return msgspec.structs.replace(result.otherwise, detail=_NO_KEYS)
        else:
            return result.otherwise


def explain_dry_run(
    table: RoutingTable,
    head: RequestHead,
    named: Consumer | None,
    identify: Callable[[bool, bool], AuthResult],
    unhealthy: Mapping[bytes, str],
    readable: Readable,
    *,
    is_public: bool = False,
) -> tuple[Consumer | None, Explanation]:
    """Return the request's consumer and an explanation of how it would be handled.

    ``identify`` takes whether the route is open, and whether it is delegated to an auth service.
    """
    hidden = HiddenServices(head, readable, is_public=is_public)
    table = hidden.with_placeholders(table)
    decision = table.decide(head, 0.0, is_public=is_public, address=None)
    policy = table.access_policy(decision)
    consumer: AuthResult = named
    if consumer is None and policy is not None:
        is_delegated = bool(table.to_ask(decision))
        consumer = identify(policy.rules is None, is_delegated)
    if isinstance(consumer, GatewayError):
        explanation = explain(table, head, unhealthy=unhealthy, is_public=is_public)
        return None, msgspec.structs.replace(
            hidden.correct(explanation), refusal=consumer, sent=None, auth_service=msgspec.UNSET
        )
    explanation = explain(table, head, consumer=consumer, unhealthy=unhealthy, is_public=is_public)
    return consumer, hidden.correct(explanation)


def describe_routes(stored: Stored) -> list[dict[str, Any]]:
    """Describe each document under ``gateway/routes/`` as a JSON object."""
    routes: dict[str, GatewayRoute] = {}
    described: dict[str, dict[str, Any]] = {}
    for key, value in sorted(stored.items()):
        if not key.startswith(ROUTES):
            continue
        name = key.decode(errors="replace").removeprefix(ROUTES_TEXT)
        try:
            routes[name] = read_route(name, value)
            described[name] = _described(routes[name])
        except ConfigError as error:
            described[name] = {"name": name, "problem": str(error)}
    table = RoutingTable().with_routes(routes).with_auth_services(valid_auth_services(stored))
    for name, route in routes.items():
        if route.policy.rules and (asked := table.auth_services.to_ask([route.policy.rules])):
            described[name]["auth_services"] = [each.name for each in asked]
    for each in inherited_rules(table):
        inherited = {"route": each.source, "whole": each.is_whole}
        described[each.route].setdefault("inherited", []).append(inherited)
    for conflict in route_conflicts(table):
        described[conflict.route].setdefault("warnings", []).append(conflict.message)
    return list(described.values())


def describe_issuers(stored: Stored) -> list[dict[str, Any]]:
    """Describe each document under ``gateway/issuers/`` as a JSON object."""
    described: list[dict[str, Any]] = []
    for key, value in sorted(stored.items()):
        if not key.startswith(ISSUERS):
            continue
        name = key.decode(errors="replace").removeprefix(ISSUERS_TEXT)
        try:
            issuer = read_issuer(name, value)
        except ConfigError as error:
            described.append({"name": name, "problem": str(error)})
            continue
        if isinstance(issuer, AuthService):
            described.append(msgspec.to_builtins(PlannedCheck.of(issuer)))
        else:
            described.append({"name": name, "issuer": issuer.issuer})
    return described


def _described(route: GatewayRoute) -> dict[str, Any]:
    conditions, rules = route.conditions, route.policy.rules
    fields: dict[str, Any] = {
        "name": route.name,
        "hosts": [shown(host) for host in conditions.hosts],
        "path": conditions.path.text,
        "methods": sorted(shown(method) for method in conditions.methods),
        "headers": [f"{shown(header)}: {shown(text)}" for header, text in conditions.headers],
        "targets": [
            {"service": target.service, "version": target.version, "weight": target.weight}
            for target in route.targets
        ],
    }
    if route.is_by_name:
        fields["by_name"] = True
    if route.addresses:
        fields["addresses"] = list(route.addresses.networks)
    if route.respond:
        fields["responds"] = route.respond.status
    if route.admits_anyone:
        fields["anyone"] = True
    if rules is not None:
        fields["consumers"], fields["groups"] = sorted(rules.consumers), sorted(rules.groups)
    return fields
