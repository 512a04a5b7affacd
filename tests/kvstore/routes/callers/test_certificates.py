"""Certificate names in documents match those that Python's ``ssl`` module reports."""

import json

import pytest

from kvstore.routes.callers.certificates import names_of_certificate
from kvstore.routes.callers.consumer import read_consumer

REPORTED = {
    "subject": (
        (("countryName", "DE"),),
        (("organizationName", "Example, Köln "), ("organizationalUnitName", "a=b")),
        (("commonName", "ci"),),
    ),
    "subjectAltName": (
        ("DNS", "CI.test"),
        ("URI", "spiffe://test/ci"),
        ("email", "ci@test"),
        ("IP Address", "2001:DB8:0:0:0:0:0:1"),
        ("Registered ID", "1.2.3"),
    ),
}


@pytest.mark.parametrize(
    "entry",
    [
        {"subject": r'C = DE, O = "Example, K\C3\B6ln ", OU = a=b, CN = ci'},
        {"subject": r'C=DE, O="Example, K\C3\B6ln " + OU=a=b, CN=ci'},
        {"subject": r"CN=ci,OU=a=b,O=Example\, Köln\ ,C=DE"},
        {"subject": r"CN=ci,OU=a=b+O=Example\2C Köln\ ,C=DE"},
        {"dns": "ci.test"},
        {"uri": "spiffe://test/ci"},
        {"email": "ci@test"},
        {"ip": "2001:db8::1"},
    ],
    ids=str,
)
def test_document_names_match_the_certificate(entry: dict[str, str]) -> None:
    (name,) = read_consumer("ci", json.dumps({"certificates": entry}).encode()).certificates
    assert name in names_of_certificate(REPORTED)


@pytest.mark.parametrize(
    "entry",
    [
        {"subject": "CN=ci"},
        {"subject": "CN=ci,OU=a=b,O=Example,C=DE"},
        {"dns": "*.test"},
        {"dns": "spiffe://test/ci"},
        {"email": "ci.test"},
    ],
    ids=str,
)
def test_partial_name_does_not_match(entry: dict[str, str]) -> None:
    (name,) = read_consumer("ci", json.dumps({"certificates": entry}).encode()).certificates
    assert name not in names_of_certificate(REPORTED)


def test_missing_certificate_has_no_names() -> None:
    # An empty dictionary means that the certificate was not verified.
    assert names_of_certificate(None) == names_of_certificate({}) == ()
