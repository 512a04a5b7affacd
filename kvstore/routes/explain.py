"""Explanations of routing decisions.

The routing table decides with lookups. This module checks each route and instance individually so
that it can give a reason for each. Tests verify that the two agree.
"""

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from kvstore.client.discovery.registry import TCP
from kvstore.routes.callers.auth_service import AuthService, several_services_error
from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.callers.headers import ReservedHeaders
from kvstore.routes.errors import GatewayError
from kvstore.routes.headers.request_headers import forwarded_request_headers
from kvstore.routes.headers.response_edits import NOT_ON_OWN_RESPONSES, response_edits
from kvstore.routes.headers.response_headers import HeaderEdits
from kvstore.routes.path_normalization import PathError, parts_of, split_target
from kvstore.routes.reach.conflicts import route_conflicts
from kvstore.routes.services.instances import InvalidInstance, ServiceInstance, sticky_distance
from kvstore.routes.table.availability import by_name_advice, unavailable_error
from kvstore.routes.table.cors import preflight_of
from kvstore.routes.table.matchers import host_of, shown
from kvstore.routes.table.policy import Decision, Rules
from kvstore.routes.table.routes import GatewayRoute, RouteTarget
from kvstore.routes.table.table import RouteResponse, RoutingTable, inherited_by
from kvstore.shared.http.request_head import RequestHead
from kvstore.types.prefixes import SERVICES, SERVICES_TEXT

LINES_MAX: Final = 20
"""The maximum number of routes or instances in the text output."""

STARTING: Final = "it awaits its first health check"
"""The reason for an instance that gets requests only if no other is healthy."""

_PRECEDENCE: Final = (
    "its host is more specific",
    "its path is more specific",
    "it matches more headers",
    "it specifies methods",
    "its name sorts first",
)


class Reason(msgspec.Struct, frozen=True, gc=False):
    """The verdict on one route or instance.

    Attributes:
        why_not: Why it was not selected, or empty if it is eligible.
    """

    name: str
    why_not: str
    address: str = ""


class Sent(msgspec.Struct, frozen=True, gc=False):
    """The request that the instance would receive.

    Attributes:
        headers: The other header lines.
        without: The names of the removed headers.
    """

    method: str
    target: str
    host: str
    headers: tuple[str, ...] = ()
    without: tuple[str, ...] = ()


class ResponseHeaders(msgspec.Struct, frozen=True, gc=False):
    """The gateway's changes to the response.

    Attributes:
        headers: The header lines that it adds.
        without: The names of the instance's headers that it removes and does not replace.
    """

    headers: tuple[str, ...] = ()
    without: tuple[str, ...] = ()


class Share(msgspec.Struct, frozen=True, gc=False):
    """One of the route's targets.

    Attributes:
        version: The required instance version, or empty for any.
        percent: The target's current share of requests that are not routed by header.
        headers: Requests with these headers always go to this target.
    """

    service: str
    version: str
    percent: float
    headers: tuple[str, ...]


class InheritedRule(msgspec.Struct, frozen=True, gc=False):
    """Another route's ``allow`` that the request must pass.

    Attributes:
        callers: The consumers and groups that it allows.
    """

    route: str
    callers: tuple[str, ...]


class PlannedCheck(msgspec.Struct, frozen=True, gc=False):
    """The check that the gateway would send to an auth service. The rest assumes that it admits.

    Attributes:
        name: The name of the issuer document.
        headers: The names of the headers that it passes to the instance.
    """

    name: str
    service: str
    path: str
    groups: tuple[str, ...]
    headers: tuple[str, ...]

    @classmethod
    def of(cls, auth_service: AuthService) -> PlannedCheck:
        """Describe the checks of an auth service."""
        headers = tuple(sorted(name.decode() for name in auth_service.headers))
        path = auth_service.path.decode()
        return cls(auth_service.name, auth_service.service, path, auth_service.groups, headers)


