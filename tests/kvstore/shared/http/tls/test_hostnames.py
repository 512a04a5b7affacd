"""Tests for matching certificates against allowed names and hosts."""

from typing import Any

import pytest

from kvstore.shared.http.tls.hostnames import common_name, is_for_host, mismatch

CERTIFICATE: dict[str, Any] = {
    "subject": ((("organizationName", "o"),), (("commonName", "member"),)),
    "subjectAltName": (
        ("DNS", "a.example"),
        ("DNS", "*.b.example"),
        ("DNS", "*.*.c.example"),
        ("IP Address", "10.0.0.1"),
        ("IP Address", "FE80:0:0:0:0:0:0:1"),
        ("IP Address", "<invalid>"),
    ),
}


@pytest.mark.parametrize(
    ("host", "fits"),
    [
        ("a.example", True),
        ("A.EXAMPLE.", True),
        ("x.a.example", False),
        ("x.b.example", True),
        ("b.example", False),
        ("x.y.b.example", False),
        ("x.y.c.example", False),
        ("10.0.0.1", True),
        ("10.0.0.2", False),
        ("fe80::1", True),
        ("member", False),
    ],
)
def test_certificate_matches_its_alternative_names(host, fits):
    assert is_for_host(CERTIFICATE, host) is fits


def test_a_missing_certificate_has_no_name():
    assert common_name(None) is common_name({}) is None
    assert not is_for_host(None, "a.example")


@pytest.mark.parametrize(
    ("names", "hosts", "words"),
    [
        ((), (), ""),
        (("member",), (), ""),
        (("other", "member"), ("a.example",), ""),
        (("other",), (), "Common Name 'member' is not allowed"),
        ((), ("x", "y"), "(Common Name 'member') matches none of x, y"),
        (("member",), ("x",), "matches none of x"),
    ],
)
def test_every_rule_must_match(names, hosts, words):
    found = mismatch(CERTIFICATE, names, hosts)
    assert found == words if not words else words in found


def test_a_peer_without_a_certificate_meets_no_rule():
    assert mismatch(None, ("member",), ())
    assert mismatch({}, (), ("a.example",))


def test_long_name_is_truncated_in_messages():
    certificate = {"subject": ((("commonName", "a\n\x1b" + "n" * 65536),),)}
    for words in (mismatch(certificate, ("x",), ()), mismatch(certificate, (), ("x",))):
        assert words.isprintable()
        assert "'a\\n\\x1bnnn" in words
        assert len(words) < 150


@pytest.mark.parametrize(
    ("names", "found"), [((), None), (("",), None), (("alice",), "alice"), (("a", "b"), "b")]
)
def test_the_last_common_name_counts_unless_it_is_empty(
    names: tuple[str, ...], found: str | None
) -> None:
    subject = [(("commonName", name),) for name in names]
    assert common_name({"subject": ((("organizationName", "o"),), *subject)}) == found
