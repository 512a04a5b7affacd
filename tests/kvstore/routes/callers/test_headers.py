"""Reserved identity and forwarding headers."""

from urllib.parse import unquote

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.callers.headers import (
    ALWAYS_SET,
    PROXY_HEADERS,
    ReservedHeaders,
    as_lines,
    consumer_fields,
)
from kvstore.routes.errors import GatewayError


def as_cgi_reads(name: bytes) -> str:
    """Normalize a name like lighttpd and PHP, which map all punctuation to underscores."""
    return "".join(char if char.isalnum() else "_" for char in name.decode("latin-1").upper())


@pytest.mark.parametrize("name", [*ALWAYS_SET, *PROXY_HEADERS, b"x-tenant", b"authorization"])
def test_reserved_headers_are_stripped(name: bytes) -> None:
    reserved = ReservedHeaders([b"X-Tenant", b"Authorization"])
    others = ((b"host", b"shop"), (b"x-consumers", b"1"), (b"x-tenant-id", b"2"))
    assert reserved.strip((others[0], (name, b"root"), *others[1:], (name, b"b"))) == others
    assert reserved.strip(((name.upper(), b"root"),)) == ()


@pytest.mark.parametrize(
    "name",
    [
        *(b"x_consumer", b"X_Consumer", b"x-consumer_groups", b"x.request.id", b"x~tenant"),
        *(b"x_forwarded_for", b"X-Forwarded_Proto", b"x_real_ip"),
    ],
)
def test_alternate_spelling_of_a_reserved_header_is_rejected(name: bytes) -> None:
    rejection = ReservedHeaders([b"x-tenant"]).strip(((b"host", b"shop"), (name, b"root")))
    assert isinstance(rejection, GatewayError)
    assert rejection.status == 400
    assert name.decode() in rejection.detail


def test_route_headers_are_not_reserved_by_default() -> None:
    fields = ((b"x-tenant", b"a"), (b"x_tenant", b"b"))
    assert ReservedHeaders().strip(fields) == fields


@given(
    st.lists(
        st.tuples(
            st.one_of(
                st.sampled_from([*ALWAYS_SET, b"x_consumer", b"accept"]),
                st.text("xX-_.~consumerCONSUMER", min_size=1, max_size=12).map(str.encode),
            ),
            st.just(b"1"),
        )
    )
)
def test_no_forwarded_header_can_be_mistaken_for_a_reserved_one(
    fields: list[tuple[bytes, bytes]],
) -> None:
    passed = ReservedHeaders().strip(tuple(fields))
    if not isinstance(passed, GatewayError):
        ours = {as_cgi_reads(name) for name in ALWAYS_SET}
        assert [name for name, _ in passed if as_cgi_reads(name) in ours] == []
        assert set(passed) <= set(fields)


def test_name_cache_is_bounded() -> None:
    reserved = ReservedHeaders()
    for number in range(3_000):
        assert reserved.strip(((b"x-%d" % number, b""), (b"x-consumer", b""))) == (
            (b"x-%d" % number, b""),
        )
    assert len(reserved) <= 1_000


def test_consumer_headers_are_encoded_as_lines() -> None:
    fields = consumer_fields("shop", ["staff", "night shift"])
    assert as_lines(fields) == b"x-consumer: shop\r\nx-consumer-groups: staff,night%20shift\r\n"
    assert as_lines(consumer_fields("shop", [])) == b"x-consumer: shop\r\n"


@given(st.text(min_size=1), st.lists(st.text(min_size=1)))
def test_names_cannot_inject_lines_or_groups(name: str, groups: list[str]) -> None:
    fields = dict(consumer_fields(name, groups))
    assert all(0x21 <= code < 0x7F for value in fields.values() for code in value)
    assert unquote(fields[b"x-consumer"].decode()) == name
    listed = fields.get(b"x-consumer-groups", b"").decode()
    assert [unquote(group) for group in listed.split(",") if group] == groups