class Explanation(msgspec.Struct, frozen=True, gc=False):
    """An explanation of how the gateway handles a request.

    Attributes:
        refusal: The gateway's own response, or None if the request is forwarded.
        routes: All routes, starting with the match and then the closest misses.
        callers: The consumers and groups that the route allows, or empty if it names none.
        instances: The instances of the relevant services.
        sent: The forwarded request, or None.
        warnings: The response behind a denial, the route's conflicts, the networks that it assumes
            the client to be in, and a version that yields its share.
        auth_service: The check, if the request needs one.
        inherited: The rules of other routes, if any cover the request.
        hidden: The services involved that the user may not read, if any. The rest assumes that they
            have instances. Without ``service`` and ``refusal``, it is unknown whether they exist.
    """

    route: str
    service: str
    refusal: GatewayError | None
    routes: tuple[Reason, ...]
    callers: tuple[str, ...]
    shares: tuple[Share, ...]
    instances: tuple[Reason, ...]
    sent: Sent | None
    response: ResponseHeaders = ResponseHeaders()
    warnings: tuple[str, ...] = ()
    auth_service: PlannedCheck | msgspec.UnsetType = msgspec.UNSET
    inherited: tuple[InheritedRule, ...] | msgspec.UnsetType = msgspec.UNSET
    hidden: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET


_PER_REQUEST_HEADERS: Final = (
    "X-Forwarded-For: the client's address",
    "X-Forwarded-Proto: http or https, as used by the client",
    "X-Request-Id, traceparent: from the trace context",
)
"""Placeholders for the headers that vary per request."""


def explain(
    table: RoutingTable,
    head: RequestHead,
    draw: float = 0.0,
    *,
    consumer: Consumer | None = None,
    unhealthy: Mapping[bytes, str] | None = None,
    is_public: bool = False,
) -> Explanation:
    """Explain how a request would be handled, given why each ``unhealthy`` key is avoided."""
    decision = table.decide(head, draw, is_public=is_public, address=None)
    routes = _routes(table, head, decision, is_public=is_public)
    if isinstance(decision, GatewayError) and decision.route in table.invalid:
        blocked = f"the invalid route {decision.route} may take precedence"
        routes = tuple(Reason(route.name, route.why_not or blocked) for route in routes)
    matched = routes[0].name if routes and not routes[0].why_not else ""
    rules = table.routes.by_name[matched].policy.rules if matched else None
    shares = _shares(table, route_targets(table, matched, head, is_public=is_public))
    service, rejection, sent = "", None, None
    asked, consumer = _delegation(table, decision, consumer)
    denial = _check_error(table, asked) or table.denial(decision, consumer, is_public=is_public)
    warnings = [each.message for each in route_conflicts(table, {matched, decision.route})]
    warnings += _address_notes(table, decision)
    if isinstance(decision, GatewayError):
        rejection = denial or decision
        if denial:
            note = f"allowed clients get {decision.status}: {decision.title}. {decision.detail}"
            warnings.insert(0, note)
        services = dict.fromkeys(share.service for share in shares) or _called(table, head)
        instances = [*_instances(table, name, None, {}, shares) for name in services]
    else:
        service = decision.service
        decision, notes = _with_working_version(decision, unhealthy or {})
        warnings = [*notes, *warnings]
        instances = list(_instances(table, service, decision, unhealthy or {}, shares))
        if denial:
            rejection = denial
        else:
            reserved = ReservedHeaders(decision.policy.without, decision.policy.passed)
            lines = forwarded_request_headers(head, decision, consumer, reserved)
            if isinstance(lines, GatewayError):
                rejection = lines
            else:
                sent = _sent(decision, head, lines + decision.path_headers)
    return Explanation(
        matched,
        service,
        rejection,
        routes,
        _allowed(rules),
        shares,
        tuple(instances),
        sent,
        _response_headers(table, decision, head),
        tuple(warnings),
        PlannedCheck.of(asked[0]) if len(asked) == 1 else msgspec.UNSET,
        tuple(InheritedRule(it, _allowed(table.allow_of(it))) for it in inherited_by(decision))
        or msgspec.UNSET,
    )


def route_targets(
    table: RoutingTable, name: str, head: RequestHead, *, is_public: bool
) -> tuple[RouteTarget, ...]:
    """Return the targets that a request's route chooses from. It may keep another route's."""
    route = table.routes.by_name.get(name)
    if route is None or route.respond:
        return ()
    parts = parts_of(split_target(head.target)[0])
    return table.narrowed(route, host_of(head), parts, head, is_public=is_public).targets


def _address_notes(table: RoutingTable, decision: Decision | GatewayError) -> Iterator[str]:
    for name in decision.limited_by if isinstance(decision, (Decision, RouteResponse)) else ():
        addresses = table.routes.by_name[name].addresses
        assert addresses is not None, "only addresses limit a request"
        yield (
            f"this assumes a client in {' or '.join(addresses.networks)}; the addresses of route "
            f"{name} deny all others with 403"
        )


