"""The reasons for which the engine rejects a change to the gateway's documents.

A notice of the kind ``INVALID_DOCUMENT`` is about a document that must be corrected. One of the
kind ``UNINTENDED_ACCESS`` is about an effect that the change does not state, which can be forced.
``CHANGED_ACCESS`` is such an effect that admits no anonymous callers, so an undo may have it.
"""

from collections.abc import AsyncIterator, Callable, Mapping
from typing import Final

from kvstore import types as t
from kvstore.changes.consequences.auth_services import newly_unverified_headers
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.gateway_documents import (
    auth_services,
    changed_documents,
    document_name,
    is_registered,
    parsed,
    route_change,
    routes_in_effect,
    stored_documents,
    written_routes,
)
from kvstore.changes.consequences.previous_release import closed_routes_before, unreadable_routes
from kvstore.changes.consequences.reader import Reader
from kvstore.errors import ErrorKind, KvError
from kvstore.routes.callers.consumer import ConsumerDocument, read_consumer
from kvstore.routes.callers.headers import is_claim_header
from kvstore.routes.callers.issuers import read_issuer
from kvstore.routes.parsing.document_types import validation_error
from kvstore.routes.parsing.route_parser import lacks_conditions, read_route
from kvstore.routes.reach.closings import closed_routes
from kvstore.routes.reach.conflicts import ambiguous_routes
from kvstore.routes.reach.cutoffs import find_cutoffs
from kvstore.routes.reach.openings import find_openings
from kvstore.routes.sections import lenient_text
from kvstore.routes.table.matchers import is_identity_header
from kvstore.shared.issuers.issuer import Issuer
from kvstore.types.prefixes import (
    CONSUMERS,
    CONSUMERS_TEXT,
    ISSUERS,
    ISSUERS_TEXT,
    ROUTES,
    ROUTES_TEXT,
)
from kvstore.util.quoting import escape_text, noun_with_names

_INVALID: Final = t.NoticeKind.INVALID_DOCUMENT
_UNINTENDED: Final = t.NoticeKind.UNINTENDED_ACCESS
_CHANGED: Final = t.NoticeKind.CHANGED_ACCESS


async def document_objections(reader: Reader, changes: KeyChanges) -> AsyncIterator[t.Notice]:
    """Yield the objections to changing keys under ``gateway/``.

    Raises:
        KvError: A check failed. Only a missing permission is a warning instead.
    """
    for kind, question, check, needs in (
        (_INVALID, "whether the documents are valid", _invalid_documents, ""),
        (_INVALID, "whether all gateways can serve the routes", unreadable_routes, ""),
        (_UNINTENDED, "whether this exposes a service", _unintended_access, ROUTES_TEXT),
        (_UNINTENDED, "whether all gateways keep routes open", closed_routes_before, ""),
        (_CHANGED, "whether a route needs two auth services", _several_auth_services, ""),
        (_CHANGED, "whether the routes read forgeable headers", _unverified_headers, ""),
        (_UNINTENDED, "whether two documents have one issuer", _duplicate_issuers, ISSUERS_TEXT),
        (
            _UNINTENDED,
            "whether tokens gain groups",
            _unclaimed_tokens,
            f"{CONSUMERS_TEXT} and {ISSUERS_TEXT}",
        ),
    ):
        try:
            async for each in check(reader, changes):
                notice = t.Notice.warning(kind, each) if isinstance(each, str) else each
                yield t.Notice.warning(notice.kind, escape_text(notice.text))
        except KvError as error:
            if not ErrorKind.PERMISSION_DENIED.matches(error):
                raise
            if needs:
                text = f"cannot check {question} without permission to read {needs}"
                yield t.Notice.warning(t.NoticeKind.UNCHECKED, text)


