"""Warnings about deleting, renaming or editing the gateway's routes, consumers and issuers."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Final, TypeAlias, TypeVar

from kvstore import types as t
from kvstore.changes.consequences.auth_services import auth_service_plan, auth_service_warnings
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.reader import KEYS_MAX, Reader, checked
from kvstore.client import Item, KvError, prefix_end
from kvstore.client.models import item_of
from kvstore.errors import ErrorKind
from kvstore.gateway.auth.auth_service import AuthService
from kvstore.gateway.auth.consumer import CONSUMERS, ConsumerDocument, read_consumer
from kvstore.gateway.auth.headers import is_claim_header
from kvstore.gateway.auth.issuers import ISSUERS, read_issuer
from kvstore.gateway.config.document_types import GATEWAY, READERS, validation_error
from kvstore.gateway.config.last_known_good import last_valid_value, search_history
from kvstore.gateway.config.route_parser import ROUTES, changed_routes, read_route
from kvstore.gateway.config.stored_issuers import invalid_auth_services, valid_auth_services
from kvstore.gateway.discovery.catalog import KnownServices
from kvstore.gateway.discovery.instances import SERVICES
from kvstore.gateway.dry_run import build_table
from kvstore.gateway.reach.access import Prober
from kvstore.gateway.reach.conflicts import bypassing_routes, second_audience_notes, unused_routes
from kvstore.gateway.reach.report import ReachReport
from kvstore.gateway.routing.availability import has_instance, unavailable_error
from kvstore.gateway.routing.policy import Timeouts
from kvstore.gateway.routing.routes import GatewayRoute, RouteTarget
from kvstore.gateway.routing.table import RoutingTable
from kvstore.shared.issuers.issuer import Issuer
from kvstore.util.quoting import counted, escape_bytes, escape_text, noun_with_names

D = TypeVar("D")
_Credential: TypeAlias = tuple[str, object]

_KIND: Final = t.NoticeKind.GATEWAY
_TOKEN_SUBJECT: Final = "token subject"  # noqa: S105 - a label
_STREAMS_STAY: Final = "WebSockets and streams that are already open stay open"


async def document_warnings(reader: Reader, changes: KeyChanges) -> list[t.Notice]:
    """Return the warnings about changing keys under ``gateway/``."""
    conflicts = ", or whether the routes conflict with others" if changes.puts else ""
    notices = []
    for question, warnings, needs in (
        (f"whether this exposes a service{conflicts}", _route_warnings, ROUTES),
        ("how this affects auth services", _auth_service_warnings, f"{ISSUERS} and {ROUTES}"),
        ("whether the auth services have instances", _unavailable_auth_services, SERVICES.decode()),
        ("whether the routes have instances", _instance_warnings, SERVICES.decode()),
        ("whether the routes read claim headers", _unverified_claims, ROUTES),
        ("which credentials this revokes", _consumer_warnings, CONSUMERS),
        ("which tokens this revokes", _issuer_warnings, ISSUERS),
    ):
        notices += await checked(_KIND, question, warnings(reader, changes), needs)
    question, invalid = "whether the documents are valid", _invalid_documents(changes)
    notices += await checked(t.NoticeKind.INVALID_DOCUMENT, question, invalid, "them")
    return [t.Notice(each.level, each.kind, escape_text(each.text)) for each in notices]


async def route_notes(reader: Reader, changes: KeyChanges) -> list[str]:
    """Return the notes about ``by_name`` routes that newly open a protected path.

    Raises:
        KvError: The routes cannot be read.
    """
    if not await changes.under(reader, ROUTES.encode()):
        return []
    try:
        return (await _reach_report(reader, changes)).notes()
    except KvError as error:
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            raise
    before, after, changed = await _own_routes(reader, changes)
    return list(second_audience_notes(after, changed, before))


async def route_plan(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    """Yield the intended effect of each changed route and auth service.

    Raises:
        KvError: The routes cannot be read.
    """
    if await changes.under(reader, ROUTES.encode()):
        for warning in map(escape_text, (await _reach_report(reader, changes)).plan()):
            yield warning
    if _writes_auth_service(changes):
        for warning in map(escape_text, auth_service_plan(*await _tables(reader, changes))):
            yield warning


async def compaction_warnings(reader: Reader, revision: int) -> list[t.Notice]:
    """Return a warning for each invalid document whose last valid version a compaction discards."""

    async def warnings() -> AsyncIterator[str]:
        history = _History(reader)
        for prefix in READERS:
            for key, value in (await reader.under(prefix.encode())).items():
                if not validation_error(key, value):
                    continue
                valid = await search_history(history, key)
                if (
                    valid is None
                    or validation_error(key, valid.value)
                    or valid.revision >= revision
                ):
                    continue
                if (await reader.values(key, revision=revision)).get(key) != valid.value:
                    yield (
                        f"this discards the last valid version of {escape_bytes(key)}: gateways "
                        "that start later reject the requests that depend on it; fix it first"
                    )

    return await checked(_KIND, "whether gateways need this history", warnings(), GATEWAY)


async def routing_table(reader: Reader) -> RoutingTable:
    """Return the routes that gateways have in effect."""
    return await reader.once(_build_table)


async def _build_table(reader: Reader) -> RoutingTable:
    stored = await reader.under(ROUTES.encode())
    return build_table(
        {key: await _valid(reader, key, value) or value for key, value in stored.items()}
    )


class _History:
    """Earlier versions of documents."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    async def get(self, key: bytes, *, revision: int) -> Item | None:
        """Return a key's item at a revision; 0 means the latest."""
        pairs = (
            await self._reader.read(t.RangeRequest(key, revision=revision), t.RangeResponse)
        ).kvs
        return item_of(pairs[0]) if pairs else None


