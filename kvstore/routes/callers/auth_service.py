"""Auth services: issuer documents that name a service which admits or denies each request.

::

    service: oauth2-proxy
    path: /
    groups: [staff]
    user_header: X-Auth-Request-Email
    headers: [X-Auth-Request-Email]

Routes refer to an auth service only through its groups. A gateway that rejects the document
therefore grants those groups to nobody, and the routes stay closed. The proxy makes the call
(``gateway/proxy/auth_check.py``).

The services behind those routes still trust the passed headers, and may have other routes. A
document that is invalid is therefore scanned for the headers that it may have meant.
"""

import re
from collections.abc import Collection, Iterable
from typing import Final, Protocol

import msgspec

from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.callers.headers import Fields, ReservedHeaders, normalized
from kvstore.routes.errors import GatewayError
from kvstore.routes.sections import Section, lenient_text
from kvstore.shared.http.trace_headers import HEADER_NAMES
from kvstore.util.durations import nanoseconds

FIELDS: Final = ("service", "path", "groups", "user_header", "headers", "timeout")

PASSED_HEADERS_MAX: Final = 32
TIMEOUT_SECONDS: Final = 5.0
TIMEOUT_SECONDS_MAX: Final = 60.0

CREDENTIAL_HEADERS: Final = frozenset({b"authorization", b"cookie"})
"""Even if an auth service passes these, the client's own reach that service and open routes."""

_HEADER: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}")
_COMMENT: Final = re.compile(r"(?<!\S)#.*")
_TARGET: Final = re.compile(r"/[\x21\x22\x24-\x7e]{0,1023}")
_NOT_PASSED: Final = ReservedHeaders(
    {
        *HEADER_NAMES,
        *(b"cdn-loop", b"connection", b"content-encoding", b"content-length", b"content-type"),
        *(b"expect", b"forwarded", b"host", b"keep-alive", b"path_info", b"proxy-authenticate"),
        *(b"proxy-authorization", b"proxy-connection", b"script_name", b"set-cookie", b"te"),
        *(b"trailer", b"transfer-encoding", b"upgrade"),
    },
    prefixes=(),
)
"""The headers that the gateway sets, or that determine how a request is read."""


class AccessRules(Protocol):
    """A route's ``allow``."""

    @property
    def groups(self) -> frozenset[str]:
        """The allowed groups."""


class AuthService(msgspec.Struct, frozen=True, gc=False):
    """A parsed auth service document.

    Attributes:
        name: The document's name. An admitted client is the consumer ``<name>:<subject>``.
        service: The registered service to ask.
        path: The target of the check, which may have a query.
        groups: The groups of every client that it admits, at least one.
        user_header: The lowercase name of the response header that holds the subject, or empty.
        headers: The lowercase names of the response headers that are passed to the instance.
        timeout_seconds: The time limit of a check, including its retries.
    """

    name: str
    service: str
    path: bytes
    groups: tuple[str, ...]
    user_header: bytes = b""
    headers: frozenset[bytes] = frozenset()
    timeout_seconds: float = TIMEOUT_SECONDS

    @property
    def route(self) -> str:
        """The route name of its checks in logs, metrics and spans. No route's name has a slash."""
        return f"issuers/{self.name}"

    @property
    def identity_headers(self) -> frozenset[bytes]:
        """The names that an instance may take for this service's word, whether passed or not."""
        return self.headers | ({self.user_header} - CREDENTIAL_HEADERS - {b""})

    def consumer(
        self,
        subject: str,
        secrets: frozenset[bytes] = frozenset(),
        is_ambient: bool = False,
        passed: Fields = (),
    ) -> Consumer:
        """Return the consumer that a client becomes when it is admitted."""
        return Consumer(f"{self.name}:{subject}", self.groups, secrets, is_ambient, passed)


class Admission(msgspec.Struct, frozen=True, gc=False):
    """An auth service's decision to admit one request. It is never reused for another.

    Attributes:
        service: The document by which the check was made, which may have changed since.
        has_subject: False if the response named no user, so that many clients share ``consumer``.
        cookies: The ``Set-Cookie`` lines for the client.
    """

    service: AuthService
    consumer: Consumer
    has_subject: bool
    cookies: bytes


class InvalidAuthService(msgspec.Struct, frozen=True, gc=False):
    """The readable parts of an invalid auth service document.

    Attributes:
        text: The document without comments. It may grant any group that occurs in this text.
        headers: Each of its words that could be a passed header, in lowercase.
    """

    text: str
    headers: frozenset[bytes]