def _delegation(
    table: RoutingTable, decision: Decision | GatewayError, consumer: Consumer | None
) -> tuple[tuple[AuthService, ...], Consumer | None]:
    """Return the auth services that a request needs, and its consumer if the only one admits it."""
    source, subject = "", "SUBJECT"
    if consumer is not None and (user := auth_service_user(table, consumer.name)):
        # Such a user has no credential that the gateway knows.
        source, subject, consumer = user[0].name, user[1], None
    asked = table.to_ask(decision, consumer)
    if len(asked) != 1:
        return asked, consumer
    if source not in ("", asked[0].name):
        return asked, None
    passed = tuple((name, b"from the auth service") for name in sorted(asked[0].headers))
    secrets = consumer.secrets if consumer else frozenset()
    return asked, asked[0].consumer(subject, secrets, passed=passed)


def auth_service_user(table: RoutingTable, name: str) -> tuple[AuthService, str] | None:
    """Return the auth service and the subject of a consumer such as ``sso:ada``."""
    source, colon, subject = name.partition(":")
    auth_service = table.auth_services.by_name.get(source) if colon else None
    return (auth_service, subject) if auth_service else None


def _check_error(table: RoutingTable, asked: tuple[AuthService, ...]) -> GatewayError | None:
    """Return the error of a request whose check cannot be sent."""
    if len(asked) > 1:
        return several_services_error(asked)
    if asked and not table.services.instances(asked[0].service):
        reason = unavailable_error(table.services, [RouteTarget(asked[0].service)]).detail
        return GatewayError(503, f"Auth service {asked[0].name} is unavailable", reason)
    return None


def _with_working_version(
    decision: Decision, unhealthy: Mapping[bytes, str]
) -> tuple[Decision, list[str]]:
    """Avoid the versions whose instances are all unhealthy, and return a note for each."""
    working, notes = [], []
    for instances in (decision.instances, *(each for _, each in decision.other_versions)):
        if all(SERVICES + f"{it.service}/{it.name}".encode() in unhealthy for it in instances):
            version = instances[0].version
            notes.append(f"version {version} has no healthy instance, so the others get its share")
        else:
            working.append(instances)
    if not working:
        return decision, []
    return msgspec.structs.replace(decision, instances=working[0]), notes


def _response_headers(
    table: RoutingTable, decision: Decision | GatewayError, head: RequestHead
) -> ResponseHeaders:
    edits = response_edits(table.routes.by_name.get(decision.route), head) or HeaderEdits()
    if isinstance(decision, GatewayError):
        edits = HeaderEdits(lines=NOT_ON_OWN_RESPONSES.apply(edits.apply(decision.lines)))
    lines = edits.lines
    added = {line.partition(b":")[0] for line in lines.splitlines()}
    return ResponseHeaders(
        tuple(line.decode("utf-8", "replace") for line in lines.splitlines()),
        tuple(name.decode() for name in sorted(edits.removed - added)),
    )


def _allowed(rules: Rules | None) -> tuple[str, ...]:
    if rules is None:
        return ()
    return (*sorted(rules.consumers), *(f"the group {name}" for name in sorted(rules.groups)))


