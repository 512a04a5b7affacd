"""Warnings about deleting, renaming or editing the gateway's routes, consumers and issuers."""

from collections.abc import AsyncIterator, Iterable
from typing import Final

from kvstore import types as t
from kvstore.changes.consequences.auth_services import auth_service_plan, auth_service_warnings
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.gateway_documents import (
    History,
    auth_services,
    changed_documents,
    document_name,
    is_registered,
    related_table,
    route_change,
    routes_in_effect,
    stored_documents,
    written_routes,
)
from kvstore.changes.consequences.reader import Reader, checked
from kvstore.client import KvError
from kvstore.errors import ErrorKind
from kvstore.routes.callers.auth_service import AuthService
from kvstore.routes.callers.consumer import ConsumerDocument, read_consumer
from kvstore.routes.callers.issuers import read_issuer
from kvstore.routes.dry_run import build_table
from kvstore.routes.parsing.document_types import validation_error
from kvstore.routes.parsing.last_known_good import search_history
from kvstore.routes.parsing.route_parser import changed_routes
from kvstore.routes.parsing.stored_issuers import invalid_auth_services, valid_auth_services
from kvstore.routes.reach.conflicts import unused_messages, unused_routes
from kvstore.routes.reach.plan import plan_lines, takes_requests
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.table.availability import has_instance, unavailable_error
from kvstore.routes.table.policy import EVERY_CONSUMER, Timeouts
from kvstore.routes.table.routes import GatewayRoute, RouteTarget
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.issuers.issuer import Issuer
from kvstore.types.prefixes import (
    CONSUMERS,
    CONSUMERS_TEXT,
    ISSUERS,
    ISSUERS_TEXT,
    ROUTES,
    ROUTES_TEXT,
    SERVICES,
    SERVICES_TEXT,
)
from kvstore.util.quoting import counted, escape_bytes, escape_text, noun_with_names

type _Credential = tuple[str, object]

_KIND: Final = t.NoticeKind.GATEWAY
_TOKEN_SUBJECT: Final = "token subject"  # noqa: S105 - a label


async def document_warnings(reader: Reader, changes: KeyChanges) -> list[t.Notice]:
    """Return the warnings about changing keys under ``gateway/``."""
    notices = []
    for question, warnings, needs in (
        # The objections say if the routes cannot be read.
        ("whether the routes conflict with others", _route_warnings, ""),
        (
            "how this affects auth services",
            _auth_service_warnings,
            f"{ISSUERS_TEXT} and {ROUTES_TEXT}",
        ),
        ("whether the auth services have instances", _unavailable_auth_services, SERVICES_TEXT),
        ("whether the routes have instances", _instance_warnings, SERVICES_TEXT),
        # A pipeline that applies routes need not read consumers.
        ("whether the allowed consumers exist", _missing_consumers, ""),
        ("which credentials this revokes", _consumer_warnings, CONSUMERS_TEXT),
        ("which tokens this revokes", _issuer_warnings, ISSUERS_TEXT),
    ):
        notices += await checked(_KIND, question, warnings(reader, changes), needs)
    return [t.Notice(each.level, each.kind, escape_text(each.text)) for each in notices]


