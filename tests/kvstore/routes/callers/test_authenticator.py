"""Authentication of requests."""

import json
from base64 import b64encode
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.callers.api_keys import RANDOM_BYTES, hash_of_key, new_key
from kvstore.routes.callers.authenticator import (
    CACHE_SIZE_MAX,
    Authenticator,
    KeyRefresh,
    access_error,
)
from kvstore.routes.callers.consumer import Consumer, ConsumerDocument, read_consumer
from kvstore.routes.callers.passwords import (
    PasswordCache,
    PasswordCheck,
)
from kvstore.routes.errors import GatewayError
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.routes.callers.support import KEY, NOW, hashed, issuer, token

OTHER_KEY = new_key(b"o" * RANDOM_BYTES)


def document(name: str, **fields: object) -> ConsumerDocument:
    return read_consumer(name, json.dumps(fields).encode())


def ci(**more: object) -> ConsumerDocument:
    return document("ci", groups=["builders"], keys=[{"sha256": hash_of_key(KEY)}], **more)


def ada(**more: object) -> ConsumerDocument:
    return document("ada", password=hashed("right"), **more)


def request(*fields: tuple[bytes, bytes]) -> RequestHead:
    return RequestHead(b"GET", b"/", ((b"host", b"shop"), *fields))


def api_key(key: str) -> tuple[bytes, bytes]:
    return (b"x-api-key", key.encode())


def bearer(text: str | bytes) -> tuple[bytes, bytes]:
    return (b"authorization", b"Bearer " + (text if isinstance(text, bytes) else text.encode()))


def basic(name: str, password: str) -> tuple[bytes, bytes]:
    return (b"authorization", b"Basic " + b64encode(f"{name}:{password}".encode()))


def authenticate(
    consumers: Authenticator, *fields: tuple[bytes, bytes], now: float = NOW, is_open: bool = False
) -> object:
    """Authenticate a request, checking passwords synchronously."""
    result = consumers.identify(request(*fields), (), now, is_open=is_open)
    while isinstance(result, PasswordCheck):
        consumers._passwords.put(result, result.run())
        result = consumers.identify(request(*fields), (), now, is_open=is_open)
    return plain(result)


def plain(result: object) -> object:
    """Strip the request-specific fields from a consumer."""
    return Consumer(result.name, result.groups) if isinstance(result, Consumer) else result


def error_title(result: object, status: int = 401) -> str:
    assert isinstance(result, GatewayError)
    assert result.status == status
    assert result.detail.endswith(".")
    return result.title


def test_each_credential_type_identifies_its_consumer() -> None:
    authenticator = Authenticator([ci(), ada()], [issuer(groups=["staff"])])
    builder = Consumer("ci", ("builders",))
    assert authenticate(authenticator) is None
    assert authenticate(authenticator, api_key(KEY)) == builder
    assert authenticate(authenticator, bearer(KEY)) == builder
    assert authenticate(authenticator, (b"authorization", b"bearer  " + KEY.encode())) == builder
    assert authenticate(authenticator, basic("ada", "right")) == Consumer("ada")
    assert authenticate(authenticator, bearer(token())) == Consumer("staff:ada", ("staff",))


def test_basic_challenge_has_its_own_line_unless_a_token_was_sent() -> None:
    authenticator = Authenticator([ci(), ada()])
    token_line = b"WWW-Authenticate: Bearer\r\n"
    both = b'WWW-Authenticate: Basic realm="gateway", charset="UTF-8"\r\n' + token_line
    assert authenticator.challenge_lines(request()) == both
    assert authenticator.challenge_lines(request(basic("ada", "wrong"))) == both
    assert authenticator.challenge_lines(request(bearer("expired"))) == token_line
    assert authenticator.challenge_lines(request(api_key("unknown"))) == token_line
    assert Authenticator([ci()]).challenge_lines(request()) == token_line


def test_keys_and_passwords_are_marked_as_secrets() -> None:
    authenticator = Authenticator([ci(certificates={"dns": "ci"}), ada()], [issuer()])
    authenticate(authenticator, basic("ada", "right"))
    for fields, names, secrets in (
        ([api_key(KEY)], (), {b"x-api-key"}),
        ([bearer(KEY)], (), {b"authorization"}),
        ([api_key(KEY), bearer(KEY)], (), {b"x-api-key", b"authorization"}),
        ([basic("ada", "right")], (), {b"authorization"}),
        ([bearer(token())], (), set()),
        ([], ("dns:ci",), set()),
        ([(b"authorization", b"Digest a=b")], ("dns:ci",), set()),
    ):
        consumer = authenticator.identify(request(*fields), names, NOW)
        assert isinstance(consumer, Consumer)
        assert consumer.secrets == secrets
        assert consumer.lines.startswith(b"x-consumer: ")


def test_token_subject_can_map_to_a_consumer_document() -> None:
    linked = ada(tokens={"issuer": "staff", "subject": "ada"}, groups="admins")
    authenticator = Authenticator([linked], [issuer(groups=["staff"])])
    assert authenticate(authenticator, bearer(token())) == Consumer("ada", ("admins",))
    assert authenticate(authenticator, bearer(token(sub="bob"))) == Consumer(
        "staff:bob", ("staff",)
    )