async def _invalid_documents(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    parsers: dict[str, Callable[[str, bytes], object]] = {
        ROUTES_TEXT: read_route,
        CONSUMERS_TEXT: read_consumer,
        ISSUERS_TEXT: read_issuer,
    }
    for prefix, parse in parsers.items():
        for key, value in changes.written(prefix.encode()).items():
            name = document_name(key, prefix)
            document = await parsed(reader, parse, name, value)
            if document is None:
                yield validation_error(key, value)
            elif isinstance(document, Issuer) and document.void_reason:
                yield f"{prefix}{name}: {document.void_reason}"
    for key, value in changes.written(ROUTES).items():
        name = document_name(key, ROUTES_TEXT)
        route = await parsed(reader, read_route, name, value)
        if route is None:
            continue
        if headers := sorted(filter(is_identity_header, route.headers_matched)):
            yield (
                f"{ROUTES_TEXT}{name}: any client can send {headers[0].decode()}, so a route "
                "cannot match on it; use allow instead"
            )
        takes_all = not (route.is_by_name or route.conditions.hosts or route.conditions.path.parts)
        if takes_all and lacks_conditions(name, value) and not await _was_bare(reader, key):
            yield (
                f"{ROUTES_TEXT}{name}: a route needs host, path or by_name; add by_name: true for "
                "calls between services, a host to publish the service, or path: /* for every "
                "request"
            )


async def _was_bare(reader: Reader, key: bytes) -> bool:
    """Return whether a stored route has no conditions. Such a route can still be edited."""
    try:
        stored = (await reader.values(key)).get(key)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            return False
        raise
    if stored is None or validation_error(key, stored):
        return False
    return lacks_conditions(document_name(key, ROUTES_TEXT), stored)


async def _unverified_headers(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    """Yield the routes that start to read a header whose verified value only instances get."""
    async for old, route in written_routes(reader, changes):
        # Matching on a claim header makes the document invalid.
        headers = set(filter(is_claim_header, route.headers_read - route.headers_matched))
        headers -= old.headers_read if old else set()
        for header in sorted(headers):
            yield _unverified_message(route.name, header, "the verified claim")
    if not (changes.written(ROUTES) or changes.written(ISSUERS)):
        return
    before, after = await auth_services(reader, changes)
    if after:
        change = await route_change(reader, changes)
        old_table = change.before.table.with_auth_services(before)
        for name, header in newly_unverified_headers(old_table, change.after.table):
            yield _unverified_message(name, header, "the auth service's")


def _unverified_message(route: str, header: bytes, verified: str) -> str:
    return (
        f"route {route} reads the client's own {header.decode()}, not {verified}, which only "
        "instances receive; use the consumer or its groups instead"
    )


async def _duplicate_issuers(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    """Yield the documents that start to share their 'iss' with another."""
    if not changes.written(ISSUERS):
        return
    before, changed = await changed_documents(reader, changes, ISSUERS_TEXT, read_issuer)
    after = {**await stored_documents(reader, ISSUERS_TEXT, read_issuer), **changed}
    names: dict[str, list[str]] = {}
    for name, document in sorted(after.items()):
        if isinstance(document, Issuer):
            names.setdefault(document.issuer, []).append(name)
    for iss, sharing in names.items():
        if sharing[1:] and any(it in changed and _iss(before.get(it)) != iss for it in sharing):
            yield (
                f"{noun_with_names('issuer', sharing)} have the same 'issuer', {iss}, so gateways "
                f"would use only {sharing[0]}; list all audiences in one document, give each "
                "signer its own 'issuer', or delete the other document in the same change"
            )


def _iss(document: object) -> str:
    return document.issuer if isinstance(document, Issuer) else ""


async def _unintended_access(reader: Reader, changes: KeyChanges) -> AsyncIterator[str | t.Notice]:
    try:
        if not await changes.under(reader, ROUTES):
            return
    except KvError as error:
        if not (ErrorKind.PERMISSION_DENIED.matches(error) and any(changes.deleted_under(ROUTES))):
            raise
        yield "deleting routes may expose a service, and the check needs permission to read them"
        return
    change = await route_change(reader, changes)
    invalid = filter(None, map(change.before.table.invalid.get, change.names))
    words = {word for route in invalid if route.protected for word in route.words}
    named = [it for it in sorted(words) if "/" not in it and await is_registered(reader, it)]
    openings, is_complete = find_openings(change, named)
    for opening in openings:
        if any([await is_registered(reader, it) for it in sorted(opening.access.services)]):
            kind = _UNINTENDED if opening.access.is_anonymous else _CHANGED
            yield t.Notice.warning(kind, opening.describe(change))
    cutoffs, has_all_cutoffs = find_cutoffs(change)
    if not (is_complete and has_all_cutoffs):
        yield "too many routes overlap to check who gets access; change fewer at a time"
    for problem in (*closed_routes(change), *cutoffs):
        yield t.Notice.warning(_CHANGED, problem)
    # If the caller may not read all routes, this reports that the check was partial.
    await routes_in_effect(reader)


async def _several_auth_services(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    if not (changes.written(ROUTES) or changes.written(ISSUERS)):
        return
    before, after = await auth_services(reader, changes)
    if len(after) > 1:
        change = await route_change(reader, changes)
        old = change.before.table.with_auth_services(before)
        known = {each.route for each in ambiguous_routes(old)}
        for conflict in ambiguous_routes(change.after.table):
            if conflict.route not in known:
                yield conflict.message


async def _unclaimed_tokens(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    """Yield the consumers whose tokens get their issuer's groups instead of the consumer's."""
    old, new = await changed_documents(reader, changes, CONSUMERS_TEXT, read_consumer)
    changed = await changes.under(reader, CONSUMERS)
    # Gateways reject the tokens that an invalid consumer mentions, until it is deleted.
    invalid = {
        name: text
        for key, (stored, written) in changed.items()
        if stored and written is None and (name := document_name(key, CONSUMERS_TEXT)) not in old
        if "subject" in (text := lenient_text(stored))
    }
    old_issuers, new_issuers = await changed_documents(reader, changes, ISSUERS_TEXT, read_issuer)
    if old_issuers or (new_issuers and await _shadows_issuer(reader, new_issuers)):
        old = await stored_documents(reader, CONSUMERS_TEXT, read_consumer)
    claimed = {token for each in (old | new).values() if each for token in each.tokens}
    if not (invalid or new_issuers or any(set(it.tokens) - claimed for it in old.values())):
        return
    stored_issuers = await stored_documents(reader, ISSUERS_TEXT, read_issuer)
    signers = _signers({**stored_issuers, **new_issuers})
    for document in old.values():
        for source, subject in document.tokens:
            former = stored_issuers.get(source)
            issuer = signers.get(former.issuer) if isinstance(former, Issuer) else None
            if issuer and (issuer.name, subject) not in claimed and _gains(document, issuer):
                yield _gain_message(document.consumer.name, issuer)
    for name, text in invalid.items():
        for issuer in signers.values():
            if issuer.name in text and (issuer.groups or issuer.groups_claim):
                yield _gain_message(name, issuer)


async def _shadows_issuer(reader: Reader, written: Mapping[str, object]) -> bool:
    stored = _signers(await stored_documents(reader, ISSUERS_TEXT, read_issuer))
    return not stored.keys().isdisjoint(_signers(written))


def _signers(documents: Mapping[str, object]) -> dict[str, Issuer]:
    """Return the issuer in effect for each 'iss', which is the first by name."""
    issuers = (documents[name] for name in sorted(documents, reverse=True))
    return {each.issuer: each for each in issuers if isinstance(each, Issuer)}


def _gains(document: ConsumerDocument, issuer: Issuer) -> bool:
    return bool(issuer.groups_claim or set(issuer.groups) - set(document.consumer.groups))


def _gain_message(consumer: str, issuer: Issuer) -> str:
    groups = (
        noun_with_names("group", issuer.groups) if issuer.groups else "the groups in its claims"
    )
    return (
        f"the token of consumer {consumer} stays valid, and gains {groups} from issuer "
        f"{issuer.name}; to revoke its access, keep the consumer and its tokens without groups"
    )