async def _valid(reader: Reader, key: bytes, stored: bytes) -> bytes | None:
    """Return the version of a stored document that is in effect, or None if it has none."""
    if validation_error(key, stored):
        return await last_valid_value(_History(reader), key)
    return stored


def _name(key: bytes, prefix: str) -> str:
    return key.decode(errors="replace").removeprefix(prefix)


async def _documents(
    reader: Reader, changes: KeyChanges, prefix: str, parse: Callable[[str, bytes], D]
) -> tuple[dict[str, D], dict[str, D | None]]:
    """Return the documents that stop being in effect, and the new ones (None if deleted)."""
    before: dict[str, D] = {}
    after: dict[str, D | None] = {}
    for key, (old, new) in (await changes.under(reader, prefix.encode())).items():
        if new is not None and validation_error(key, new):
            continue
        name = _name(key, prefix)
        after[name] = None if new is None else parse(name, new)
        if old is not None and (valid := await _valid(reader, key, old)) is not None:
            before[name] = parse(name, valid)
    return before, after


async def _invalid_documents(changes: KeyChanges) -> AsyncIterator[str]:
    for put in changes.puts:
        is_document = put.key.decode(errors="replace").startswith(tuple(READERS))
        if is_document and (problem := validation_error(put.key, put.value)):
            yield f"gateways keep the last valid version, if any, of an invalid document: {problem}"


async def _route_warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    puts = [put for put in changes.puts if put.key.startswith(ROUTES.encode())]
    if not (await changes.under(reader, ROUTES.encode()) or puts):
        return
    written = {_name(put.key, ROUTES) for put in puts}
    try:
        report = await _reach_report(reader, changes)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            before, after, changed = await _own_routes(reader, changes)
            conflicts = (
                *unused_routes(after, written, before),
                *bypassing_routes(after, changed, before),
            )
            for conflict in conflicts:
                yield conflict.message
        raise
    for warning in report.warnings(written):
        yield warning