INVALID = [
    api_key(OTHER_KEY),
    api_key(""),
    bearer(OTHER_KEY),
    bearer(token(aud="other")),
    bearer(token(exp=NOW - 100)),
    bearer("opaque"),
    basic("ada", "wrong"),
    basic("ada", ""),
    basic("ada", "right" * 20),
    basic("bob", "right"),
    (b"authorization", b"Basic"),
    (b"authorization", b"Basic \xff"),
    (b"authorization", b"Basic " + b64encode(b"ada")),
]


@pytest.mark.parametrize("invalid", INVALID, ids=range(len(INVALID)))
def test_invalid_credential_is_rejected_only_on_protected_routes(
    invalid: tuple[bytes, bytes],
) -> None:
    authenticator = Authenticator([ci(certificates={"dns": "ci"}), ada()], [issuer()])
    assert authenticate(authenticator, invalid, is_open=True) is None
    assert error_title(authenticate(authenticator, invalid))
    assert authenticate(authenticator, invalid, is_open=True) is None
    # Next to a valid gateway credential, it is still forwarded to the instance.
    named = authenticator.identify(request(invalid), ("dns:ci",), NOW, is_open=True)
    assert isinstance(named, Consumer)
    assert named.name == "ci"
    assert named.secrets == frozenset()


def test_open_route_identifies_consumers_but_skips_passwords() -> None:
    authenticator = Authenticator([ci(), ada()], [issuer()])
    assert authenticate(authenticator, api_key(KEY), is_open=True) == Consumer("ci", ("builders",))
    assert authenticate(authenticator, bearer(token()), is_open=True) == Consumer("staff:ada")
    both = request(api_key(KEY), basic("ada", "right"))
    assert authenticator.identify(request(basic("ada", "right")), (), NOW, is_open=True) is None
    caller = authenticator.identify(both, (), NOW, is_open=True)
    assert isinstance(caller, Consumer)
    assert caller.name == "ci"
    assert caller.secrets == {b"x-api-key"}
    # The result cached for an open route is not reused for a protected one.
    assert isinstance(authenticator.identify(both, (), NOW), PasswordCheck)


def test_token_is_accepted_once_it_becomes_valid() -> None:
    authenticator = Authenticator([], [issuer()])
    early = bearer(token(nbf=NOW + 100, exp=NOW + 200))
    assert authenticate(authenticator, early, is_open=True) is None
    assert not authenticator.is_cacheable
    assert authenticate(authenticator, early, now=NOW + 100, is_open=True) == Consumer("staff:ada")


def test_responses_do_not_reveal_whether_a_username_exists() -> None:
    authenticator = Authenticator([ada(), document("eve", password=hashed("other")), ci()])
    responses = {
        authenticate(authenticator, basic(name, "wrong"))
        for name in ("ada", "eve", "ci", "bob", "", "é")
    }
    assert len(responses) == 1
    # An unknown name costs the same check every time, and no password matches it.
    checks = [authenticator.identify(request(basic("bob", "x")), (), NOW) for _ in range(2)]
    assert isinstance(checks[0], PasswordCheck)
    assert checks[0] == checks[1]
    for password in ("right", "other"):
        assert error_title(authenticate(authenticator, basic("bob", password)))


def test_unconfigured_credential_types_are_passed_through() -> None:
    theirs = [bearer(token()), bearer("opaque"), basic("ada", "x"), api_key("theirs")]
    assert [authenticate(Authenticator(), field) for field in theirs] == [None] * 4
    assert [authenticate(Authenticator([ci()]), field) for field in theirs[:3]] == [None] * 3
    assert [authenticate(Authenticator([ada()]), theirs[place]) for place in (0, 1, 3)] == [
        None
    ] * 3
    assert (
        authenticate(Authenticator([ci(), ada()], [issuer()]), (b"authorization", b"Digest a=b"))
        is None
    )


def test_credentials_must_belong_to_one_consumer() -> None:
    both = Authenticator([ci(), ada(keys={"sha256": hash_of_key(OTHER_KEY)})])
    assert error_title(authenticate(both, api_key(KEY), basic("ada", "right")))
    assert authenticate(both, api_key(OTHER_KEY), basic("ada", "right")) == Consumer("ada")
    assert error_title(authenticate(both, api_key(OTHER_KEY), basic("ada", "wrong")))
    assert error_title(authenticate(both, api_key(KEY), api_key(KEY)), 400)
    assert error_title(authenticate(both, bearer(KEY), basic("ada", "right")), 400)