class AuthServices:
    """All auth services, indexed by the groups that they grant.

    Attributes:
        by_name: The auth services by document name.
        invalid: The invalid documents. They admit nobody.
    """

    __slots__ = ("_by_group", "by_name", "invalid")

    def __init__(
        self, services: Iterable[AuthService] = (), invalid: Iterable[InvalidAuthService] = ()
    ) -> None:
        self.invalid = tuple(invalid)
        self.by_name = {each.name: each for each in services}
        self._by_group: dict[str, list[str]] = {}
        for service in self.by_name.values():
            for group in service.groups:
                self._by_group.setdefault(group, []).append(service.name)

    def granting(self, groups: Iterable[str]) -> tuple[AuthService, ...]:
        """Return the auth services that grant any of these groups, sorted by name."""
        names = {*self._by_group.get(group, ()) for group in groups}
        return tuple([self.by_name[name] for name in sorted(names)])

    def passed_headers(self, groups: Collection[str]) -> frozenset[bytes]:
        """Return the headers of the auth services that grant, or may grant, any of these groups."""
        valid = [each.identity_headers for each in self.granting(groups)]
        invalid = [it.headers for it in self.invalid if any(group in it.text for group in groups)]
        return frozenset[bytes]().union(*valid, *invalid)

    def to_ask(self, all_rules: Iterable[AccessRules]) -> tuple[AuthService, ...]:
        """Return the auth services that the routes with these ``allow`` ask."""
        return self.granting([*rules.groups for rules in all_rules])


def several_services_error(services: Iterable[AuthService]) -> GatewayError:
    """Return the error for a request that needs more than one auth service."""
    names = " and ".join(each.name for each in services)
    return GatewayError(
        503,
        "The request needs more than one auth service",
        f"The groups that it must have are granted by {names}, but the gateway asks only one. "
        "Allow the groups of only one of them on the route.",
    )


def is_auth_service(document: Section) -> bool:
    """Return whether an issuer document describes an auth service rather than a JWT issuer."""
    if document.has("issuer"):
        return False
    return any(document.has(name) for name in FIELDS if name != "groups")


def read_auth_service(name: str, document: Section) -> AuthService:
    """Parse the fields of an auth service document.

    Raises:
        ConfigError: The document is invalid.
    """
    document.only(FIELDS)
    service = document.text("service")
    if not service or "/" in service or not service.isprintable():
        document.reject("service", f"expected the name of a registered service, not {service!r}")
    path = document.text("path")
    if not path:
        # A home page that responds with 200 would admit everyone.
        document.reject("path", "required; set it to the endpoint that checks credentials")
    if not _TARGET.fullmatch(path):
        document.reject("path", f"expected a percent-encoded path such as /verify, not {path!r}")
    groups = tuple(dict.fromkeys(document.strings("groups")))
    if not groups:
        document.reject("groups", "required; only routes that allow one of them ask this service")
    user_header = document.text("user_header")
    return AuthService(
        name,
        service,
        path.encode(),
        groups,
        _header_name(document, "user_header", user_header) if user_header else b"",
        _passed_headers(document),
        _timeout(document),
    )


def scan_auth_services(documents: Iterable[bytes]) -> tuple[InvalidAuthService, ...]:
    """Scan invalid issuer documents, which may not even be YAML, and omit those for JWTs."""
    scanned = []
    for document in documents:
        text = _COMMENT.sub("", lenient_text(document))
        words = set(_HEADER.findall(text))
        if "service" in words or words.isdisjoint(("issuer", "audience")):
            names = (word.lower().encode() for word in words.difference(FIELDS))
            headers = frozenset(name for name in names if not is_reserved(name))
            scanned.append(InvalidAuthService(text, headers))
    return tuple(scanned)


def is_reserved(name: bytes) -> bool:
    """Return whether the gateway sets a header, or it determines how a request is read."""
    return bool(_NOT_PASSED[name]) or normalized(name).startswith((b"grpc-", b"sec-websocket-"))


def _header_name(document: Section, field: str, text: str) -> bytes:
    if not _HEADER.fullmatch(text):
        document.reject(field, f"expected a header name such as X-User-Id, not {text!r}")
    return text.lower().encode()


def _passed_headers(document: Section) -> frozenset[bytes]:
    spellings = document.strings("headers")
    if len(spellings) > PASSED_HEADERS_MAX:
        document.reject("headers", f"at most {PASSED_HEADERS_MAX} headers are allowed")
    names = [_header_name(document, "headers", text) for text in spellings]
    for text, name in zip(spellings, names, strict=True):
        if is_reserved(name):
            document.reject(
                "headers",
                f"{text} is reserved for the gateway or the protocol; use another header",
            )
    return frozenset(names)


def _timeout(document: Section) -> float:
    text = document.text("timeout")
    if not text:
        return TIMEOUT_SECONDS
    duration_ns = nanoseconds(text)
    if not duration_ns or duration_ns > TIMEOUT_SECONDS_MAX * 1e9:
        document.reject(
            "timeout",
            f"expected a duration above 0 and up to {TIMEOUT_SECONDS_MAX:.0f}s, such as 2s",
        )
    return duration_ns / 1e9