async def _own_routes(reader: Reader, changes: KeyChanges) -> tuple[Prober, Prober, list[str]]:
    """Return the written routes before and after a change, and the names of those that differ.

    A team that may not read all routes still learns of conflicts among these.
    """
    changed = await changes.under(reader, ROUTES.encode())
    puts = (put for put in changes.puts if put.key.startswith(ROUTES.encode()))
    table = build_table({put.key: put.value for put in puts if put.key not in changed})
    earlier, routes = await _documents(reader, changes, ROUTES, read_route)
    return Prober(table.with_routes(earlier)), Prober(table.with_routes(routes)), list(routes)


async def _reach_report(reader: Reader, changes: KeyChanges) -> ReachReport:
    reports = await reader.once(_new_report_cache)
    key = tuple((await changes.under(reader, ROUTES.encode())).items())
    if key not in reports:
        routes = (await _documents(reader, changes, ROUTES, read_route))[1]
        table = await routing_table(reader)
        try:
            table = table.with_auth_services((await _auth_services(reader, changes))[1])
        except KvError as error:
            # The report is still true without the names of auth services.
            if not ErrorKind.PERMISSION_DENIED.matches(error):
                raise
        reports[key] = ReachReport(table, routes, await _registered_services(reader))
    return reports[key]


async def _auth_services(
    reader: Reader, changes: KeyChanges
) -> tuple[list[AuthService], list[AuthService]]:
    """Return all auth services before and after a change."""
    stored = (await reader.under(ISSUERS.encode())).items()
    before = valid_auth_services({key: await _valid(reader, key, it) or it for key, it in stored})
    changed = (await _documents(reader, changes, ISSUERS, read_issuer))[1]
    after = [each for each in before if each.name not in changed]
    return before, after + [each for each in changed.values() if isinstance(each, AuthService)]


async def _tables(reader: Reader, changes: KeyChanges) -> tuple[RoutingTable, RoutingTable]:
    """Return the routes and auth services before and after a change."""
    before, after = await _auth_services(reader, changes)
    table, routes = (
        await routing_table(reader),
        (await _documents(reader, changes, ROUTES, read_route))[1],
    )
    return table.with_auth_services(before), table.with_routes(routes).with_auth_services(after)


def _writes_auth_service(changes: KeyChanges) -> bool:
    return bool(valid_auth_services(changes.written(ISSUERS.encode())))


async def _auth_service_warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    if not (changes.touches(ROUTES.encode()) or changes.touches(ISSUERS.encode())):
        return
    try:
        is_used = any(await _auth_services(reader, changes))
    except KvError as error:
        # A team that may not read issuers gets a warning only if it writes a route with groups.
        routes = changed_routes(changes.written(ROUTES.encode()))[0].values()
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
    before, after = await _documents(reader, changes, ISSUERS, read_issuer)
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


async def _new_report_cache(_: Reader) -> dict[object, ReachReport]:
    return {}


async def _registered_services(reader: Reader) -> set[str] | None:
    """Return the names under ``services/``, or None if they cannot all be read."""
    request = t.RangeRequest(SERVICES, prefix_end(SERVICES), KEYS_MAX, keys_only=True)
    try:
        page = await reader.read(request, t.RangeResponse)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            return None
        raise
    names = {_name(pair.key, SERVICES.decode()).partition("/")[0] for pair in page.kvs}
    return None if page.more else names - {""}


async def _written_routes(
    reader: Reader, changes: KeyChanges
) -> AsyncIterator[tuple[GatewayRoute | None, GatewayRoute]]:
    """Yield the version in effect, if any, and the new version of each changed route."""
    if any(put.key.startswith(ROUTES.encode()) for put in changes.puts):
        before, after = await _documents(reader, changes, ROUTES, read_route)
        for name, route in after.items():
            if route:
                yield before.get(name), route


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
    async for old, route in _written_routes(reader, changes):
        has_new_targets = old is None or old.targets != route.targets
        has_new_timeouts = _needs_total(route) and (has_new_targets or not _needs_total(old))
        if not (has_new_targets or has_new_timeouts):
            continue
        services = await _instances(reader, changes, route.services)
        if has_new_targets and not has_instance(services, route.targets):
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