def _routes(
    table: RoutingTable, head: RequestHead, decision: Decision | GatewayError, *, is_public: bool
) -> tuple[Reason, ...]:
    try:
        parts = parts_of(split_target(head.target)[0])
    except PathError:
        return ()
    host = host_of(head)
    named = "" if is_public else table.called_host(host)
    preflight = preflight_of(head) if head.method == b"OPTIONS" else None
    if preflight and (decided := table.routes.by_name.get(decision.route)):
        announced = table.routes.announced(host, parts, head, preflight)
        if decided.policy.cors and table.routes.find(host, parts, announced, named) is decided:
            head = announced
    matching: list[tuple[tuple[object, ...], str]] = []
    others: list[tuple[int, str, str]] = []
    for route in table.routes.by_name.values():
        if route.is_by_name:
            continue
        conditions = route.conditions
        passed, why_not = conditions.failing(host, parts, head)
        if named and not (
            why_not or conditions.hosts or named.lower() in map(str.lower, route.services)
        ):
            why_not = f"it has no host, and {shown(host)} names the service {named}"
        if why_not:
            others.append((-passed, route.name, why_not))
        else:
            headers, methods = conditions.rest_rank()
            rank = (conditions.host_rank(host), conditions.path.rank(), headers, methods)
            matching.append(((*rank, route.name), route.name))
    matching.sort()
    matches = [
        Reason(name, _precedence(matching[0], rank) if index else "")
        for index, (rank, name) in enumerate(matching)
    ]
    best = table.routes.by_name[matches[0].name] if matches else None
    if is_public and best and best.is_internal_host(host, table.services.suffix):
        internal = f"a public address does not serve the internal host {shown(host)}"
        matches = [Reason(match.name, internal) for match in matches]
    called = table.called(host, parts)[0]
    for name, route in sorted(table.routes.by_name.items()):
        if route.is_by_name and called in route.services:
            matches.append(Reason(name, _why_not_by_name(table, route, best, is_public=is_public)))
        elif route.is_by_name:
            others.append((0, name, f"it requires a call by name to {route.targets[0].service}"))
    return (*matches, *(Reason(name, why_not) for _, name, why_not in sorted(others)))


def _why_not_by_name(
    table: RoutingTable, route: GatewayRoute, match: GatewayRoute | None, *, is_public: bool
) -> str:
    """Return why a route does not apply to a call by name to its service, or an empty string."""
    service = route.targets[0].service
    if is_public:
        return "a public address does not serve calls by name"
    if match is not None:
        return f"{match.name} takes precedence: routes with by_name come last"
    if (first := table.routes.for_calls[service]) is not route:
        return f"{first.name} takes precedence: {_PRECEDENCE[-1]}"
    if closing := table.routes.closing_route(service):
        return f"route {closing} restricts access to {service}, so it needs its own allow"
    return ""


def _precedence(first: tuple[tuple[object, ...], str], rank: tuple[object, ...]) -> str:
    reason = next(
        text for text, one, other in zip(_PRECEDENCE, first[0], rank, strict=True) if one != other
    )
    return f"{first[1]} takes precedence: {reason}"


def _shares(table: RoutingTable, targets: tuple[RouteTarget, ...]) -> tuple[Share, ...]:
    weights = [
        target.weight if table.services.instances(target.service, target.version) else 0
        for target in targets
    ]
    return tuple(
        Share(
            target.service,
            target.version,
            100 * weight / (sum(weights) or 1),
            tuple(f"{shown(name)}: {shown(value)}" for name, value in target.headers),
        )
        for target, weight in zip(targets, weights, strict=True)
    )


def _called(table: RoutingTable, head: RequestHead) -> list[str]:
    try:
        parts = parts_of(split_target(head.target)[0])
    except PathError:
        return []
    return [table.called(host_of(head), parts)[0]]


def _instances(
    table: RoutingTable,
    service: str,
    decision: Decision | None,
    unhealthy: Mapping[bytes, str],
    shares: tuple[Share, ...],
) -> Iterator[Reason]:
    known = table.services.by_name.get(service)
    entries = dict(known.entries.items()) if known else {}
    chosen = decision.instances if decision else ()
    names = {instance.name for instance in chosen}
    faults = {
        key: unhealthy.get(key, "")
        for key, entry in entries.items()
        if isinstance(entry, ServiceInstance) and entry.name in names
    }
    if all(faults.values()):
        faults = {key: "" if fault == STARTING else fault for key, fault in faults.items()}
    pinned = None
    if decision and (affinity := decision.affinity) is not None:
        eligible = [
            entry
            for key, entry in entries.items()
            if isinstance(entry, ServiceInstance) and faults.get(key) == ""
        ]
        pinned = min(eligible, key=lambda each: sticky_distance(each, affinity), default=None)
    for key, entry in entries.items():
        if isinstance(entry, InvalidInstance):
            yield Reason(key.decode("utf-8", "replace"), entry.reason)
            continue
        why_not = ""
        if entry.draining:
            why_not = "it is draining"
        elif not entry.weight:
            why_not = "its weight is 0"
        elif entry.protocol == TCP:
            why_not = "its protocol is tcp, which the gateway does not proxy"
        elif chosen and entry.name not in names:
            why_not = f"its version is {entry.version or 'unknown'}, not {chosen[0].version}"
        elif shares and not chosen:
            why_not = _why_untargeted(entry, shares)
        elif faults.get(key):
            why_not = faults[key]
        elif pinned and entry is not pinned:
            why_not = f"the route is sticky, and pins this client to {pinned.name}"
        yield Reason(entry.name, why_not, entry.address)