async def route_plan(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    """Yield the intended effect of each changed route and auth service.

    Raises:
        KvError: The routes cannot be read.
    """
    if await changes.under(reader, ROUTES):
        # With only some of the routes, the plan could be wrong.
        await routes_in_effect(reader)
        for line in plan_lines(await route_change(reader, changes)):
            yield escape_text(line)
    if _writes_auth_service(changes):
        for line in auth_service_plan(*await _tables(reader, changes)):
            yield escape_text(line)


async def compaction_warnings(reader: Reader, revision: int) -> list[t.Notice]:
    """Return a warning for each invalid route whose last valid version a compaction discards."""

    async def warnings() -> AsyncIterator[str]:
        for key, value in (await reader.under(ROUTES)).items():
            if not validation_error(key, value):
                continue
            valid = await search_history(History(reader), key)
            if valid is None or validation_error(key, valid.value) or valid.revision >= revision:
                continue
            if (await reader.values(key, revision=revision)).get(key) != valid.value:
                yield (
                    f"this discards the last valid version of {escape_bytes(key)}: gateways "
                    "that start later reject the requests that depend on it; fix it first"
                )

    return await checked(_KIND, "whether gateways need this history", warnings(), ROUTES_TEXT)


async def _route_warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    if not await changes.under(reader, ROUTES):
        return
    change = await route_change(reader, changes)
    for warning in unused_messages(unused_routes(change.after, change.new, change.before)):
        yield warning
    before, after = change.before.table.routes, change.after.table.routes
    for service in sorted(after.closed):
        closing = after.closing_route(service)
        if closing and not before.closing_route(service) and await is_registered(reader, service):
            own = after.for_calls.get(service)
            advice = (
                f"add allow to route {own.name}"
                if own
                else "add a route with by_name: true and its own allow"
            )
            yield (
                f"route {closing} blocks calls by name to service {service}; to admit callers, "
                f"{advice}"
            )


async def _tables(reader: Reader, changes: KeyChanges) -> tuple[RoutingTable, RoutingTable]:
    """Return the routes and auth services before and after a change."""
    table = (await related_table(reader, changes)).with_auth_services(
        (await auth_services(reader, changes))[0]
    )
    return table, (await route_change(reader, changes)).after.table


def _writes_auth_service(changes: KeyChanges) -> bool:
    return bool(valid_auth_services(changes.written(ISSUERS)))


async def _auth_service_warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    if not (changes.touches(ROUTES) or changes.touches(ISSUERS)):
        return
    try:
        is_used = any(await auth_services(reader, changes))
    except KvError as error:
        # A team that may not read issuers gets a warning only if it writes a route with groups.
        routes = changed_routes(changes.written(ROUTES))[0].values()
        has_groups = any(it and it.policy.rules and it.policy.rules.groups for it in routes)
        is_relevant = has_groups or _writes_auth_service(changes)
        if is_relevant or not ErrorKind.PERMISSION_DENIED.matches(error):
            raise
        return
    if is_used:
        for warning in auth_service_warnings(*await _tables(reader, changes)):
            yield warning


async def _unavailable_auth_services(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    if not _writes_auth_service(changes):
        return
    before, after = await changed_documents(reader, changes, ISSUERS_TEXT, read_issuer)
    for name, new in after.items():
        old = before.get(name)
        if not isinstance(new, AuthService) or (
            isinstance(old, AuthService) and old.service == new.service
        ):
            continue
        services = await _instances(reader, changes, [new.service])
        if not services.instances(new.service):
            reason = unavailable_error(services, [RouteTarget(new.service)]).detail
            yield f"auth service {name} has no instance, so its routes respond with 503. {reason}"


async def _instances(reader: Reader, changes: KeyChanges, services: Iterable[str]) -> KnownServices:
    """Return the instances that some services have after a change."""
    stored: dict[bytes, bytes | None] = {}
    for service in sorted(services):
        prefix = b"%b%b/" % (SERVICES, service.encode())
        stored |= await reader.under(prefix)
        stored |= {key: new for key, (_, new) in (await changes.under(reader, prefix)).items()}
    return build_table({key: it for key, it in stored.items() if it is not None}).services


async def _instance_warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    unavailable: dict[str, list[str]] = {}
    unlimited = []
    # Without this, each service would search all the written routes for its instances.
    registrations = changes if changes.touches(SERVICES) else KeyChanges()
    known: dict[frozenset[str], KnownServices] = {}
    async for old, route in written_routes(reader, changes):
        if route.respond:
            continue
        has_new_targets = old is None or old.targets != route.targets or bool(old.respond)
        has_new_timeouts = _needs_total(route) and (has_new_targets or not _needs_total(old))
        if not (has_new_targets or has_new_timeouts):
            continue
        if route.services not in known:
            known[route.services] = await _instances(reader, registrations, route.services)
        services = known[route.services]
        if (
            has_new_targets
            and not has_instance(services, route.targets)
            and not (old is None and await _is_stored_first(reader, changes, route, services))
        ):
            reason = unavailable_error(services, route.targets).detail
            unavailable.setdefault(reason, []).append(route.name)
        instances = (it for name in route.used_services for it in services.instances(name))
        if has_new_timeouts and any(each.protocol == "grpc" for each in instances):
            unlimited.append(route.name)
    for reason, names in unavailable.items():
        subject = f"{noun_with_names('route', names)} {'have' if names[1:] else 'has'}"
        yield f"{subject} no instance, so gateways respond with 503. {reason}"
    if unlimited:
        routes = noun_with_names("route", unlimited)
        yield (
            f"gRPC calls ignore timeouts.response and timeouts.idle of {routes}; set "
            "timeouts.total to limit them"
        )


async def _is_stored_first(
    reader: Reader, changes: KeyChanges, route: GatewayRoute, services: KnownServices
) -> bool:
    """Return whether a new route only waits for its services to start, and harms no caller."""
    if not route.services.isdisjoint(services.by_name):
        return False
    return not takes_requests(await route_change(reader, changes), route)


def _needs_total(route: GatewayRoute | None) -> bool:
    """Return whether a route sets a timeout that gRPC calls ignore, and none that ends them."""
    timeouts, default = route.policy.timeouts if route else Timeouts(), Timeouts()
    is_set = (timeouts.response, timeouts.idle) != (default.response, default.idle)
    return is_set and timeouts.total is None


async def _missing_consumers(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    routes: dict[bytes, list[str]] = {}
    async for old, route in written_routes(reader, changes):
        for name in _allowed_documents(route) - _allowed_documents(old):
            routes.setdefault(CONSUMERS + name.encode(errors="replace"), []).append(route.name)
    keys = routes.keys() - changes.written(CONSUMERS)
    if not keys:
        return
    stored = await reader.values(min(keys), max(keys) + b"\0")
    for key in sorted(keys - stored.keys()):
        names = routes[key]
        yield (
            f"{noun_with_names('route', names)} {'allow' if names[1:] else 'allows'} consumer "
            f"{document_name(key, CONSUMERS_TEXT)}, which does not exist; correct the name, or run "
            "'kvstore gateway consumer add'"
        )


def _allowed_documents(route: GatewayRoute | None) -> set[str]:
    """Return the consumers in a route's ``allow`` that need a document, unlike ISSUER:SUBJECT."""
    names = route.policy.rules.consumers if route and route.policy.rules else ()
    return {name for name in names if name != EVERY_CONSUMER and ":" not in name}


async def _consumer_warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str | t.Notice]:
    before, after = await changed_documents(reader, changes, CONSUMERS_TEXT, read_consumer)
    owners = {each: new for new in after.values() if new for each in _credentials(new)}
    for name, old in before.items():
        action = f"{'changing' if after[name] else 'deleting'} consumer {name}"
        kinds = [each[0] for each in _credentials(old) if each not in owners]
        if revoked := [kind for kind in dict.fromkeys(kinds) if kind != _TOKEN_SUBJECT]:
            credentials = ", ".join(counted(kinds.count(kind), kind) for kind in revoked)
            yield f"{action} revokes {credentials}"
        if _TOKEN_SUBJECT in kinds:
            yield (
                f"{action} does not revoke its JWTs: they then authenticate as ISSUER:SUBJECT, "
                "with the groups from their issuer"
            )
        # After a rename, the same credentials identify another consumer.
        heirs = (owners[each] for each in _credentials(old) if each in owners)
        new = after[name] or next(heirs, None)
        if new is None or new.consumer != old.consumer:
            question = f"which routes allow consumer {name}"
            for notice in await checked(
                _KIND, question, _lost_routes(reader, old, new), ROUTES_TEXT
            ):
                yield notice


def _credentials(document: ConsumerDocument) -> list[_Credential]:
    return [
        *(("API key", key.digest) for key in document.keys),
        *([("password", document.password)] if document.password else []),
        *(("certificate name", name) for name in document.certificates),
        *((_TOKEN_SUBJECT, subject) for subject in document.tokens),
    ]


async def _lost_routes(
    reader: Reader, old: ConsumerDocument, new: ConsumerDocument | None
) -> AsyncIterator[str]:
    lost = [
        name
        for name, route in sorted((await routes_in_effect(reader)).routes.items())
        if (rules := route.policy.rules)
        and rules.allow(old.consumer.name, old.consumer.groups)
        and not (new and rules.allow(new.consumer.name, new.consumer.groups))
    ]
    if lost:
        yield f"consumer {old.consumer.name} loses access to {noun_with_names('route', lost)}"


async def _issuer_warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str | t.Notice]:
    before, after = await changed_documents(reader, changes, ISSUERS_TEXT, read_issuer)
    trusted = {new.issuer for new in after.values() if isinstance(new, Issuer)}
    for name, old in before.items():
        action = f"{'changing' if after[name] else 'deleting'} issuer {name}"
        if isinstance(old, Issuer) and old.issuer not in trusted:
            yield f"{action} revokes the tokens that it accepts from {old.issuer}"
        if after[name] is None:
            question = f"which consumers and routes refer to issuer {name}"
            for notice in await checked(
                _KIND, question, _references(reader, name), f"{CONSUMERS_TEXT} and {ROUTES_TEXT}"
            ):
                yield notice
    for key, (stored, written) in (await changes.under(reader, ISSUERS)).items():
        name = document_name(key, ISSUERS_TEXT)
        if (
            stored
            and written is None
            and name not in before
            and invalid_auth_services({key: stored})
        ):
            yield (
                f"auth service {name} is invalid, but gateways still remove the headers that it "
                "lists; deleting it may let clients send them, so make sure that no service "
                "trusts them"
            )


async def _references(reader: Reader, issuer: str) -> AsyncIterator[str]:
    consumers = [
        name
        for name, document in (
            await stored_documents(reader, CONSUMERS_TEXT, read_consumer)
        ).items()
        if any(source == issuer for source, _ in document.tokens)
    ]
    if consumers:
        named = noun_with_names("consumer", consumers)
        yield f"the tokens of issuer {issuer} no longer identify {named}"
    routes = [
        name
        for name, route in sorted((await routes_in_effect(reader)).routes.items())
        if route.policy.rules
        and any(each.startswith(f"{issuer}:") for each in route.policy.rules.consumers)
    ]
    if routes:
        yield f"the subjects of issuer {issuer} lose access to {noun_with_names('route', routes)}"
