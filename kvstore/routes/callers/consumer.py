"""Consumer documents under ``gateway/consumers/``: clients and their credentials.

::

    groups: [builders]
    keys:
      - sha256: 6b51d431df5d7f141cbececcf79edf3dd861c3b4069f0b11661a3eefacbba918
    password: $2b$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy
    certificates:
      - dns: ci.example.org
    tokens:
      - issuer: staff
        subject: reports@example.org

All fields are optional. The consumer's name is the last segment of the key.
"""

import msgspec

from kvstore.routes.callers.api_keys import ApiKey, read_keys
from kvstore.routes.callers.certificates import read_certificates
from kvstore.routes.callers.headers import Fields, as_lines, consumer_fields
from kvstore.routes.callers.passwords import hash_error
from kvstore.routes.sections import Section, reading
from kvstore.types.prefixes import CONSUMERS_TEXT


class Consumer(msgspec.Struct, frozen=True, gc=False):
    """An authenticated client.

    Attributes:
        name: The document's name, or ``<issuer>:<subject>`` for a token or an auth service.
        secrets: The request headers that carry an API key or password. They are never forwarded,
            because an instance could use them to impersonate the consumer.
        is_ambient: Whether it may rest only on a password, a certificate or a cookie, which a
            browser adds to the requests of any page.
        claims: The headers with its token's claims, or those that its auth service passes.
        is_outsider: Whether it has only a public issuer's token that no consumer lists. Anyone can
            get such a token, so a rule must name the consumer or its group.
        fields: The headers that identify the consumer to an instance, including ``claims``.
        lines: The same headers in HTTP/1 wire format.
    """

    name: str
    groups: tuple[str, ...] = ()
    secrets: frozenset[bytes] = frozenset()
    is_ambient: bool = False
    claims: Fields = ()
    is_outsider: bool = False
    fields: Fields = ()
    lines: bytes = b""

    def __post_init__(self) -> None:
        fields = consumer_fields(self.name, self.groups) + self.claims
        msgspec.structs.force_setattr(self, "fields", fields)
        msgspec.structs.force_setattr(self, "lines", as_lines(self.fields))


class ConsumerDocument(msgspec.Struct, frozen=True, gc=False):
    """A parsed consumer document.

    Attributes:
        password: The bcrypt password hash, or empty.
        certificates: Certificate names in the format of ``names_of_certificate``.
        tokens: The (issuer name, subject) pairs that identify this consumer.
    """

    consumer: Consumer
    keys: tuple[ApiKey, ...] = ()
    password: str = ""
    certificates: tuple[str, ...] = ()
    tokens: tuple[tuple[str, str], ...] = ()


def read_consumer(name: str, data: bytes, source: str = "") -> ConsumerDocument:
    """Parse a consumer document.

    Raises:
        ConfigError: The document is invalid. The message gives the line and the reason.
    """
    with reading(name, data, source or CONSUMERS_TEXT + name) as document:
        return _consumer(name, document)


def _consumer(name: str, document: Section) -> ConsumerDocument:
    password = document.text("password")
    if password and (reason := hash_error(password)):
        document.reject("password", reason)
    parsed = ConsumerDocument(
        consumer=Consumer(name, tuple(dict.fromkeys(document.strings("groups")))),
        keys=read_keys(document),
        password=password,
        certificates=read_certificates(document),
        tokens=tuple([_subject(entry) for entry in document.sections("tokens")]),
    )
    document.end()
    return parsed


def _subject(entry: Section) -> tuple[str, str]:
    issuer, subject = entry.text("issuer"), entry.text("subject")
    if not issuer or not subject:
        entry.reject(
            "tokens", "each entry requires issuer (the issuer document's name) and subject"
        )
    entry.end()
    return issuer, subject