def _needs_total(route: GatewayRoute | None) -> bool:
    """Return whether a route sets a timeout that gRPC calls ignore, and none that ends them."""
    timeouts, default = route.policy.timeouts if route else Timeouts(), Timeouts()
    is_set = (timeouts.response, timeouts.idle) != (default.response, default.idle)
    return is_set and timeouts.total is None


async def _unverified_claims(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    # Routes that were stored before 0.9.0 reserved the prefix must stay valid.
    routes = changed_routes(changes.written(ROUTES.encode()))[0]
    for route in filter(None, routes.values()):
        headers = set(filter(is_claim_header, route.headers_read))
        if headers:
            stored = await reader.values((ROUTES + route.name).encode())
            for old in changed_routes(stored)[0].values():
                headers -= old.headers_read if old else set()
        for header in sorted(headers):
            yield (
                f"route {route.name} reads the client's own {header.decode()}, not the verified "
                "claim, which only instances receive; use the consumer or its groups instead"
            )


async def _consumer_warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str | t.Notice]:
    before, after = await _documents(reader, changes, CONSUMERS, read_consumer)
    owners = {each: new for new in after.values() if new for each in _credentials(new)}
    for name, old in before.items():
        action = f"{'changing' if after[name] else 'deleting'} consumer {name}"
        kinds = [each[0] for each in _credentials(old) if each not in owners]
        if revoked := [kind for kind in dict.fromkeys(kinds) if kind != _TOKEN_SUBJECT]:
            credentials = ", ".join(counted(kinds.count(kind), kind) for kind in revoked)
            yield f"{action} revokes {credentials}; {_STREAMS_STAY}"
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
            for notice in await checked(_KIND, question, _lost_routes(reader, old, new), ROUTES):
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
        for name, route in (await routing_table(reader)).routes.by_name.items()
        if (rules := route.policy.rules)
        and rules.allow(old.consumer.name, old.consumer.groups)
        and not (new and rules.allow(new.consumer.name, new.consumer.groups))
    ]
    if lost:
        yield f"consumer {old.consumer.name} loses access to {noun_with_names('route', lost)}"


async def _issuer_warnings(reader: Reader, changes: KeyChanges) -> AsyncIterator[str | t.Notice]:
    before, after = await _documents(reader, changes, ISSUERS, read_issuer)
    trusted = {new.issuer for new in after.values() if isinstance(new, Issuer)}
    for name, old in before.items():
        action = f"{'changing' if after[name] else 'deleting'} issuer {name}"
        if isinstance(old, Issuer) and old.issuer not in trusted:
            yield f"{action} revokes the tokens that it accepts from {old.issuer}; {_STREAMS_STAY}"
        if after[name] is None:
            question = f"which consumers and routes refer to issuer {name}"
            for notice in await checked(
                _KIND, question, _references(reader, name), f"{CONSUMERS} and {ROUTES}"
            ):
                yield notice
    for key, (stored, written) in (await changes.under(reader, ISSUERS.encode())).items():
        name = _name(key, ISSUERS)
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
        for name, document in (await reader.once(_consumers)).items()
        if any(source == issuer for source, _ in document.tokens)
    ]
    if consumers:
        named = noun_with_names("consumer", consumers)
        yield f"the tokens of issuer {issuer} no longer identify {named}"
    routes = [
        name
        for name, route in (await routing_table(reader)).routes.by_name.items()
        if route.policy.rules
        and any(each.startswith(f"{issuer}:") for each in route.policy.rules.consumers)
    ]
    if routes:
        yield f"the subjects of issuer {issuer} lose access to {noun_with_names('route', routes)}"


async def _consumers(reader: Reader) -> Mapping[str, ConsumerDocument]:
    return {
        _name(key, CONSUMERS): read_consumer(_name(key, CONSUMERS), valid)
        for key, value in (await reader.under(CONSUMERS.encode())).items()
        if (valid := await _valid(reader, key, value)) is not None
    }