def _why_untargeted(instance: ServiceInstance, shares: tuple[Share, ...]) -> str:
    """Return why a route gives an available instance no share, or an empty string."""
    own = [share for share in shares if share.service == instance.service]
    matching = [share for share in own if share.version in ("", instance.version)]
    if not matching:
        versions = " or ".join(share.version for share in own)
        return f"its version is {instance.version or 'unknown'}, not {versions}"
    return "" if any(share.percent for share in matching) else "its target's weight is 0"


def _sent(decision: Decision, head: RequestHead, lines: bytes) -> Sent:
    host, *headers = lines.decode("utf-8", "replace").split("\r\n")[:-1]
    passed = {header.partition(":")[0].lower() for header in headers} | {"host"}
    names = {name.decode("latin-1") for name, _ in head.headers}
    return Sent(
        head.method.decode("latin-1"),
        decision.target.decode("latin-1"),
        host.partition(": ")[2],
        (*headers, *_PER_REQUEST_HEADERS),
        tuple(sorted(names - passed)),
    )


def as_text(explanation: Explanation) -> str:
    """Format an explanation for a terminal."""
    lines = []
    if error := explanation.refusal:
        lines.append(f"{error.status}: {error.title}. {error.detail}")
    if hidden := explanation.hidden or ():
        needed = " and ".join(f"{SERVICES_TEXT}{name}/" for name in hidden)
        lines.append(
            f"you may not see this: whether service {' or '.join(hidden)} has instances; "
            f"it needs read permission on {needed}"
        )
    if not (error or explanation.service):
        lines.append("no route matches, so gateways respond with 404 unless such a service exists")
    elif not error:
        source = f"route {explanation.route}" if explanation.route else "service name"
        condition = ", if an instance is available" if hidden else ""
        lines.append(f"forwarded to service {explanation.service} by {source}{condition}")
        if not explanation.route:
            lines.append(f"to change the default settings, {by_name_advice(explanation.service)}")
        if not hidden and all(reason.why_not for reason in explanation.instances):
            lines.append("all instances have failed, so gateways try them anyway")
    if explanation.callers:
        lines.append(f"allowed: {' or '.join(explanation.callers)}")
    lines += [
        f"inherited from route {rule.route}: only {' or '.join(rule.callers)}"
        for rule in explanation.inherited or ()
    ]
    if isinstance(check := explanation.auth_service, PlannedCheck):
        lines += [
            f"auth service: {check.name}, which was not asked; this result assumes that it admits",
            f"  check: GET {check.path} on service {check.service}",
            f"  grants: {', '.join(check.groups)}",
            f"  passes: {', '.join(check.headers) or 'no headers'}",
        ]
    if len(explanation.shares) > 1:
        lines.append("targets:")
        lines += [
            f"  {share.service} {share.version}".rstrip()
            + f": {share.percent:.3g} %"
            + (f", plus all requests with {' and '.join(share.headers)}" if share.headers else "")
            for share in explanation.shares
        ]
    for title, reasons, verdict in (
        ("routes:", explanation.routes, "matches"),
        ("instances:", explanation.instances, "eligible"),
    ):
        lines += [title] if reasons else []
        lines += [
            f"  {reason.name}{f' ({reason.address})' if reason.address else ''}: "
            + (f"no, {reason.why_not}" if reason.why_not else verdict)
            for reason in reasons[:LINES_MAX]
        ]
        if len(reasons) > LINES_MAX:
            lines.append(f"  and {len(reasons) - LINES_MAX} more")
    if explanation.sent:
        lines += ["sent:", f"  {explanation.sent.method} {explanation.sent.target}"]
        lines += [
            f"  host: {explanation.sent.host}",
            *(f"  {line}" for line in explanation.sent.headers),
        ]
        lines += [f"  without {name}" for name in explanation.sent.without]
    response = explanation.response
    if response.headers or response.without:
        lines += ["response:", *(f"  {line}" for line in response.headers)]
        lines += [f"  without {name}" for name in response.without]
    # Store keys and requests may contain terminal control characters.
    text = "\n".join(lines) + "\n"
    return "".join([char if char.isprintable() or char == "\n" else "\ufffd" for char in text])