def test_credential_in_two_documents_is_rejected_and_reported() -> None:
    same = {"keys": {"sha256": hash_of_key(KEY)}, "certificates": {"dns": "ci"}}
    authenticator = Authenticator(
        [document("a", **same), document("b", **same), document("c", **same)]
    )
    assert "belongs to two consumers" in error_title(authenticate(authenticator, api_key(KEY)))
    assert error_title(authenticator.identify(request(), ("dns:ci",), NOW))
    assert len(authenticator.conflicts) == 4
    assert "belongs to both a and b" in authenticator.conflicts[0]
    assert hash_of_key(KEY) not in str(authenticator.conflicts)
    both = Authenticator([], [issuer("b", groups=["b"]), issuer("a")])
    assert authenticate(both, bearer(token())) == Consumer("a:ada")
    assert len(both.conflicts) == 1
    lost = Authenticator([ada(tokens={"issuer": "stuff", "subject": "ada"})], [issuer()])
    assert lost.conflicts == ["consumer ada refers to unknown issuer stuff"]


def test_certificate_matches_by_any_of_its_names() -> None:
    certificates = [{"subject": "O=Example, CN=ci"}, {"dns": "ci.test"}]
    authenticator = Authenticator(
        [ci(certificates=certificates), ada(certificates={"dns": "ada.test"})]
    )
    names = (ci(certificates=certificates).certificates[0], "dns:ci.test", "dns:other")
    for seen in (names, names[1:]):
        assert plain(authenticator.identify(request(), seen, NOW)) == Consumer("ci", ("builders",))
    assert authenticator.identify(request(), names[2:], NOW) is None
    assert error_title(authenticator.identify(request(), ("dns:ci.test", "dns:ada.test"), NOW))
    assert error_title(authenticator.identify(request(basic("ada", "x" * 73)), names, NOW))
    assert plain(authenticator.identify(request(api_key(KEY)), names, NOW)) == Consumer(
        "ci", ("builders",)
    )


def test_cached_credential_expires() -> None:
    expiring = {"sha256": hash_of_key(KEY), "expires": "2027-01-15T08:00:10Z"}
    authenticator = Authenticator([document("ci", keys=expiring)], [issuer(leeway="5s")])
    for credential in (api_key(KEY), bearer(token(exp=NOW + 5))):
        assert isinstance(authenticate(authenticator, credential), Consumer)
        assert isinstance(authenticate(authenticator, credential, now=NOW + 9.9), Consumer)
        assert error_title(authenticate(authenticator, credential, now=NOW + 10))


def test_credential_cache_is_bounded() -> None:
    authenticator = Authenticator([ci()])
    for number in range(CACHE_SIZE_MAX + 10):
        authenticator.identify(request(api_key(KEY)), (str(number),), NOW)
    assert len(authenticator._cache) <= CACHE_SIZE_MAX


def test_password_result_survives_document_changes() -> None:
    memory = PasswordCache()
    assert authenticate(
        Authenticator([ada()], passwords=memory), basic("ada", "right")
    ) == Consumer("ada")
    after = Authenticator([ada(groups="a"), ci()], passwords=memory)
    assert plain(after.identify(request(basic("ada", "right")), (), NOW)) == Consumer("ada", ("a",))
    changed = Authenticator([document("ada", password=hashed("new"))], passwords=memory)
    assert error_title(authenticate(changed, basic("ada", "right")))


def test_unknown_signing_key_requests_a_refresh() -> None:
    remote = issuer(keys="https://id.test/jwks")
    result = Authenticator([], [remote]).identify(request(bearer(token())), (), NOW)
    assert isinstance(result, KeyRefresh)
    assert error_title(result.otherwise, 503)
    published = {"staff": issuer().keys}
    assert authenticate(Authenticator([], [remote], published), bearer(token())) == Consumer(
        "staff:ada"
    )
    result = Authenticator([], [remote], published).identify(
        request(bearer(token(header={"kid": "new"}))), (), NOW
    )
    assert isinstance(result, KeyRefresh)
    assert error_title(result.otherwise)
    both = request(bearer(token(header={"kid": "new"})), api_key(KEY))
    result = Authenticator([ci()], [remote], published).identify(both, (), NOW, is_open=True)
    assert isinstance(result, KeyRefresh)
    assert plain(result.otherwise) == Consumer("ci", ("builders",))


def test_access_error_distinguishes_anonymous_from_forbidden() -> None:
    assert access_error(None).status == 401
    assert access_error(Consumer("ada")).status == 403


SENT = [
    None, api_key(KEY), api_key(OTHER_KEY), api_key("x"),
    bearer(KEY), bearer(token()), bearer("x"), basic("ada", "right"), basic("ada", "x"),
]  # fmt: skip


@given(
    documents=st.sets(st.sampled_from(["ci", "ada", "eve"])),
    sent=st.lists(st.sampled_from(list(product(SENT, SENT))), min_size=1, max_size=4),
)
def test_caching_does_not_change_results(
    documents: set[str], sent: list[tuple[tuple[bytes, bytes] | None, ...]]
) -> None:
    known = {"ci": ci(), "ada": ada(), "eve": document("eve", certificates={"dns": "eve"})}
    chosen = [known[name] for name in sorted(documents)]
    used = Authenticator(chosen, [issuer()])
    for pair in sent:
        fields = [field for field in pair if field]
        assert authenticate(used, *fields) == authenticate(
            Authenticator(chosen, [issuer()]), *fields
        )
